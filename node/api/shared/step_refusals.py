"""What the steps of an execution were refused: one feature keeps it, another one tells it."""

from __future__ import annotations

from typing import Protocol, runtime_checkable

from msgspec import Struct


class StepRefusal(Struct, frozen=True):
    """The first time in its execution. `rules`: that forbid it; none: nothing permits it. Texts may be sealed."""

    step: str
    attempt: int
    time: float
    text: str
    action: str
    thing: str
    rules: list[str]
    to_change: str


@runtime_checkable
class StepRefusalSource(Protocol):
    """A part of the node."""

    async def refusals(self, execution_id: str) -> list[StepRefusal]:
        """Oldest first. Raises Unavailable."""
        ...
