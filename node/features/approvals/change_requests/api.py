"""Routes under /v1/decisions: change requests, which are API calls that wait for four-eyes approval."""

from __future__ import annotations

from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from node.api.openapi.schema import (
    COUNT,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    UPDATE_PROBLEMS,
    Json,
    object_of,
    query,
    ref,
)
from node.api.responses.problems import ApiError
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.api.shared.approvals import PATH_QUERY, approval_object, approval_query_of
from node.authorization.permissions import Permission
from node.coordinator.state.auth.change_requests import AGREED, WAITING
from node.feature_levels import LABELS_LEVEL, STEP_ADDRESSING_LEVEL
from node.features.approvals.change_requests.background import ChangeRequestService
from node.features.approvals.change_requests.classified_bodies import decrypt_request_body
from node.features.approvals.change_requests.label_moves import parse_label_move
from node.features.approvals.change_requests.legacy_approvals import approval_from_list
from node.features.approvals.change_requests.queries import (
    ApproveChangeRequestMutation,
    EndChangeRequestMutation,
    ExpediteChangeRequestMutation,
    GetChangeRequest,
    GetLabelMovePreview,
    ListChangeRequests,
    ListPendingApprovals,
)
from node.features.approvals.change_requests.render import (
    decode_stored_call,
    move_object,
    pending_approval_object,
    request_object,
)
from node.features.approvals.change_requests.views import ChangeRequestView

TAG: Final = "decisions"
TAG_ABOUT: Final = "Calls that others have to agree to"


class DecisionBody(Struct, frozen=True, forbid_unknown_fields=True):
    """An optional comment, for `POST /v1/decisions/{id}/agree`, `/refuse` and `/withdraw`."""

    comment: Annotated[str, Meta(max_length=1000)] = ""


class UrgentBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The reason for acting before approval, for `POST /v1/decisions/{id}/urgent`."""

    reason: Annotated[str, Meta(min_length=1, max_length=1000)]


@Route(
    "GET /v1/decisions",
    "listDecisions",
    Permission.LOOK,
    {200: "Decisions"},
    parameters=(query("all", {"enum": ["0", "1"]}, "1: those that have ended, too."),),
    problems=(400, 503),
    resource="Tenant",
)
async def list_change_requests(call: Call) -> AnyReply:
    """List the newest 200 change requests that the caller submitted or is asked to approve.

    A caller who manages access sees all of the tenant's. `approvals` lists the approval steps that the caller may
    decide, or about which an approver has asked the caller for information.
    """
    found = await call.call_leader(ListChangeRequests(call.query().flag("all")))
    approvals = await call.call_leader(ListPendingApprovals())
    document = {
        "decisions": [request_object(view, whole=False) for view in found],
        "approvals": [pending_approval_object(view) for view in approvals],
    }
    return Reply(as_json(document))


@Route(
    "GET /v1/executions/{id}/questions/{step}",
    "getQuestion",
    Permission.LOOK,
    {200: "Question"},
    parameters=(PATH_QUERY,),
    problems=(400, 404, 503),
    resource="Tenant",
)
async def get_approval(call: Call) -> AnyReply:
    """Get an open or closed approval, with its content, responses and messages.

    It is visible to anyone who may read the execution, to its approvers, and to an initiator who was asked for
    information.
    """
    approval_query = await approval_query_of(call)
    # An older leader lists no loop paths.
    is_legacy = call.node.level() < STEP_ADDRESSING_LEVEL and not approval_query.path
    return Reply(
        as_json(
            approval_object(
                await (
                    approval_from_list(call, approval_query)
                    if is_legacy
                    else call.call_leader(approval_query)
                )
            )
        )
    )


@Route(
    "GET /v1/decisions/{id}",
    "getDecision",
    Permission.LOOK,
    {200: "Decision"},
    problems=(404, 503),
    resource="Tenant",
)
async def get_change_request(call: Call) -> AnyReply:
    """Get a change request, with the proposed change and the current state that it would replace."""
    view = await decrypt_request_body(
        call.node.opening, await call.call_leader(GetChangeRequest(_request_number(call)))
    )
    is_open = view.sees_before or (bool(view.urgent) and view.status == WAITING)
    requested_move = (
        parse_label_move(decode_stored_call(view)) if is_open and call.node.level() >= LABELS_LEVEL else None
    )
    if (
        requested_move is not None
        and (move := await call.call_leader(GetLabelMovePreview(view.number, *requested_move))) is not None
    ):
        return _full_reply(view, move=move_object(move))
    if view.sees_before and not view.before:
        return _full_reply(view, before=await call.node.service(ChangeRequestService).current_state(view))
    return _full_reply(view)


@Route(
    "POST /v1/decisions/{id}/agree",
    "agree",
    Permission.LOOK,
    {200: "Decision"},
    body=DecisionBody,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource="Tenant",
)
async def approve(call: Call) -> AnyReply:
    """Approve a change request. After the last approval, it is executed on behalf of the requester."""
    fields = await call.read(DecisionBody)
    return await _execute_if_approved(
        call, await call.call_leader(ApproveChangeRequestMutation(_request_number(call), fields.comment))
    )


async def _execute_if_approved(call: Call, view: ChangeRequestView) -> AnyReply:
    """Execute a change request if it has all its approvals, and return its current state."""
    if view.status != AGREED:
        return _full_reply(view)
    outcome = await call.node.service(ChangeRequestService).execute(call.caller.tenant, view.number)
    return _full_reply(await call.call_leader(GetChangeRequest(view.number)), outcome=outcome)


def _full_reply(view: ChangeRequestView, **more: Any) -> AnyReply:
    return Reply(as_json(request_object(view, whole=True) | more))


@Route(
    "POST /v1/decisions/{id}/urgent",
    "urgentDecision",
    Permission.LOOK,
    {200: "Decision"},
    body=UrgentBody,
    problems=UPDATE_PROBLEMS,
    resource="Tenant",
)
async def urgent(call: Call) -> AnyReply:
    """Execute your own change request before it is approved, if its rule permits that.

    The approval is then due within a day, and all admins can see that it is missing.
    """
    fields = await call.read(UrgentBody)
    return await _execute_if_approved(
        call, await call.call_leader(ExpediteChangeRequestMutation(_request_number(call), fields.reason))
    )


def _ending_route(name: str) -> Route:
    request = f"POST /v1/decisions/{{id}}/{name}"
    return Route(
        request,
        f"{name}Decision",
        Permission.LOOK,
        {200: "Decision"},
        body=DecisionBody,
        body_optional=True,
        problems=UPDATE_PROBLEMS,
        resource="Tenant",
    )


@_ending_route("refuse")
async def reject(call: Call) -> AnyReply:
    """Reject a change request, so that it is not executed."""
    fields = await call.read(DecisionBody)
    return _full_reply(
        await call.call_leader(EndChangeRequestMutation(_request_number(call), "refused", fields.comment))
    )


@_ending_route("withdraw")
async def withdraw(call: Call) -> AnyReply:
    """Withdraw your own change request."""
    fields = await call.read(DecisionBody)
    return _full_reply(
        await call.call_leader(EndChangeRequestMutation(_request_number(call), "withdrawn", fields.comment))
    )


def _request_number(call: Call) -> int:
    id = call.parameters["id"].removeprefix("rq-")
    if not (id.isascii() and id.isdigit() and len(id) < 16):
        raise ApiError(
            "not_found", f"there is no request {call.parameters['id'][:100]!r}; they are called rq-17"
        )
    return int(id)


_CHANGE_REQUEST: Final = object_of(
    {
        "id": TEXT,
        "operation": {"type": "string", "description": "The operationId of the call."},
        "thing": TEXT,
        "by": TEXT,
        "status": {"enum": ["waiting", "agreed", "done", "refused", "withdrawn", "expired", "void"]},
        "asked": {"type": "array", "items": object_of({"rule": TEXT, "needed": COUNT, "who": TEXT})},
        "waits_for": {"type": "array", "items": TEXT},
        "agreed": {"type": "array", "items": object_of({"by": TEXT, "comment": TEXT_OR_NULL, "at": TIME})},
        "at": TIME,
        "until": TIME,
        "ended_at": TIME_OR_NULL,
        "outcome": TEXT_OR_NULL,
        "urgent": {**TEXT_OR_NULL, "description": "Why it was carried out before all had agreed."},
        "may_agree": {"type": "boolean"},
        "why_not": TEXT_OR_NULL,
        "send_again": {
            "type": "boolean",
            "description": "It is not carried out for whoever sent it: once it is `agreed` they send it again.",
        },
        "answer": {
            "type": ["object", "null"],
            "description": "For whoever sent it: `status` and `body` of what it has answered; `whole` is false where "
            "only the short fields of a big body are left.",
        },
        "request": object_of({"method": TEXT, "path": TEXT, "headers": {"type": "object"}, "body": {}}),
        "before": {"description": "What the body would take the place of."},
        "move": object_of(
            {
                "label": TEXT,
                "from_version": {"type": ["integer", "null"]},
                "to_version": {"type": ["integer", "null"]},
                "before": {
                    "description": "The definition that the label leaves; of a new label, the live one."
                },
                "after": {"description": "The definition that it would point to."},
            }
        ),
    },
    optional=("request", "before", "move", "answer"),
)
_APPROVAL: Final = object_of(
    {
        "execution_id": TEXT,
        "workflow_id": TEXT,
        "step": TEXT,
        "signal": {"type": "string", "description": "What decides it, by `signalExecution`."},
        "path": {"type": "array", "items": COUNT, "description": "In loops: for which items it asks."},
        "title": TEXT_OR_NULL,
        "at": TIME,
        "since": TIME,
        "until": TIME_OR_NULL,
        "agreed": {"type": "array", "items": TEXT},
        "missing": {**COUNT, "description": "So many more have to agree."},
        "may_answer": {"type": "boolean"},
        "may_reply": {"type": "boolean", "description": "The caller has started it, and was asked back."},
    }
)
SCHEMAS: Final[dict[str, Json]] = {
    "Decision": _CHANGE_REQUEST,
    "WaitingApproval": _APPROVAL,
    "Decisions": object_of(
        {
            "decisions": {"type": "array", "items": ref("Decision")},
            "approvals": {"type": "array", "items": ref("WaitingApproval")},
        }
    ),
}
