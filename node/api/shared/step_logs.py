"""The interface through which other features read step logs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol, runtime_checkable


class StepLogLineLike(Protocol):
    """A line of a step log. Its strings may be encrypted."""

    time: float
    step: str
    path: tuple[int, ...]
    text: str
    fields: dict[str, Any]


@runtime_checkable
class StepLogSource(Protocol):
    """The background service that stores step logs."""

    async def read(self, execution_id: str) -> Sequence[StepLogLineLike]:
        """Return the log lines of an execution, oldest first. Raises `Unavailable`."""
        ...

    async def emitted(self, execution_id: str) -> Sequence[StepLogLineLike]:
        """Return the values of the execution's stream, each as the JSON in `text`. Raises `Unavailable`."""
        ...

    async def rendered_lines(self, execution_id: str, count_max: int) -> list[dict[str, Any]]:
        """Return the last `count_max` lines as API objects. Raises `Unavailable`."""
        ...
