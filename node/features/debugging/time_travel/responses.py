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
from node.coordinator.engine import ExecutionEvent
from node.features.debugging.recordings.lineage.lines import LineageLine
from node.features.debugging.recordings.responses import (
    IterationResults,
    RoundPath,
    RoundView,
    StepInputValue,
    ValueChange,
)
from node.schema.json_fields import (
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
    Doc("The masks that replaced values that the caller may not see. Absent if there are none."),
]
_LastEvent = Annotated[Count, Doc("The last event that can be shown.")]
_ExactUntil = Annotated[
    Count | None,
    Doc("The first event whose computed state does not match the history; null if there is none."),
]


@schema_name("MomentStepValues")
class StepValuesJson(Struct, frozen=True, kw_only=True):
    """The inputs and the output of a step."""

    step: str
    path: RoundPath
    got: Annotated[
        list[StepInputValue], Doc("The values that the step received through its edges and by name.")
    ]
    gave: OmitIfNone[BigValue] = None
    error: OmitIfNone[ErrorJson] = None
    edited: Annotated[bool, Doc("Whether the step's input or item was edited.")]


class StateAtEventJson(Struct, frozen=True, kw_only=True):
    """The fields that the state at an event adds to the execution object."""

    steps: Annotated[list[Annotated[Any, Ref("MomentStep")]], Doc("The state of each step at this event.")]
    at: Count
    event: _Event
    events: Annotated[Count, Doc("Number of events in the history.")]
    last_event: _LastEvent
    exact_until: _ExactUntil
    path: Annotated[
        RoundPath,
        Doc(
            "The iteration whose results, together with those of its enclosing scopes, are in `node_results`."
        ),
    ]
    item: Annotated[BigValue | None, Doc("The item of that iteration; null outside loops.")]
    inputs: BigValue
    variables: Annotated[BigValue, Doc("Keyed by name.")]
    state: Annotated[
        BigValue, Doc("`counter`, `accumulator` and `context`, to the extent that steps have used them.")
    ]
    unknown: Annotated[list[str], Doc("Names whose values cannot be determined at this event.")]
    signals: Annotated[dict[str, list[BigValue]], Doc("Signals that no step has read yet, keyed by name.")]
    rounds: Annotated[list[RoundView], Doc("The started iterations that are nearest to `path`.")]
    rounds_total: Count
    changed: Annotated[list[ValueChange], Doc("The values that have changed since the previous event.")]
    changed_more: Annotated[bool, Doc("Whether there are more changes than are listed.")]
    step_values: OmitIfNone[StepValuesJson] = None
    iterations: OmitIfNone[IterationResults] = None
    masked: _Masks


@schema_name("MomentValue")
class EvaluationJson(Struct, frozen=True, kw_only=True):
    """The value of an expression. If a search found nothing, `at`, `event` and `value` are null."""

    at: Annotated[
        Count | None,
        Doc(
            "The event at which the expression was evaluated. With `first`, null if the condition is never "
            "true."
        ),
    ]
    path: RoundPath
    event: _Event | None
    value: BigValue | None
    last_event: _LastEvent
    exact_until: _ExactUntil
    problem: Annotated[
        OmitIfEmpty[str], Doc("With `first`: why the expression could not be evaluated at any event.")
    ]
    masked: _Masks


@schema_name("OriginLine")
class LineageTree(Struct, frozen=True):
    """A value, and the values that it was derived from."""

    line: Flattened[LineageLine]
    sources: Annotated[
        list[LineageTree], JsonName("from"), Doc("The values that this value was computed from.")
    ]


@schema_name("ValueOrigin")
class LineageJson(Struct, frozen=True, kw_only=True):
    """The lineage of an expression's value."""

    at: Count
    origin: LineageTree
    masked: _Masks


def _extended_schemas() -> dict[str, Json]:
    """Return the schemas that extend the hand-written ones of an execution and a step, and those that they use."""
    types = SchemaBuilder()
    child = {**TEXT, "description": "The child execution that the step started most recently."}
    return {
        "Moment": {"allOf": [ref("Execution"), types.schema(StateAtEventJson)]},
        "MomentStep": {"allOf": [ref("Step"), object_of({"child": child}, optional=("child",))]},
        **types.named,
    }


SCHEMAS: Final = _extended_schemas()
