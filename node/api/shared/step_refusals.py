"""The interface through which other features read the accesses that an execution's steps were denied."""

from __future__ import annotations

from typing import Annotated, Protocol, runtime_checkable

from msgspec import Struct

from node.authorization.step_schema import STEP_RESOURCE_TYPES
from node.schema.json_fields import Count, Doc, Schema, Timestamp


class StepRefusal(Struct, frozen=True):
    """The first time that a step was denied an access in its execution.

    `rules` lists the rules that forbid the access. If it is empty, the access was denied because no rule permits it.
    The strings may be encrypted.
    """

    step: str
    attempt: Count
    time: Timestamp
    text: str
    action: Annotated[str, Schema(enum=list(STEP_RESOURCE_TYPES))]
    thing: str
    rules: Annotated[
        list[str], Doc("The rules that deny the action. Empty if it was denied because no rule permits it.")
    ]
    to_change: str


@runtime_checkable
class StepRefusalSource(Protocol):
    """The background service that stores the denied accesses of steps."""

    async def refusals(self, execution_id: str) -> list[StepRefusal]:
        """Return an execution's denied accesses, oldest first. Raises `Unavailable`."""
        ...
