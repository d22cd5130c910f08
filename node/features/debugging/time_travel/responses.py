"""The response types of the time travel routes.

Types that contain an event or an error are declared again here, so that the reader process does not import the API.
"""

from __future__ import annotations

from typing import Annotated, Any, Final

from msgspec import Struct

from node.api.openapi.schema import TEXT, Json, object_of, ref
from node.api.openapi.type_schemas import SchemaBuilder
from node.api.responses.common_types import ErrorJson
from node.api.responses.render import event_object
from node.coordinator.interface.views import ExecutionEvent
from node.features.debugging.recordings.lineage.lines import LineageLine
from node.features.debugging.recordings.responses import RoundPath, RoundView, StepInputValue, ValueChange
from node.json_fields import (
    Convert,
    Count,
    Doc,
    Flattened,
    JsonName,
    OmitIfEmpty,
    OmitIfNone,
    Ref,
    schema_name,
)
from node.values.fields import BigValue

_Event = Annotated[ExecutionEvent, Convert(event_object), Ref("Event")]
_Masks = Annotated[
    OmitIfEmpty[list[str]],
    Doc("Masks that have stood for values which the caller does not see; absent if none."),
]
_LastEvent = Annotated[Count, Doc("The last event that can be shown.")]
_ExactUntil = Annotated[
    Count | None, Doc("The first event that is computed otherwise than the history has it; null if none is.")
]


@schema_name("MomentStepValues")
class StepValuesJson(Struct, frozen=True, kw_only=True):
    """The inputs and the output of a step."""

    step: str
    path: RoundPath
    got: Annotated[list[StepInputValue], Doc("By its edges, and what it names.")]
    gave: OmitIfNone[BigValue] = None
    error: OmitIfNone[ErrorJson] = None
    edited: Annotated[bool, Doc("Somebody has edited its input or its item.")]


class StateAtEventJson(Struct, frozen=True, kw_only=True):
    """The fields that the state at an event adds to the execution object."""

    steps: Annotated[list[Annotated[Any, Ref("MomentStep")]], Doc("As they were.")]
    at: Count
    event: _Event
    events: Annotated[Count, Doc("How many the history has.")]
    last_event: _LastEvent
    exact_until: _ExactUntil
    path: Annotated[RoundPath, Doc("The round whose results, and those around it, are in `node_results`.")]
    item: Annotated[BigValue | None, Doc("Of that round; null outside loops.")]
    inputs: BigValue
    variables: Annotated[BigValue, Doc("By name.")]
    state: Annotated[
        BigValue, Doc("`counter`, `accumulator` and `context`, as far as steps have touched them.")
    ]
    unknown: Annotated[list[str], Doc("Names whose values cannot be worked out at this event.")]
    signals: Annotated[dict[str, list[BigValue]], Doc("Those that no step has read, by name.")]
    rounds: Annotated[list[RoundView], Doc("Of those that have begun, the nearest to `path`.")]
    rounds_total: Count
    changed: Annotated[list[ValueChange], Doc("Since the event before.")]
    changed_more: Annotated[bool, Doc("More has changed than is listed.")]
    step_values: OmitIfNone[StepValuesJson] = None
    masked: _Masks


@schema_name("MomentValue")
class EvaluationJson(Struct, frozen=True, kw_only=True):
    """The value of an expression. If a search found nothing, `at`, `event` and `value` are null."""

    at: Annotated[Count | None, Doc("Null: with `first`, it holds at no event.")]
    path: RoundPath
    event: _Event | None
    value: BigValue | None
    last_event: _LastEvent
    exact_until: _ExactUntil
    problem: Annotated[OmitIfEmpty[str], Doc("With `first`: why it could be evaluated at no event.")]
    masked: _Masks


@schema_name("OriginLine")
class LineageTree(Struct, frozen=True):
    """A value, and the values that it was derived from."""

    line: Flattened[LineageLine]
    sources: Annotated[list[LineageTree], JsonName("from"), Doc("What it was made of.")]


@schema_name("ValueOrigin")
class LineageJson(Struct, frozen=True, kw_only=True):
    """The lineage of an expression's value."""

    at: Count
    origin: LineageTree
    masked: _Masks


def _extended_schemas() -> dict[str, Json]:
    """Return the schemas that extend the hand-written ones of an execution and a step, and those that they use."""
    types = SchemaBuilder()
    child = {**TEXT, "description": "The execution that it has started last."}
    return {
        "Moment": {"allOf": [ref("Execution"), types.schema(StateAtEventJson)]},
        "MomentStep": {"allOf": [ref("Step"), object_of({"child": child}, optional=("child",))]},
        **types.named,
    }


SCHEMAS: Final = _extended_schemas()
