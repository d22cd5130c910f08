"""Routes under /v1/executions/{id}/questions that act on an approval without deciding it.

A decision is sent as a signal. The route that reads an approval is in node/features/approvals/change_requests/api.py.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.change_requests.body_classification import execution_field_classifier
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.requests.bodies import LoopPath, ShortText, encode_json_value
from node.api.requests.idempotency import idempotency_key_of
from node.api.requests.short_ids import execution_id_of
from node.api.responses.problems import invalid_value
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.queries import GetApproval
from node.authorization.permissions import Permission
from node.coordinator.state.executions.approval_request import CLARIFICATION_REQUESTED, DELEGATED, REPLIED
from node.features.approvals.conversations.queries import PostApprovalMessageMutation
from node.features.approvals.conversations.responses import ApprovalResponse
from node.language.v2.steps.approval_decisions import approver_chars_max

TAG: Final = "approvals and change requests"

message_chars_max: Final = 2000
"""The maximum length of a message about an approval."""

_APPROVAL_PATH: Final = "/v1/executions/{id}/questions/{step}"
_MessageText = Annotated[str, Meta(max_length=message_chars_max)]


class HandOnBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A delegation, for `POST /v1/executions/{id}/questions/{step}/hand-on`. `to` is one name, as in `approvers`."""

    to: Annotated[str, Meta(min_length=1, max_length=approver_chars_max)]
    text: _MessageText | None = None
    path: LoopPath = []
    key: ShortText | None = None


class SaidBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A message, for `POST /v1/executions/{id}/questions/{step}/ask-back` and `/reply`."""

    text: _MessageText
    path: LoopPath = []
    key: ShortText | None = None


def _conversation_route(action: str, name: str, permission: Permission) -> Route:
    return Route(
        f"POST {_APPROVAL_PATH}/{action}",
        name,
        permission,
        classify_body=execution_field_classifier("text"),
        problems=UPDATE_PROBLEMS,
        resource=CHECKED_ON_LOOKUP,
        row="executions id",
    )


@_conversation_route("hand-on", "handOnQuestion", Permission.OPERATE)
async def delegate(call: Call, body: HandOnBody) -> ApprovalResponse:
    """Delegate an approval that the caller may decide. With several approvers, the delegate acts for the caller."""
    to = body.to.strip()
    if not to or not to.isprintable():
        raise invalid_value("to", "must be a name in the format of `approvers`, such as ann or group:finance")
    return await _post_message(call, DELEGATED, to, body)


@_conversation_route("ask-back", "askBack", Permission.OPERATE)
async def request_details(call: Call, body: SaidBody) -> ApprovalResponse:
    """Ask the person who started the execution for more information. The approval stays open."""
    return await _post_message(call, CLARIFICATION_REQUESTED, "", body)


@_conversation_route("reply", "replyToQuestion", Permission.START)
async def reply(call: Call, body: SaidBody) -> ApprovalResponse:
    """Reply to an approver's request for information about an execution that the caller started."""
    return await _post_message(call, REPLIED, "", body)


async def _post_message(call: Call, kind: str, to: str, body: HandOnBody | SaidBody) -> ApprovalResponse:
    message = (body.text or "").strip()
    if not message and kind != DELEGATED:
        raise invalid_value("text", "must not be empty")
    id, path = await execution_id_of(call), tuple(body.path)
    text, key = (
        encode_json_value(message, "text") if message else None,
        idempotency_key_of(call, body.key) or "",
    )
    await call.call_leader(
        PostApprovalMessageMutation(id, call.parameters["step"], path, kind, to, text, key)
    )
    return ApprovalResponse.of(await call.call_leader(GetApproval(id, call.parameters["step"], path)))
