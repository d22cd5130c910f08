"""What steps have printed and logged: one feature keeps it, others hand it out."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol, runtime_checkable


class StepLogLineLike(Protocol):
    """Its texts may be sealed."""

    time: float
    step: str
    path: tuple[int, ...]
    text: str
    fields: dict[str, Any]


@runtime_checkable
class StepLogSource(Protocol):
    """A part of the node."""

    async def read(self, execution_id: str) -> Sequence[StepLogLineLike]:
        """Oldest first. Raises Unavailable."""
        ...

    async def told_lines(self, execution_id: str, count_max: int) -> list[dict[str, Any]]:
        """The last so many of these, as the API tells them. Raises Unavailable."""
        ...
