"""The routes that manage breakpoints (`/v1/breakpoints`) and resume paused steps."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from node.api.call import Call
from node.api.change_requests.body_classification import execution_field_classifier
from node.api.openapi.schema import VALIDATED_UPDATE_PROBLEMS
from node.api.requests.bodies import (
    AnyValue,
    ClaimedBy,
    LoopPath,
    ReasonText,
    RepeatWrites,
    ShortText,
    WorkflowId,
    encode_raw_json,
)
from node.api.requests.idempotency import call_fingerprint, idempotency_key_of
from node.api.requests.short_ids import execution_id_of
from node.api.responses.render import execution_reply
from node.api.responses.replies import AnyReply
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.permissions import Permission
from node.features.debugging.breakpoints import queries as q
from node.features.debugging.breakpoints.state import BreakpointView
from node.features.debugging.breakpoints.table import breakpoint_s_max, held_executions_max
from node.schema.json_fields import Doc, Envelope

TAG: Final = "breakpoints"
TAG_ABOUT: Final = "Pause running executions before a step"

ForS = Annotated[float, Meta(gt=0, le=breakpoint_s_max)]


class BreakpointBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/breakpoints`.

    `when` is a condition that sees the same values as the step. The breakpoint expires after `for_s` seconds, and
    pauses up to `most` executions at a time.
    """

    workflow_id: WorkflowId
    step: ShortText
    when: Annotated[str, Meta(max_length=q.condition_chars_max)] | None = None
    for_s: ForS = q.DEFAULT_DURATION_S
    most: Annotated[int, Meta(ge=1, le=held_executions_max)] = q.DEFAULT_PAUSED_MAX


class ExtendBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/breakpoints/{id}/extend`. The breakpoint lasts at least `for_s` more seconds."""

    for_s: ForS = q.DEFAULT_DURATION_S


class ContinueBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions/{id}/continue`.

    All paused steps resume, unless `step` or the round `path` selects some. If exactly one is selected, `input`
    replaces its input.
    """

    step: ShortText | None = None
    path: LoopPath | None = None
    input: AnyValue | UnsetType = UNSET
    reason: ReasonText = ""
    by: ClaimedBy = ""
    key: ShortText | None = None
    repeat_writes: RepeatWrites = False


@Route(
    "POST /v1/breakpoints",
    "addBreakpoint",
    Permission.OPERATE,
    statuses=(201,),
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def add(call: Call, body: BreakpointBody) -> BreakpointView:
    """Add a breakpoint that pauses executions of a workflow before a step.

    A breakpoint can have a condition. It expires, and pauses a limited number of executions at a time. Returns 422 if
    no version has the step, or if the condition is invalid (with the `position` of the error).
    """
    id = q.new_id(call_fingerprint(call, body))
    terms = body.workflow_id, body.step, body.when or "", body.for_s, body.most
    return await call.call_leader(q.AddBreakpointMutation(call.caller.tenant, id, *terms))


@Route(
    "GET /v1/breakpoints",
    "listBreakpoints",
    Permission.READ,
    problems=(400, 409, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def list_all(
    call: Call, *, workflow_id: Annotated[str, Doc("Return only the breakpoints of this workflow.")] = ""
) -> Annotated[list[BreakpointView], Envelope("Breakpoints", "breakpoints")]:
    """List the active breakpoints, oldest first, with their paused steps."""
    return await call.call_leader(q.ListBreakpoints(call.caller.tenant, workflow_id))


@Route(
    "GET /v1/breakpoints/{id}",
    "getBreakpoint",
    Permission.READ,
    problems=(400, 404, 409, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def get(call: Call) -> BreakpointView:
    """Get a breakpoint and its paused steps."""
    call.query()
    return await call.call_leader(q.GetBreakpoint(call.caller.tenant, call.parameters["id"]))


@Route(
    "POST /v1/breakpoints/{id}/extend",
    "extendBreakpoint",
    Permission.OPERATE,
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def extend(call: Call, body: ExtendBody) -> BreakpointView:
    """Extend a breakpoint, up to one day after it was added. Its steps stay paused."""
    return await call.call_leader(
        q.ExtendBreakpointMutation(call.caller.tenant, call.parameters["id"], body.for_s)
    )


@Route(
    "DELETE /v1/breakpoints/{id}",
    "removeBreakpoint",
    Permission.OPERATE,
    problems=(400, 404, 409, 429, 503, 507),
    resource=CHECKED_ON_LOOKUP,
)
async def remove(call: Call) -> BreakpointView:
    """Remove a breakpoint and resume its paused steps, which the response lists in `held`."""
    call.query()
    return await q.remove(call.call_leader, call.caller.tenant, call.parameters["id"])


@Route(
    "POST /v1/executions/{id}/continue",
    "continueExecution",
    Permission.OPERATE,
    {200: "Execution", 202: "Execution"},
    tag="executions",
    classify_body=execution_field_classifier("input"),
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="executions id",
)
async def continue_execution(call: Call, body: ContinueBody) -> AnyReply:
    """Resume steps that are paused at a breakpoint, optionally editing the input of one.

    Returns 202 once the change is durable. Returns 409 if no step is paused, or if the input cannot be edited. An
    edit that could repeat a write gets the code `consent_required`, unless `repeat_writes` is set.
    """
    value = None if body.input is UNSET else encode_raw_json(bytes(body.input), "input")
    key = idempotency_key_of(call, body.key) or ""
    place = body.step or "", None if body.path is None else tuple(body.path)
    mutation = q.ContinueExecutionMutation(
        await execution_id_of(call), *place, value, body.by, body.reason, key, body.repeat_writes
    )
    return execution_reply(await call.call_leader(mutation))
