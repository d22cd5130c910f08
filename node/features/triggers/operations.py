"""The operations that the routes of schedules and the routes of webhooks share."""

from __future__ import annotations

import re
from hashlib import sha256
from secrets import token_hex
from typing import Annotated, Final

from msgspec import Meta
from msgspec.structs import replace

from node.api.call import Call
from node.api.requests.idempotency import idempotency_key_of, key_as_sent
from node.api.responses.problems import invalid_value
from node.api.responses.render import execution_reply
from node.api.responses.replies import AnyReply
from node.authorization.permissions import Permission, permits
from node.errors import ThaiyyalError
from node.features.triggers.definition import ScheduleBody, definition_of
from node.features.triggers.deliveries.queries import GetDelivery
from node.features.triggers.message_triggers.api import build_replay_request
from node.features.triggers.message_triggers.validation import PositionPolicy
from node.features.triggers.queries import CheckScheduleInputs, ListSchedules, PlanManualRun, PutSchedule
from node.features.triggers.rows import RunClaim
from node.features.triggers.run_requests import run_request
from node.features.triggers.validation import validate_schedule
from node.features.triggers.views import ScheduleView
from node.language import codec
from node.schema.feature_levels import LEVEL_0_24
from node.schema.json_fields import Doc
from node.schema.pages import Page

_NAME: Final = re.compile(r"[A-Za-z0-9._~-]{1,100}", re.ASCII)

IfRevision = Annotated[
    int | None,
    Meta(ge=0),
    Doc("Save only if the current revision is this one. Use 0 to create without overwriting."),
]
WorkflowFilter = Annotated[str | None, Doc("List only the triggers that start this workflow.")]


def validated_name(call: Call) -> str:
    """Return the name in the request's path. Raises `ApiError` if a new row cannot have it."""
    name = call.parameters["name"]
    if not _NAME.fullmatch(name):
        raise invalid_value("name", "must have 1 to 100 of the characters A-Z a-z 0-9 . _ ~ -")
    return name


async def save_schedule(
    call: Call,
    body: ScheduleBody,
    if_revision: int | None,
    positions: PositionPolicy = "",
    *,
    only_webhook: bool = False,
) -> ScheduleView:
    """Validate and save the schedule that the request's path names."""
    name = validated_name(call)
    text, inputs = await validate_schedule(call, name, body)
    if call.node.level() >= LEVEL_0_24:
        await call.call_leader(CheckScheduleInputs(call.caller.tenant, text, inputs or b""))
    token = codec.encode(token_hex(16)) if "hook" in body.when else None
    return await call.call_leader(
        PutSchedule(call.caller.tenant, name, text, inputs, if_revision, token, positions, only_webhook)
    )


async def list_views(
    call: Call, limit: int, cursor: str | None, workflow: str | None, *, only_webhooks: bool = False
) -> Page[ScheduleView]:
    """Return a page of the caller's schedules."""
    return await call.call_leader(ListSchedules(call.caller.tenant, limit, cursor, workflow, only_webhooks))


def hook_url(call: Call, name: str, token: str) -> str:
    """Return the URL for deliveries. It is only a path if the node has no public URL, and any region may have them."""
    node = call.node
    base = next(iter(node.settings.public_urls), "").rstrip("/")
    if node.partition.within:  # The user may be connected to a node in another region.
        base = node.partitions.default_context().api_url()
    return f"{base}/v1/hooks/{call.caller.tenant}/{name}/{token}"


def webhook_url(call: Call, view: ScheduleView) -> str | None:
    """Return the URL of a webhook, but only for a caller who may edit it."""
    if view.hook is not None and (call.caller.permission or permits(call.caller, Permission.WRITE)):
        return hook_url(call, view.name, codec.decode(view.hook))
    return None


async def start_manual_run(
    call: Call,
    key: str | None,
    delivery: str | None,
    time: float | None = None,
    time_text: str = "",
    *,
    repeat_writes: bool = False,
) -> AnyReply:
    """Start a run of the schedule that the request's path names, for a time or with a stored delivery."""
    tenant, name = call.caller.tenant, call.parameters["name"]
    plan = await call.call_leader(PlanManualRun(tenant, name, time))
    definition = definition_of(plan.definition)
    if delivery is not None and definition.subscription is not None:
        request = await build_replay_request(call, plan, delivery)
        request = replace(request, idempotency_key=key_as_sent(call, key))
    else:
        event = None
        if delivery is not None:
            query = GetDelivery(
                tenant, name, delivery, not repeat_writes, idempotency_key_of(call, key) or ""
            )
            event = codec.decode(await call.call_leader(query))
        secrets: list[str] = []
        if delivery is not None and definition.webhook is not None and definition.webhook.secrets:
            await call.node.vault.catch_up(tenant)
            secrets += call.node.vault.secrets(tenant, definition.webhook.secrets).values()
        request = run_request(
            tenant,
            name,
            definition,
            plan.inputs or b"",
            time=plan.time,
            since=plan.since,
            claim=RunClaim(None, None, call.caller.subject, delivery or ""),
            event=event,
            declared=plan.declared,
            secrets=secrets,
            key=key_as_sent(call, key),
            by=call.caller,
        )
    # The inputs can contain the current time, so a retry is recognized by the request's fields instead.
    fingerprint = sha256("\n".join([name, time_text, delivery or ""]).encode("utf-8", "replace"))
    request = replace(request, is_literal=delivery is not None, digest=fingerprint.digest())
    [result] = await call.node.engine.start([request])
    if isinstance(result, ThaiyyalError):
        raise result
    return execution_reply(result, is_new=True)
