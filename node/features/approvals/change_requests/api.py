"""Routes that list and read approvals, and the routes of change requests, which wait for four-eyes approval."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.openapi.schema import (
    UPDATE_PROBLEMS,
)
from node.api.requests.query_parameters import Cursor, Limit
from node.api.responses.problems import ApiError
from node.api.router import Route
from node.api.shared.approvals import PATH_QUERY, approval_query_of
from node.authorization.permissions import Permission
from node.coordinator.state.auth.change_requests import AGREED, WAITING
from node.features.approvals.change_requests.background import ChangeRequestService
from node.features.approvals.change_requests.classified_bodies import decrypt_request_body
from node.features.approvals.change_requests.inbox import read_inbox, read_involved_approvals
from node.features.approvals.change_requests.label_moves import parse_label_move
from node.features.approvals.change_requests.queries import (
    PAGE_SIZE,
    ApproveChangeRequestMutation,
    EndChangeRequestMutation,
    ExpediteChangeRequestMutation,
    GetChangeRequest,
    GetLabelMovePreview,
)
from node.features.approvals.change_requests.render import (
    ApprovalInbox,
    ChangeRequestResponse,
    RequestedLabelMove,
    WaitingApproval,
    decode_stored_call,
)
from node.features.approvals.change_requests.views import ChangeRequestView
from node.features.approvals.conversations.responses import ApprovalResponse
from node.schema.json_fields import Doc, Envelope
from node.schema.pages import Page

TAG: Final = "approvals and change requests"
TAG_ABOUT: Final = (
    "Approval steps, and change requests: API calls that need a second person's (four-eyes) approval"
)


class DecisionBody(Struct, frozen=True, forbid_unknown_fields=True):
    """An optional comment, for `POST /v1/decisions/{id}/agree`, `/refuse` and `/withdraw`."""

    comment: Annotated[str, Meta(max_length=1000)] = ""


class UrgentBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The reason for acting before approval, for `POST /v1/decisions/{id}/urgent`."""

    reason: Annotated[str, Meta(min_length=1, max_length=1000)]


@Route("GET /v1/decisions", "listDecisions", Permission.VIEW, problems=(400, 503), resource="Tenant")
async def list_change_requests(
    call: Call,
    *,
    all: Annotated[bool, Doc("1 also returns closed requests.")] = False,
    limit: Limit = PAGE_SIZE,
    cursor: Cursor = None,
) -> ApprovalInbox:
    """List the change requests that the caller submitted or is asked to approve, newest first.

    A caller who manages access sees all of the tenant's. `approvals` lists the approval steps that the caller may
    decide, or about which an approver has asked the caller for information. `limit` applies to each of the two lists,
    and `cursor` continues both.
    """
    return await read_inbox(call, all=all, limit=limit, cursor=cursor)


ApprovalPage = Annotated[Page[WaitingApproval], Envelope("ApprovalPage", "approvals")]


@Route("GET /v1/approvals", "listApprovals", Permission.VIEW, problems=(400, 409, 503), resource="Tenant")
async def list_approvals(
    call: Call,
    *,
    all: Annotated[bool, Doc("1 also returns closed approvals.")] = False,
    limit: Limit = PAGE_SIZE,
    cursor: Cursor = None,
) -> ApprovalPage:
    """List the approval steps that the caller has requested or is an approver of, newest execution first.

    The list includes those that do not wait for the caller, such as delegated ones. A page can be empty and still have
    a cursor.
    """
    return await read_involved_approvals(call, all=all, limit=limit, cursor=cursor)


@Route(
    "GET /v1/executions/{id}/questions/{step}",
    "getQuestion",
    Permission.VIEW,
    parameters=(PATH_QUERY,),
    problems=(400, 404, 503),
    resource="Tenant",
)
async def get_approval(call: Call) -> ApprovalResponse:
    """Get an open or closed approval, with its content, responses and messages.

    It is visible to anyone who may read the execution, to its approvers, and to an initiator who was asked for
    information.
    """
    return ApprovalResponse.of(await call.call_leader(await approval_query_of(call)))


@Route("GET /v1/decisions/{id}", "getDecision", Permission.VIEW, problems=(404, 503), resource="Tenant")
async def get_change_request(call: Call) -> ChangeRequestResponse:
    """Get a change request, with the proposed change and the current state that it would replace."""
    view = await decrypt_request_body(
        call.node.opening, await call.call_leader(GetChangeRequest(_request_number(call)))
    )
    is_open = view.sees_before or (bool(view.urgent) and view.status == WAITING)
    requested_move = parse_label_move(decode_stored_call(view)) if is_open else None
    if (
        requested_move is not None
        and (move := await call.call_leader(GetLabelMovePreview(view.number, *requested_move))) is not None
    ):
        return ChangeRequestResponse.of(view, move=RequestedLabelMove.of(move))
    if view.sees_before and not view.before:
        return ChangeRequestResponse.of(
            view, before=await call.node.service(ChangeRequestService).current_state(view)
        )
    return ChangeRequestResponse.of(view)


@Route(
    "POST /v1/decisions/{id}/agree",
    "agree",
    Permission.VIEW,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource="Tenant",
)
async def approve(call: Call, body: DecisionBody) -> ChangeRequestResponse:
    """Approve a change request. After the last approval, it is executed on behalf of the requester."""
    return await _execute_if_approved(
        call, await call.call_leader(ApproveChangeRequestMutation(_request_number(call), body.comment))
    )


async def _execute_if_approved(call: Call, view: ChangeRequestView) -> ChangeRequestResponse:
    """Execute a change request if it has all its approvals, and return its current state."""
    if view.status != AGREED:
        return ChangeRequestResponse.of(view)
    outcome = await call.node.service(ChangeRequestService).execute(call.caller.tenant, view.number)
    return ChangeRequestResponse.of(await call.call_leader(GetChangeRequest(view.number)), outcome=outcome)


@Route(
    "POST /v1/decisions/{id}/urgent",
    "urgentDecision",
    Permission.VIEW,
    problems=UPDATE_PROBLEMS,
    resource="Tenant",
)
async def urgent(call: Call, body: UrgentBody) -> ChangeRequestResponse:
    """Execute your own change request before it is approved, if its rule permits that.

    The approval is then due within a day, and all admins can see that it is missing.
    """
    return await _execute_if_approved(
        call, await call.call_leader(ExpediteChangeRequestMutation(_request_number(call), body.reason))
    )


def _ending_route(name: str) -> Route:
    request = f"POST /v1/decisions/{{id}}/{name}"
    return Route(
        request,
        f"{name}Decision",
        Permission.VIEW,
        body_optional=True,
        problems=UPDATE_PROBLEMS,
        resource="Tenant",
    )


@_ending_route("refuse")
async def reject(call: Call, body: DecisionBody) -> ChangeRequestResponse:
    """Reject a change request, so that it is not executed."""
    return ChangeRequestResponse.of(
        await call.call_leader(EndChangeRequestMutation(_request_number(call), "refused", body.comment))
    )


@_ending_route("withdraw")
async def withdraw(call: Call, body: DecisionBody) -> ChangeRequestResponse:
    """Withdraw your own change request."""
    return ChangeRequestResponse.of(
        await call.call_leader(EndChangeRequestMutation(_request_number(call), "withdrawn", body.comment))
    )


def _request_number(call: Call) -> int:
    id = call.parameters["id"].removeprefix("rq-")
    if not (id.isascii() and id.isdigit() and len(id) < 16):
        raise ApiError(
            "not_found",
            f"there is no request {call.parameters['id'][:100]!r}; change request IDs look like rq-17",
        )
    return int(id)
