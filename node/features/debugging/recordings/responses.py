"""Response types for time travel: the state at an event, and the value of an expression there.

Values are encoded, and encrypted as they are in storage. Field order is part of the wire format between nodes.
"""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from node.coordinator.engine import ExecutionEvent, ExecutionView
from node.language.messages import StepError
from node.schema.json_fields import Count, Doc, OmitIfNone, schema_name
from node.values.fields import BigValue

RoundStatus = Literal["running", "completed", "failed", "cancelled"]
RoundPath = Annotated[
    tuple[Count, ...], Doc("The indexes of a loop iteration, outermost loop first. Empty outside loops.")
]
ValueName = Annotated[str, Doc("An expression that evaluates to the value at that event.")]


@schema_name("MomentRound")
class RoundView(Struct, frozen=True, array_like=True):
    """A round of the loop `step`, or a reminder if `step` is an approval."""

    step: str
    path: RoundPath
    status: RoundStatus


@schema_name("MomentChange")
class ValueChange(Struct, frozen=True, array_like=True):
    """A change in the value of the expression `name` in the round `path`. None means no value."""

    name: ValueName
    path: RoundPath
    before: Annotated[OmitIfNone[BigValue], Doc("The previous value. Absent if there was none.")]
    after: Annotated[OmitIfNone[BigValue], Doc("The new value. Absent if there is none.")]


class StepInputValue(Struct, frozen=True, array_like=True):
    """A value that a step received. `name` is the expression that produced it."""

    name: ValueName
    value: BigValue


class StepValues(Struct, frozen=True, array_like=True):
    """The inputs (`got`) and output (`gave`) of a step's last reported attempt.

    Before the first report, `got` holds the inputs that the step would receive.
    """

    step: str
    path: tuple[int, ...]
    got: list[StepInputValue]
    gave: BigValue | None
    error: StepError | None
    edited: bool = False  # a user edited its input or item


class ChildExecutionRef(Struct, frozen=True, array_like=True):
    """The most recent child execution that a step started."""

    step: str
    path: tuple[int, ...]
    id: str


@schema_name("IterationResult")
class IterationResult(Struct, frozen=True, array_like=True):
    """The result of a step in one loop iteration."""

    step: str
    path: RoundPath
    result: BigValue


@schema_name("IterationResults")
class IterationResults(Struct, frozen=True, array_like=True):
    """The results of the steps in all loop iterations, at any depth."""

    results: Annotated[list[IterationResult], Doc("The first results, sorted by `path`.")]
    total: Annotated[Count, Doc("The number of all results, including those that are not listed.")]


class StateAtEvent(Struct, frozen=True, kw_only=True, array_like=True):
    """The state of an execution after one event.

    `view` holds the steps, and the results of the root scope and of the rounds along `path`.
    """

    view: ExecutionView
    at: int
    event: ExecutionEvent
    events: int
    last_event: int
    exact_until: int | None
    path: tuple[int, ...]
    item: BigValue | None  # None in the root scope
    inputs: BigValue
    variables: BigValue  # an object
    state: BigValue  # An object with `counter`, `accumulator` and `context`, each only if a step has used it.
    # Names whose values cannot be reconstructed at this event, such as `variables.total` or `counter`.
    unknown: list[str]
    signals: dict[str, list[BigValue]]  # unread
    rounds: list[RoundView]
    rounds_total: int  # `rounds` lists only those nearest to `path`
    children: list[ChildExecutionRef]
    changed: list[ValueChange]
    changed_more: bool  # `changed` is truncated
    step_values: StepValues | None
    iterations: IterationResults | None = None


class EvaluationResult(Struct, frozen=True, array_like=True):
    """The value of an expression at an event. If a search finds nothing, `at`, `event` and `value` are None."""

    at: int | None
    path: tuple[int, ...]
    event: ExecutionEvent | None
    value: BigValue | None
    last_event: int
    exact_until: int | None
    problem: str = ""  # why a search could not evaluate the expression at any event
