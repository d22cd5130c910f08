"""The routes that manage breakpoints (`/v1/breakpoints`) and resume paused steps."""

from __future__ import annotations

from typing import Annotated, Any, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from node.api.change_requests.body_classification import execution_field_classifier
from node.api.openapi.schema import (
    COUNT,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    VALIDATED_UPDATE_PROBLEMS,
    Json,
    object_of,
    query,
    ref,
)
from node.api.requests.bodies import (
    AnyValue,
    ClaimedBy,
    LoopPath,
    ReasonText,
    ShortText,
    WorkflowId,
    encode_raw_json,
)
from node.api.requests.idempotency import call_fingerprint, idempotency_key_of
from node.api.requests.short_ids import execution_id_of
from node.api.responses.render import execution_reply, time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.errors import Conflict
from node.feature_levels import BREAKPOINTS_LEVEL
from node.features.debugging.breakpoints import queries as q
from node.features.debugging.breakpoints.state import BreakpointView
from node.features.debugging.breakpoints.table import breakpoint_s_max, held_executions_max

TAG: Final = "breakpoints"
TAG_ABOUT: Final = "Holding live executions before a step"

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


@Route(
    "POST /v1/breakpoints",
    "addBreakpoint",
    Permission.OPERATE,
    {201: "Breakpoint"},
    body=BreakpointBody,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def add(call: Call) -> AnyReply:
    """Add a breakpoint that pauses executions of a workflow before a step.

    A breakpoint can have a condition. It expires, and pauses a limited number of executions at a time. Returns 422 if
    no version has the step, or if the condition is invalid (with the `position` of the error).
    """
    fields = await call.read(BreakpointBody)
    _check_level(call)
    id = q.new_id(call_fingerprint(call, fields))
    terms = fields.workflow_id, fields.step, fields.when or "", fields.for_s, fields.most
    view = await call.call_leader(q.AddBreakpointMutation(call.caller.tenant, id, *terms))
    return Reply(as_json(_breakpoint_json(view)), status=201)


@Route(
    "GET /v1/breakpoints",
    "listBreakpoints",
    Permission.READ,
    {200: "Breakpoints"},
    parameters=(query("workflow_id", TEXT, "Only those of this workflow."),),
    problems=(400, 409, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def list_all(call: Call) -> AnyReply:
    """List the active breakpoints, oldest first, with their paused steps."""
    workflow_id = call.query().get("workflow_id", "")
    _check_level(call)
    views = await call.call_leader(q.ListBreakpoints(call.caller.tenant, workflow_id))
    return Reply(as_json({"breakpoints": [_breakpoint_json(view) for view in views]}))


@Route(
    "GET /v1/breakpoints/{id}",
    "getBreakpoint",
    Permission.READ,
    {200: "Breakpoint"},
    problems=(400, 404, 409, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def get(call: Call) -> AnyReply:
    """Get a breakpoint and its paused steps."""
    call.query()
    _check_level(call)
    return Reply(
        as_json(
            _breakpoint_json(
                await call.call_leader(q.GetBreakpoint(call.caller.tenant, call.parameters["id"]))
            )
        )
    )


@Route(
    "POST /v1/breakpoints/{id}/extend",
    "extendBreakpoint",
    Permission.OPERATE,
    {200: "Breakpoint"},
    body=ExtendBody,
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def extend(call: Call) -> AnyReply:
    """Extend a breakpoint, up to one day after it was added. Its steps stay paused."""
    fields = await call.read(ExtendBody)
    _check_level(call)
    view = await call.call_leader(
        q.ExtendBreakpointMutation(call.caller.tenant, call.parameters["id"], fields.for_s)
    )
    return Reply(as_json(_breakpoint_json(view)))


@Route(
    "DELETE /v1/breakpoints/{id}",
    "removeBreakpoint",
    Permission.OPERATE,
    {200: "Breakpoint"},
    problems=(400, 404, 409, 429, 503, 507),
    resource=CHECKED_ON_LOOKUP,
)
async def remove(call: Call) -> AnyReply:
    """Remove a breakpoint and resume its paused steps, which the response lists in `held`."""
    call.query()
    _check_level(call)
    return Reply(
        as_json(_breakpoint_json(await q.remove(call.call_leader, call.caller.tenant, call.parameters["id"])))
    )


@Route(
    "POST /v1/executions/{id}/continue",
    "continueExecution",
    Permission.OPERATE,
    {200: "Execution", 202: "Execution"},
    tag="executions",
    body=ContinueBody,
    classify_body=execution_field_classifier("input"),
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="executions id",
)
async def continue_execution(call: Call) -> AnyReply:
    """Resume steps that are paused at a breakpoint, optionally editing the input of one.

    Returns 202 once the change is durable. Returns 409 if no step is paused, or if the input cannot be edited.
    """
    fields = await call.read(ContinueBody)
    value = None if fields.input is UNSET else encode_raw_json(bytes(fields.input), "input")
    key = idempotency_key_of(call, fields.key) or ""
    _check_level(call)
    place = fields.step or "", None if fields.path is None else tuple(fields.path)
    mutation = q.ContinueExecutionMutation(
        await execution_id_of(call), *place, value, fields.by, fields.reason, key
    )
    return execution_reply(await call.call_leader(mutation))


def _check_level(call: Call) -> None:
    """Raise `Conflict` if the leader may be too old to support breakpoints."""
    if call.node.level() < BREAKPOINTS_LEVEL:
        raise Conflict(
            f"a breakpoint needs feature level {BREAKPOINTS_LEVEL} of the cluster: upgrade all nodes first"
        )


def _breakpoint_json(view: BreakpointView) -> dict[str, Any]:
    return {
        "id": view.id,
        "workflow_id": view.workflow_id,
        "step": view.step,
        "when": view.when or None,
        "most": view.most,
        "created_at": time_text(view.created_at),
        "created_by": view.created_by,
        "expires_at": time_text(view.expires_at),
        "problem": view.problem or None,
        "held": [
            {
                "execution_id": each.execution_id,
                "step": each.step,
                "path": each.path,
                "since": time_text(each.since),
            }
            for each in view.held
        ],
    }


SCHEMAS: Final[dict[str, Json]] = {
    "HeldStep": object_of(
        {"execution_id": TEXT, "step": TEXT, "path": {"type": "array", "items": COUNT}, "since": TIME}
    ),
    "Breakpoint": object_of(
        {
            "id": TEXT,
            "workflow_id": TEXT,
            "step": TEXT,
            "when": TEXT_OR_NULL | {"description": "Null: always."},
            "most": COUNT
            | {"maximum": held_executions_max, "description": "Executions that it holds at once."},
            "created_at": TIME,
            "created_by": TEXT,
            "expires_at": TIME,
            "problem": TEXT_OR_NULL
            | {"description": "Why `when` could not be evaluated, the first time. There it holds nothing."},
            "held": {"type": "array", "items": ref("HeldStep"), "description": "The longest held first."},
        }
    ),
    "Breakpoints": object_of({"breakpoints": {"type": "array", "items": ref("Breakpoint")}}),
}
