"""Approval requests: the content that approvers see, and the activity on each request.

A request is stored on the waiting attempt, and moves to `Execution.closed` when it ends. The rules are in
node/coordinator/run/approvals/approval_requests.py.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from node.language.messages import ApprovalPrompt

WAITING: Final = "waiting"
DECIDED: Final = "decided"
TIMED_OUT: Final = "timed_out"
ENDED: Final = "ended"

REMINDED: Final = "reminded"
ESCALATED: Final = "escalated"
DELEGATED: Final = "handed_on"
CLARIFICATION_REQUESTED: Final = "asked_back"
REPLIED: Final = "replied"


class ApprovalActivity(Struct, frozen=True, array_like=True):
    """An event on an open approval request, such as a reminder, a delegation or a reply.

    `by` is a login, `to` is a name in the format of `approvers`, and `text` is an encoded value.
    """

    kind: str
    at: float
    by: str = ""
    to: str = ""
    text: bytes | None = None


class ApprovalRequest(Struct, array_like=True):
    """One approval request. Times are cluster time, or 0 if not set."""

    segment: int
    path: tuple[int, ...]
    signal: str
    since: float
    until: float
    ask: ApprovalPrompt | None  # None: a plain approval
    talk: list[ApprovalActivity]
    size: int = 0  # bytes of its values
    remind_at: float = 0.0
    escalate_at: float = 0.0
    status: str = WAITING
    closed_at: float = 0.0
    approvers: bytes | None = None  # copied from `Attempt.approvers` on closing
    outcome: bytes | None = None  # the decision, or the votes short of a quorum, as the step receives them

    @property
    def due(self) -> float:
        """The time of the next reminder or escalation, or 0 if there is none."""
        return min(filter(None, (self.remind_at, self.escalate_at)), default=0.0)

    @property
    def deputies(self) -> tuple[str, ...]:
        """The additional approvers who may decide because the request was escalated."""
        is_escalated = any(talk.kind == ESCALATED for talk in self.talk)
        return self.ask.deputies if self.ask is not None and is_escalated else ()

    @property
    def delegates(self) -> list[str]:
        """The people to whom the request was delegated."""
        return [talk.to for talk in self.talk if talk.kind == DELEGATED]

    @property
    def pending_clarification(self) -> ApprovalActivity | None:
        """The clarification request that the execution's initiator has not answered yet, if any."""
        last = next(
            (talk for talk in reversed(self.talk) if talk.kind in (CLARIFICATION_REQUESTED, REPLIED)), None
        )
        return last if last is not None and last.kind == CLARIFICATION_REQUESTED else None

    def values(self) -> Iterator[bytes]:
        """Yield every encoded value in the request."""
        shown = () if self.ask is None else (self.ask.title, *self.ask.values)
        yield from filter(None, (*shown, *[talk.text for talk in self.talk], self.approvers, self.outcome))
