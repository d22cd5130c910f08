"""Computes the JSON responses that a node would send for a bundle's executions, with the node's own code."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from node.api.responses.problems import problem_object
from node.api.responses.render import event_object, execution_json
from node.api.responses.replies import as_json
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.state.executions.path_meter import PathMeter
from node.errors import ExpressionInvalid, ThaiyyalError, TooLarge
from node.features import schema
from node.features.debugging.bundles.format.errors import BundleInvalid
from node.features.debugging.bundles.format.reader import BundleRecordingReader, inconsistency_message
from node.features.debugging.recordings.evaluation import EvaluateJob, FindFirstEventJob
from node.features.debugging.recordings.lineage.job import LineageJob
from node.features.debugging.recordings.process import limits
from node.features.debugging.recordings.state_at_event import StateAtEventJob
from node.features.debugging.time_travel.queries import (
    EvaluationResponse,
    StateAtEventResponse,
    ValueLineageResponse,
)
from node.features.debugging.time_travel.render import evaluation_json, lineage_json, state_at_event_json

EVENTS_PER_PAGE: Final = 10_000
_MASKS_MAX: Final = 5  # listed in an error message
_ASK_FOR_LESS: Final = "request only part of the value"


class BundleExecutionRequest(Struct, frozen=True, tag=True, tag_field="job"):
    """Requests the execution as it was when the bundle was exported."""

    id: str


class BundleEventsRequest(Struct, frozen=True, tag=True, tag_field="job"):
    """Requests one page of an execution's history."""

    id: str
    after: int


BundleRequest = (
    StateAtEventJob
    | EvaluateJob
    | FindFirstEventJob
    | LineageJob
    | BundleExecutionRequest
    | BundleEventsRequest
)


def handle_request(reader: BundleRecordingReader, request: BundleRequest) -> tuple[bool, bytes]:
    """Return (True, response) or (False, problem). This never raises, whatever the bundle contains."""
    reader.masked.clear()
    failure: ThaiyyalError
    try:
        response = _render_response(reader, request)
        if len(response) <= limits.answer_bytes_max:
            return True, response
        text = f"the response would have {len(response)} bytes (limit: {limits.answer_bytes_max})"
        failure = TooLarge(f"{text}; {_ASK_FOR_LESS}")
    except ThaiyyalError as error:
        failure = error
        if isinstance(error, ExpressionInvalid) and reader.masked:
            error.message += f"; some values were masked: {' '.join(sorted(reader.masked)[:_MASKS_MAX])}"
    except MemoryError, RecursionError:
        text = f"computing this needs more than {limits.memory_bytes_max} bytes of memory (memory_bytes_max)"
        failure = TooLarge(f"{text}; {_ASK_FOR_LESS}")
    except Exception as error:
        failure = BundleInvalid(f"{inconsistency_message(request.id)} ({type(error).__name__})")
    return False, as_json(problem_of(failure))


def problem_of(error: ThaiyyalError) -> dict[str, Any]:
    """Return the error's problem object without its advice, which assumes a cluster."""
    return problem_object(error) | {"what_to_do": ""}


def _render_response(reader: BundleRecordingReader, request: BundleRequest) -> bytes:
    match request:
        case StateAtEventJob():
            return state_at_event_json(
                StateAtEventResponse(request.execute(reader), sorted(reader.masked), [])
            )
        case EvaluateJob() | FindFirstEventJob():
            return evaluation_json(EvaluationResponse(request.execute(reader), sorted(reader.masked), []))
        case LineageJob():
            return lineage_json(ValueLineageResponse(request.execute(reader), sorted(reader.masked), []))
    timeline = reader.timeline(request.id)
    if isinstance(request, BundleExecutionRequest):
        meters = schema().extensions[PathMeter]
        return execution_json(view_of(timeline.record, timeline.definition.plan, nobody_runs, meters=meters))
    page = timeline.events[request.after : request.after + EVENTS_PER_PAGE]
    return as_json({"events": [event_object(event) for event in page]})
