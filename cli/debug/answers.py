"""What a node would answer about the executions of a bundle, as its JSON: by its jobs, and its rendering."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from node.api.problems import problem_object
from node.api.render import event_object, execution_json
from node.api.replies import as_json
from node.bundles.invalid import BundleInvalid
from node.bundles.reading import ReadingOfBundle, contradiction_in
from node.coordinator.leader.views import nobody_runs, view_of
from node.coordinator.replay.evaluating import Evaluate, FindFirst
from node.coordinator.replay.moment import ShowMoment
from node.coordinator.replay.origins.job import FindOrigin
from node.coordinator.replay.process import limits
from node.errors import ExpressionInvalid, ThaiyyalError, TooLarge
from node.features.moments.questions import MomentFound, OriginFound, ValueFound
from node.features.moments.render import moment_json, origin_json, value_found_json

EVENTS_OF_A_PAGE: Final = 10_000
_MASKS_MAX: Final = 5  # in the text of an error
_ASK_FOR_LESS: Final = "ask for a part of the value"


class GetExecution(Struct, frozen=True, tag=True, tag_field="job"):
    """As it was when the bundle was made."""

    id: str


class GetEvents(Struct, frozen=True, tag=True, tag_field="job"):
    """A page of its history."""

    id: str
    after: int


Request = ShowMoment | Evaluate | FindFirst | FindOrigin | GetExecution | GetEvents


def answered(reading: ReadingOfBundle, request: Request) -> tuple[bool, bytes]:
    """(True, the answer), or (False, a problem). Whatever the bundle has in it, nothing is raised."""
    reading.masked.clear()
    failure: ThaiyyalError
    try:
        answer = _answer(reading, request)
        if len(answer) <= limits.answer_bytes_max:
            return True, answer
        text = f"the answer would have {len(answer)} bytes (limit: {limits.answer_bytes_max})"
        failure = TooLarge(f"{text}; {_ASK_FOR_LESS}")
    except ThaiyyalError as error:
        failure = error
        if isinstance(error, ExpressionInvalid) and reading.masked:
            error.message += f"; masks have stood for values: {' '.join(sorted(reading.masked)[:_MASKS_MAX])}"
    except (MemoryError, RecursionError):
        text = f"this is too much to be computed with {limits.memory_bytes_max} bytes (memory_bytes_max)"
        failure = TooLarge(f"{text}; {_ASK_FOR_LESS}")
    except Exception as error:
        failure = BundleInvalid(f"{contradiction_in(request.id)} ({type(error).__name__})")
    return False, as_json(problem_of(failure))


def problem_of(error: ThaiyyalError) -> dict[str, Any]:
    """Without advice that is about a cluster."""
    return problem_object(error) | {"what_to_do": ""}


def _answer(reading: ReadingOfBundle, request: Request) -> bytes:
    match request:
        case ShowMoment():
            return moment_json(MomentFound(request.answer(reading), sorted(reading.masked), []))
        case Evaluate() | FindFirst():
            return value_found_json(ValueFound(request.answer(reading), sorted(reading.masked), []))
        case FindOrigin():
            return origin_json(OriginFound(request.answer(reading), sorted(reading.masked), []))
    timeline = reading.timeline(request.id)
    if isinstance(request, GetExecution):
        return execution_json(view_of(timeline.record, timeline.definition.plan, nobody_runs))
    page = timeline.events[request.after : request.after + EVENTS_OF_A_PAGE]
    return as_json({"events": [event_object(event) for event in page]})
