"""Where several decide, a vote that is handed on stays one vote. Pure, and part of `apply`.

It has a *line*: whose it was, and whom it went to, one after the other. Each of them may use it until one has. Who
hands it on cuts off those behind them: so a mistyped name strands nothing. Who was cut off has no vote until they are
handed one again, since `apply` cannot tell whether a group would have given them one of their own.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from node.coordinator.run.decisions import names_of_login
from node.coordinator.state.asked import HANDED_ON
from node.coordinator.state.state import Attempt


class Votes(NamedTuple):
    """Of one question. `handed`: all whom one ever went to; `decided`: logins that have answered."""

    lines: list[list[str]]
    handed: list[str]
    decided: list[str]

    def _lines_of(self, name: str) -> list[list[str]]:
        return [line for line in self.lines if _place(line, name) is not None]

    def has_had(self, name: str) -> bool:
        """Has this person handed a vote on, or been handed one?"""
        return bool(self._lines_of(name)) or _place(self.handed, name) is not None

    def why_none(self, by: str) -> str:
        """Why handing on has left this login no vote; "": it has not."""
        lines = self._lines_of(by)
        if not lines and self.has_had(by):
            return f"the vote that {by} was handed has been handed back, or taken back"
        for login in self.decided:
            if any(_place(line, login) is not None for line in lines):
                return f"{login} has decided with the vote that was handed on, and it counts once"
        return ""

    def why_not_to(self, by: str, to: str) -> str:
        """Why `to` cannot be handed the vote of `by`; "": nothing that is known here."""
        if _place(self.decided, to) is not None:
            return "has decided already"
        if any(_place(line, by) is None for line in self._lines_of(to)):
            return "is asked already, and has one vote"
        return ""


def votes_of(attempt: Attempt) -> Votes:
    """Of an approval that waits."""
    votes = Votes([], [], [each.by for each in attempt.decided or ()])
    for talk in attempt.asked.talk if attempt.asked is not None else ():
        if talk.kind != HANDED_ON:
            continue
        votes.handed.append(talk.to)
        line = next((line for line in votes.lines if _place(line, talk.by) is not None), None)
        if line is None:
            votes.lines.append(line := [talk.by])
        del line[(_place(line, talk.by) or 0) + 1 :]
        back = _place(line, talk.to)
        if back is None:
            line.append(talk.to)
        else:
            del line[back + 1 :]
    return votes


def _place(people: Sequence[str], name: str) -> int | None:
    names = names_of_login(name)
    return next((at for at, one in enumerate(people) if not names.isdisjoint(names_of_login(one))), None)
