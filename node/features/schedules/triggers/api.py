"""The routes that only schedules with a trigger have."""

from __future__ import annotations

from itertools import groupby
from typing import Annotated, Any, Final

from msgspec import Meta, Struct
from msgspec.structs import replace

from node.api.bodies import ShortText
from node.api.idempotency import idempotency_key_of
from node.api.ids import new_execution_id
from node.api.openapi.schema import CHANGES_WITH_CONTENT
from node.api.problems import ApiError, invalid_value
from node.api.render import plain
from node.api.replies import AnyReply, Reply, as_json
from node.api.router import FOUND, Route
from node.api.server import Call
from node.coordinator.engine import StartRequest
from node.errors import RequestInvalid
from node.features.schedules.definition import Definition, ScheduleBody, definition_of
from node.features.schedules.questions import GetSchedule, RunPlan
from node.features.schedules.render import schedule_object
from node.features.schedules.rows import Claim
from node.features.schedules.triggers.questions import BeginElsewhere, GetRefused, JudgeInputs, PeekMessages
from node.features.schedules.triggers.starting import HELD_AS, Starts
from node.features.schedules.triggers.wire import Peeked
from node.features.schedules.written import check_triggers, written
from node.rights.permissions import Permission
from thaiyyal.contract.triggers import position_bytes_max
from workflow import codec

Beginning = Annotated[str, Meta(min_length=1, max_length=200, examples=["earliest", "latest"])]
_MARKED: Final = "its workflow is marked"


class BeginBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/schedules/{name}/begin`: `at` a beginning that the trigger knows, or behind a `position`; of one
    `partition`, or of all. Sent again under the same `key` (or header Idempotency-Key), it changes nothing."""

    at: Beginning | None = None
    position: Annotated[str, Meta(max_length=position_bytes_max)] | None = None
    partition: Annotated[str, Meta(max_length=500)] | None = None
    key: ShortText | None = None


class DryRunBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/schedules/{name}/dry-run`. `definition`: in place of the one that is kept, if any. `at`: from this
    beginning on, instead of its positions."""

    definition: ScheduleBody | None = None
    at: Beginning | None = None
    count: Annotated[int, Meta(ge=1, le=100)] = 10


@Route(
    "POST /v1/schedules/{name}/begin",
    "beginTriggerElsewhere",
    Permission.OPERATE,
    {200: "Schedule"},
    body=BeginBody,
    problems=CHANGES_WITH_CONTENT,
    thing=FOUND,
    row="schedules name",
)
async def begin_elsewhere(call: Call) -> AnyReply:
    """Let a trigger go on from another place: messages start again, or are passed over."""
    fields = await call.read(BeginBody)
    if (fields.at is None) == (fields.position is None):
        raise invalid_value("at", "give this (earliest, latest, …) or `position`, one of the two")
    if len((fields.position or "").encode()) > position_bytes_max:
        raise invalid_value("position", f"has more than {position_bytes_max} bytes")
    key, once = (call.caller.tenant, call.parameters["name"]), idempotency_key_of(call, fields.key) or ""
    check_triggers(call)
    view = await call.ask(BeginElsewhere(*key, fields.partition, fields.at or "", fields.position, once))
    return Reply(as_json(schedule_object(view)))


@Route(
    "POST /v1/schedules/{name}/dry-run",
    "dryRunTrigger",
    Permission.WRITE,
    {200: "TriggerDryRun"},
    body=DryRunBody,
    body_optional=True,
    problems=CHANGES_WITH_CONTENT,
    thing=FOUND,
    row="schedules name",
    is_secret=True,
    is_told=True,
)
async def dry_run(call: Call) -> AnyReply:
    """What the next messages of a trigger would start. None is acknowledged, and nothing is kept."""
    fields, key = await call.read(DryRunBody), (call.caller.tenant, call.parameters["name"])
    if fields.definition is not None:
        if not any("." in name for name in fields.definition.when):
            raise invalid_value("when", "names no trigger: only messages can be tried")
        text, inputs = await written(call, key[1], fields.definition)
    else:
        view = await call.ask(GetSchedule(*key))
        text, inputs = view.definition, view.inputs
        check_triggers(call)
    found = await call.ask(PeekMessages(*key, text, fields.at or "", fields.count))
    definition = definition_of(text)
    starts = Starts(key, definition, inputs)
    starts.at(found.now)
    batch = definition.listening.batch if definition.listening is not None else 0
    items = []
    for (_, is_shown), some in groupby(found.messages, lambda each: (each.partition, bool(each.value))):
        messages, size = list(some), batch if batch and is_shown else 1
        for at in range(0, len(messages), size):
            item = await _tried(call, definition, starts, messages[at : at + size])
            if found.is_marked:
                refused = item["refused"] and "its inputs do not fit"
                item |= {"event": None, "inputs": None, "refused": refused, "withheld": _MARKED}
            items.append(item)
    return Reply(as_json({"node": found.node, "items": items}))


async def _tried(
    call: Call, definition: Definition, starts: Starts, messages: list[Peeked]
) -> dict[str, Any]:
    last, body = messages[-1], definition.body
    item: dict[str, Any] = {
        "partition": last.partition,
        "position": last.position,
        "event": None,
        "inputs": None,
    }
    if not last.value:
        return item | {"refused": last.problem, "withheld": last.problem or "it is too big to be tried"}
    event = starts.event_of([codec.decode(each.value) for each in messages])
    item |= {"event": plain(event), "withheld": ""}
    try:
        inputs = starts.request("", event, Claim(None, None)).inputs
    except RequestInvalid as error:
        return item | {"refused": error.message}
    refused = await call.ask(JudgeInputs(call.caller.tenant, body.workflow, body.version, inputs))
    return item | {"inputs": inputs and plain(codec.decode(inputs)), "refused": refused}


async def request_again(call: Call, plan: RunPlan, execution_id: str) -> StartRequest:
    """For a message that was refused, by the schedule and the workflow as they are now."""
    key, by = (call.caller.tenant, call.parameters["name"]), call.caller.subject
    event = codec.decode(await call.ask(GetRefused(*key, execution_id))).get(HELD_AS)
    if event is None:
        raise ApiError(
            "not_found", f"execution {execution_id} could not keep its message: its error says why"
        )
    starts = Starts(key, definition_of(plan.definition), plan.inputs)
    starts.at(plan.time)
    request = starts.request(new_execution_id(), event, Claim(None, None, by, execution_id))
    assert request.starter is not None
    return replace(request, by=call.caller, starter=replace(request.starter, by=by))
