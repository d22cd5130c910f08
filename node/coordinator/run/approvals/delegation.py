"""Where several decide, a vote that is handed on stays one vote. Pure, and part of `apply`.

It has a *line*: whose it was, and whom it went to, one after the other. Each of them may use it until one has. Who
hands it on cuts off those behind them: so a mistyped name strands nothing. Who was cut off has no vote until they are
handed one again, since `apply` cannot tell whether a group would have given them one of their own.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from node.coordinator.run.approvals.decisions import names_of_login
from node.coordinator.state.executions.approval_request import DELEGATED
from node.coordinator.state.state import Attempt


class DelegatedVotes(NamedTuple):
    """Of one question. `handed`: all whom one ever went to; `decided`: logins that have answered."""

    chains: list[list[str]]
    delegates: list[str]
    decided: list[str]

    def _chains_of(self, name: str) -> list[list[str]]:
        return [chain for chain in self.chains if _index_of(chain, name) is not None]

    def is_involved(self, name: str) -> bool:
        """Has this person handed a vote on, or been handed one?"""
        return bool(self._chains_of(name)) or _index_of(self.delegates, name) is not None

    def why_no_vote(self, by: str) -> str:
        """Why handing on has left this login no vote; "": it has not."""
        chains = self._chains_of(by)
        if not chains and self.is_involved(by):
            return f"the vote that {by} was handed has been handed back, or taken back"
        for login in self.decided:
            if any(_index_of(chain, login) is not None for chain in chains):
                return f"{login} has decided with the vote that was handed on, and it counts once"
        return ""

    def why_cannot_delegate(self, by: str, to: str) -> str:
        """Why `to` cannot be handed the vote of `by`; "": nothing that is known here."""
        if _index_of(self.decided, to) is not None:
            return "has decided already"
        if any(_index_of(chain, by) is None for chain in self._chains_of(to)):
            return "is asked already, and has one vote"
        return ""


def votes_of(attempt: Attempt) -> DelegatedVotes:
    """Of an approval that waits."""
    votes = DelegatedVotes([], [], [each.by for each in attempt.decided or ()])
    for activity in attempt.asked.talk if attempt.asked is not None else ():
        if activity.kind != DELEGATED:
            continue
        votes.delegates.append(activity.to)
        chain = next((chain for chain in votes.chains if _index_of(chain, activity.by) is not None), None)
        if chain is None:
            votes.chains.append(chain := [activity.by])
        del chain[(_index_of(chain, activity.by) or 0) + 1 :]
        back = _index_of(chain, activity.to)
        if back is None:
            chain.append(activity.to)
        else:
            del chain[back + 1 :]
    return votes


def _index_of(people: Sequence[str], name: str) -> int | None:
    names = names_of_login(name)
    return next((at for at, one in enumerate(people) if not names.isdisjoint(names_of_login(one))), None)
