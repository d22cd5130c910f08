"""The route that receives CloudEvents (/v1/events)."""

from __future__ import annotations

import contextlib
from functools import partial
from typing import Final

from node.api.call import Call
from node.api.change_requests.body_classification import input_subject_digests
from node.api.change_requests.capture import BodyClassification
from node.api.ids import new_execution_id
from node.api.openapi.schema import CREATE_PROBLEMS
from node.api.responses.problems import ApiError
from node.api.router import Route
from node.api.senders.cloud_events import CloudEvent, EventInvalid, read_events
from node.api.senders.parsing import header_map
from node.api.shared.rounded_decimals import refuse_rounded_start
from node.authorization.caller import Caller
from node.authorization.permissions import Permission
from node.cluster.payloads.queries import GetInputClassification
from node.coordinator.engine import ExecutionView, StartRequest
from node.errors import (
    Conflict,
    NotFound,
    Problem,
    RequestInvalid,
    ThaiyyalError,
)
from node.features.triggers.definition import definition_of
from node.features.triggers.deliveries.queries import (
    EventMatch,
    FindSchedulesByEvent,
)
from node.features.triggers.deliveries.responses import (
    AcceptedEvent,
    AcceptedEvents,
    EventOutcome,
)
from node.features.triggers.deliveries.starts import (
    check_stored,
    is_duplicate,
    record_rejected,
    start_request,
)
from node.values.classified_format import DataClasses, merge_classes
from node.values.data_subjects import merge_digests as of_all

EVENTS_MAX: Final = 100
START_BATCH_MAX: Final = 100
START_BATCH_BYTES_MAX: Final = 8 * 1024 * 1024
"""The size limit of a batch of starts for the leader, assuming that each contains the whole request body."""


async def _parse_and_match_events(call: Call, body: bytes) -> tuple[list[CloudEvent], list[EventMatch]]:
    """Return the events in a request body and the schedules that they start. Raises `ApiError`."""
    headers = header_map(call.request.headers.items())
    try:
        events = await call.server.bodies.decode(
            len(body), partial(read_events, headers, body, batch_max=EVENTS_MAX)
        )
    except EventInvalid as error:
        problem = Problem(path=error.path, message=error.message)
        raise ApiError("invalid_value", str(error), problems=[problem]) from None
    found = await call.call_leader(
        FindSchedulesByEvent(call.caller.tenant, [(event.type, event.source) for event in events])
    )
    return events, found


async def _classify_events(call: Call, body: bytes) -> BodyClassification:
    """Classify the whole body with the data classes and subjects of all inputs that are derived from it."""
    if not call.node.opening.may_have_marks(call.caller.tenant, or_unheard=True):
        return BodyClassification()
    events, found = await _parse_and_match_events(call, body)
    classes: DataClasses = ()
    subjects = b""
    for each in found:
        schedule = definition_of(each.definition).body
        with contextlib.suppress(NotFound, RequestInvalid):  # Only this run will be rejected.
            if (
                classification := await call.call_leader(
                    GetInputClassification(call.caller.tenant, None, schedule.workflow, schedule.version)
                )
            ) is None:
                continue
            classes = merge_classes(classes, *classification.inputs.values())
            build = partial(_event_start_request, call.caller, each, events[each.event], new_execution_id())
            if isinstance(request := await call.server.bodies.decode(len(body), build), StartRequest):
                subjects = of_all(subjects, await input_subject_digests(call, classification, request.inputs))
    return BodyClassification({(): classes}, subjects)


@Route(
    "POST /v1/events",
    "sendEvents",
    Permission.START,
    statuses=(202,),
    any_body=True,
    problems=CREATE_PROBLEMS,
    classify_body=_classify_events,
)
async def send_events(call: Call) -> AcceptedEvents:
    """Send CloudEvents 1.0 in binary or structured mode, or in a batch of up to 100.

    Each schedule with a matching `"when": {"event": …}` starts a run. Events with the same `source` and `id` are
    deduplicated. A paused schedule stores the event and runs it after `resume`. If its backlog is full, the response is
    503.
    """
    body = await call.any_body()
    events, found = await _parse_and_match_events(call, body)
    runs_by_event: list[list[EventOutcome]] = [[] for _ in events]
    batch_size = min(max(START_BATCH_BYTES_MAX // (len(body) or 1), 1), START_BATCH_MAX)
    refusal: ApiError | None = None
    for first in range(0, len(found), batch_size):
        batch = found[first : first + batch_size]
        try:
            outcomes = await _start_by_events(call, [(each, events[each.event]) for each in batch], body)
        except ApiError as error:  # One paused or broken schedule must not block the others.
            refusal = refusal or error
            continue
        for each, outcome in zip(batch, outcomes, strict=True):
            if each.is_seen:
                runs_by_event[each.event].append(outcome)
    if refusal is not None:
        raise refusal
    return [
        AcceptedEvent(event.id, event.source, runs) for event, runs in zip(events, runs_by_event, strict=True)
    ]


async def _start_by_events(
    call: Call, found: list[tuple[EventMatch, CloudEvent]], body: bytes
) -> list[EventOutcome]:
    """Start a run for each event and return the outcomes.

    Raises an error if the sender must retry. The runs that have started are then deduplicated.
    """
    ids = [new_execution_id() for _ in found]

    def build() -> list[StartRequest | ThaiyyalError]:
        return [
            _event_start_request(call.caller, one, event, id)
            for (one, event), id in zip(found, ids, strict=True)
        ]

    requests = await call.server.bodies.decode(len(body) * len(found), build)
    for at, request in enumerate(requests):
        try:
            if isinstance(request, StartRequest):
                await refuse_rounded_start(call, body, request)
        except RequestInvalid as error:
            requests[at] = error
    started = iter(
        await call.node.engine.start([each for each in requests if isinstance(each, StartRequest)])
    )
    results = [next(started) if isinstance(each, StartRequest) else each for each in requests]
    outcomes = []
    for (one, event), result in zip(found, results, strict=True):
        check_stored("schedule", result)
        if isinstance(result, ExecutionView):
            outcome = EventOutcome(one.name, result.id, repeated=result.deduplicated)
        elif is_duplicate(result):
            outcome = EventOutcome(one.name, None, repeated=True)
        elif isinstance(result, Conflict):  # The run was skipped and logged.
            outcome = EventOutcome(one.name, None, reason=result.message)
        elif isinstance(result, RequestInvalid | NotFound):
            await record_rejected(call, call.caller.tenant, one.name, result.message, event.as_value)
            if isinstance(result, NotFound):  # The text names no workflow, because the sender may not see it.
                raise ApiError(
                    "unavailable",
                    "the workflow of a schedule for this event is missing",
                    what_to_do="Register the workflow or delete the schedule, and then send the event again.",
                )
            outcome = EventOutcome(one.name, None, reason=result.message)
        else:
            raise result
        outcomes.append(outcome)
    return outcomes


def _event_start_request(
    by: Caller, found: EventMatch, event: CloudEvent, id: str
) -> StartRequest | ThaiyyalError:
    sent_id = f"{event.source}\n{event.id}"  # Neither can contain a line break.
    try:
        return start_request(by.tenant, found.name, found, event.as_value(), sent_id, by=by, id=id)
    except RequestInvalid as error:
        return error
