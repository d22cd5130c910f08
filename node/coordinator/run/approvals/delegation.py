"""Ensures that a delegated vote counts only once towards a quorum. This module is pure and part of `apply`.

A delegated vote has a *chain*: its original owner, followed by each delegate. Anyone in the chain may use it until one
of them has. Delegating again removes everyone later in the chain, so a mistyped name does not lose the vote.

A person who was removed has no vote until one is delegated to them again, because `apply` cannot tell whether a group
gives them their own.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from node.coordinator.run.approvals.decisions import names_of_login
from node.coordinator.state.executions.approval_request import DELEGATED
from node.coordinator.state.executions.execution import Attempt


class DelegatedVotes(NamedTuple):
    """The delegations of one approval. `delegates` has all who ever received a vote, and `decided` all who voted."""

    chains: list[list[str]]
    delegates: list[str]
    decided: list[str]

    def _chains_of(self, name: str) -> list[list[str]]:
        return [chain for chain in self.chains if _index_of(chain, name) is not None]

    def is_involved(self, name: str) -> bool:
        """Return whether this person has delegated a vote or received one."""
        return bool(self._chains_of(name)) or _index_of(self.delegates, name) is not None

    def why_no_vote(self, by: str) -> str:
        """Return why delegation has left this login without a vote, or "" if it has not."""
        chains = self._chains_of(by)
        if not chains and self.is_involved(by):
            return f"the vote that was delegated to {by} has been returned or withdrawn"
        for login in self.decided:
            if any(_index_of(chain, login) is not None for chain in chains):
                return f"{login} has already used the delegated vote, which counts only once"
        return ""

    def why_cannot_delegate(self, by: str, to: str) -> str:
        """Return why `by` cannot delegate their vote to `to`, or "" if no reason is known here."""
        if _index_of(self.decided, to) is not None:
            return "has already decided"
        if any(_index_of(chain, by) is None for chain in self._chains_of(to)):
            return "is already an approver, and can have only one vote"
        return ""


def votes_of(attempt: Attempt) -> DelegatedVotes:
    """Build the delegation chains of a waiting approval."""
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
