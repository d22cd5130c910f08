"""The interface through which other features read the accesses that an execution's steps were denied."""

from __future__ import annotations

from typing import Protocol, runtime_checkable

from msgspec import Struct


class StepRefusal(Struct, frozen=True):
    """The first time that a step was denied an access in its execution.

    `rules` lists the rules that forbid the access. If it is empty, the access was denied because no rule permits it.
    The strings may be encrypted.
    """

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
    """The background service that stores the denied accesses of steps."""

    async def refusals(self, execution_id: str) -> list[StepRefusal]:
        """Return an execution's denied accesses, oldest first. Raises `Unavailable`."""
        ...
