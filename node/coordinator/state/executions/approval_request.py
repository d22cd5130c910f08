"""A question to people: what an approval shows, and what was said about it. It belongs to one execution: to the attempt
that waits, and then to `Execution.closed`. From feature level 6 on; the rules are in run/asking.py."""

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
    """What happened while it was open. `by`: a login; `to`: a name as `approvers` has them; `text`: encoded."""

    kind: str
    at: float
    by: str = ""
    to: str = ""
    text: bytes | None = None


class ApprovalRequest(Struct, array_like=True):
    """One question. Times are cluster time, and 0 where there is none."""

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
    approvers: bytes | None = None  # once it is closed: `Attempt.approvers`
    outcome: bytes | None = None  # the decision, or those that were not enough, as the step gets them

    @property
    def due(self) -> float:
        """When somebody is to be told next."""
        return min(filter(None, (self.remind_at, self.escalate_at)), default=0.0)

    @property
    def deputies(self) -> tuple[str, ...]:
        """Who may answer by now, since it has taken so long."""
        is_escalated = any(talk.kind == ESCALATED for talk in self.talk)
        return self.ask.deputies if self.ask is not None and is_escalated else ()

    @property
    def delegates(self) -> list[str]:
        """Who may answer since somebody has handed it on."""
        return [talk.to for talk in self.talk if talk.kind == DELEGATED]

    @property
    def pending_clarification(self) -> ApprovalActivity | None:
        """What waits for a reply of whoever has started the execution."""
        last = next(
            (talk for talk in reversed(self.talk) if talk.kind in (CLARIFICATION_REQUESTED, REPLIED)), None
        )
        return last if last is not None and last.kind == CLARIFICATION_REQUESTED else None

    def values(self) -> Iterator[bytes]:
        """Every value that it holds."""
        shown = () if self.ask is None else (self.ask.title, *self.ask.values)
        yield from filter(None, (*shown, *[talk.text for talk in self.talk], self.approvers, self.outcome))
