"""The routes that apply only to schedules with a message trigger."""

from __future__ import annotations

from itertools import groupby
from typing import Annotated, Any, Final

from msgspec import Meta, Struct
from msgspec.structs import replace

from node.api.ids import new_execution_id
from node.api.openapi.schema import VALIDATED_UPDATE_PROBLEMS
from node.api.requests.bodies import ShortText
from node.api.requests.idempotency import idempotency_key_of
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.render import to_json_data
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import CHECKED_ON_LOOKUP, Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.coordinator.engine import StartRequest
from node.errors import RequestInvalid
from node.features.triggers.definition import ScheduleBody, ScheduleDefinition, definition_of
from node.features.triggers.message_triggers.queries import (
    GetRejectedMessage,
    PeekMessages,
    SeekTrigger,
    ValidateTriggerInputs,
)
from node.features.triggers.message_triggers.start_requests import REJECTED_EVENT_INPUT, MessageStartBuilder
from node.features.triggers.message_triggers.wire import PeekedMessage
from node.features.triggers.queries import GetSchedule, ManualRunPlan
from node.features.triggers.render import schedule_object
from node.features.triggers.rows import RunClaim
from node.features.triggers.validation import check_message_triggers_supported, validate_schedule
from node.language import codec
from thaiyyal.contract.triggers import position_bytes_max

StartingPoint = Annotated[str, Meta(min_length=1, max_length=200, examples=["earliest", "latest"])]
_CLASSIFIED_REASON: Final = "its workflow is marked"


class BeginBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/schedules/{name}/begin`.

    Give either `at`, a starting point that the trigger supports, or a `position` to continue after. The change applies
    to one `partition`, or to all if that is omitted. A repeated request with the same `key` (or Idempotency-Key header)
    has no effect.
    """

    at: StartingPoint | None = None
    position: Annotated[str, Meta(max_length=position_bytes_max)] | None = None
    partition: Annotated[str, Meta(max_length=500)] | None = None
    key: ShortText | None = None


class DryRunBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/schedules/{name}/dry-run`.

    `definition` is used instead of the stored definition, if there is one. `at` is a starting point to read from
    instead of the stored positions.
    """

    definition: ScheduleBody | None = None
    at: StartingPoint | None = None
    count: Annotated[int, Meta(ge=1, le=100)] = 10


@Route(
    "POST /v1/schedules/{name}/begin",
    "beginTriggerElsewhere",
    Permission.OPERATE,
    {200: "Schedule"},
    body=BeginBody,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="schedules name",
)
async def seek_trigger(call: Call) -> AnyReply:
    """Move a trigger to another position, to replay or skip messages."""
    fields = await call.read(BeginBody)
    if (fields.at is None) == (fields.position is None):
        raise invalid_value("at", "give this (earliest, latest, …) or `position`, one of the two")
    if len((fields.position or "").encode()) > position_bytes_max:
        raise invalid_value("position", f"has more than {position_bytes_max} bytes")
    key, idempotency_key = (
        (call.caller.tenant, call.parameters["name"]),
        idempotency_key_of(call, fields.key) or "",
    )
    check_message_triggers_supported(call)
    view = await call.call_leader(
        SeekTrigger(*key, fields.partition, fields.at or "", fields.position, idempotency_key)
    )
    return Reply(as_json(schedule_object(view)))


@Route(
    "POST /v1/schedules/{name}/dry-run",
    "dryRunTrigger",
    Permission.WRITE,
    {200: "TriggerDryRun"},
    body=DryRunBody,
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="schedules name",
    is_secret=True,
    is_audited=True,
)
async def dry_run(call: Call) -> AnyReply:
    """Preview the executions that a trigger's next messages would start. Nothing is acknowledged or stored."""
    fields, key = await call.read(DryRunBody), (call.caller.tenant, call.parameters["name"])
    if fields.definition is not None:
        if not any("." in name for name in fields.definition.when):
            raise invalid_value("when", "names no trigger: only messages can be tried")
        text, inputs = await validate_schedule(call, key[1], fields.definition)
    else:
        view = await call.call_leader(GetSchedule(*key))
        text, inputs = view.definition, view.inputs
        check_message_triggers_supported(call)
    found = await call.call_leader(PeekMessages(*key, text, fields.at or "", fields.count))
    definition = definition_of(text)
    builder = MessageStartBuilder(key, definition, inputs)
    builder.set_time(found.now)
    batch = definition.subscription.batch if definition.subscription is not None else 0
    items = []
    for (_, is_shown), group in groupby(found.messages, lambda each: (each.partition, bool(each.value))):
        messages, size = list(group), batch if batch and is_shown else 1
        for at in range(0, len(messages), size):
            item = await _dry_run_item(call, definition, builder, messages[at : at + size])
            if found.is_marked:
                refused = item["refused"] and "its inputs do not fit"
                item |= {"event": None, "inputs": None, "refused": refused, "withheld": _CLASSIFIED_REASON}
            items.append(item)
    return Reply(as_json({"node": found.node, "items": items}))


async def _dry_run_item(
    call: Call, definition: ScheduleDefinition, builder: MessageStartBuilder, messages: list[PeekedMessage]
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
    event = builder.event_of([codec.decode(each.value) for each in messages])
    item |= {"event": to_json_data(event), "withheld": ""}
    try:
        inputs = builder.request("", event, RunClaim(None, None)).inputs
    except RequestInvalid as error:
        return item | {"refused": error.message}
    refused = await call.call_leader(
        ValidateTriggerInputs(call.caller.tenant, body.workflow, body.version, inputs)
    )
    return item | {"inputs": inputs and to_json_data(codec.decode(inputs)), "refused": refused}


async def build_replay_request(call: Call, plan: ManualRunPlan, execution_id: str) -> StartRequest:
    """Build the request that replays a rejected message with the current schedule and workflow."""
    key, by = (call.caller.tenant, call.parameters["name"]), call.caller.subject
    event = codec.decode(await call.call_leader(GetRejectedMessage(*key, execution_id))).get(
        REJECTED_EVENT_INPUT
    )
    if event is None:
        raise ApiError(
            "not_found", f"execution {execution_id} could not keep its message: its error says why"
        )
    builder = MessageStartBuilder(key, definition_of(plan.definition), plan.inputs)
    builder.set_time(plan.time)
    request = builder.request(new_execution_id(), event, RunClaim(None, None, by, execution_id))
    assert request.starter is not None
    return replace(request, by=call.caller, starter=replace(request.starter, by=by))
