"""What a moment of an execution has, and what an expression gives there. Values are encoded, and sealed as they are
stored. Field order is the format between nodes."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

from node.coordinator.engine import ExecutionEvent, ExecutionView
from node.language.messages import StepError
from node.values.fields import BigValue

RoundStatus = Literal["running", "completed", "failed", "cancelled"]


class RoundView(Struct, frozen=True, array_like=True):
    """A round of the loop `step`, or a reminder of that approval."""

    step: str
    path: tuple[int, ...]
    status: RoundStatus


class ValueChange(Struct, frozen=True, array_like=True):
    """`name`, an expression, gives another value in the round `path`. None: there was, or is, none."""

    name: str
    path: tuple[int, ...]
    before: BigValue | None
    after: BigValue | None


class StepInputValue(Struct, frozen=True, array_like=True):
    """`name` is the expression that gave a step this value."""

    name: str
    value: BigValue


class StepValues(Struct, frozen=True, array_like=True):
    """Of the last attempt of a step that has reported; before that, `got` is what it would get."""

    step: str
    path: tuple[int, ...]
    got: list[StepInputValue]
    gave: BigValue | None
    error: StepError | None
    edited: bool = False  # somebody has edited its input or its item


class ChildExecutionRef(Struct, frozen=True, array_like=True):
    """The execution that a step has started last."""

    step: str
    path: tuple[int, ...]
    id: str


class StateAtEvent(Struct, frozen=True, kw_only=True, array_like=True):
    """An execution after one event. `view` has its steps, and the results of the root and of the rounds of `path`."""

    view: ExecutionView
    at: int
    event: ExecutionEvent
    events: int
    last_event: int
    exact_until: int | None
    path: tuple[int, ...]
    item: BigValue | None  # None: at the root
    inputs: BigValue
    variables: BigValue  # an object
    state: BigValue  # an object: `counter`, `accumulator` and `context`, as far as steps have touched them
    unknown: list[str]  # names of what cannot be worked out at this event: `variables.total`, `counter`
    signals: dict[str, list[BigValue]]  # unread
    rounds: list[RoundView]
    rounds_total: int  # `rounds` has those nearest to `path`
    children: list[ChildExecutionRef]
    changed: list[ValueChange]
    changed_more: bool  # there is more than fits
    step_values: StepValues | None


class EvaluationResult(Struct, frozen=True, array_like=True):
    """What an expression gives. Of a search that has found nothing, `at`, `event` and `value` are None."""

    at: int | None
    path: tuple[int, ...]
    event: ExecutionEvent | None
    value: BigValue | None
    last_event: int
    exact_until: int | None
    problem: str = ""  # of such a search: why it could never be evaluated
