"""Renders change requests and approvals for the API, and encodes stored calls."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Annotated, Any, Final, Literal

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from node.api.change_requests.capture import CapturedCall
from node.api.openapi.schema import Json
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.features.approvals.change_requests.label_moves import LabelMovePreview
from node.features.approvals.change_requests.pending_approvals import PendingApprovalView
from node.features.approvals.change_requests.views import ChangeRequestView
from node.features.approvals.conversations.responses import ApprovalStatus, IsCall, RequestedBy
from node.language import codec
from node.schema.json_fields import (
    Count,
    Doc,
    JsonName,
    NullIfEmpty,
    OmitIfNone,
    Timestamp,
    from_fields,
    schema_name,
)

RESPONSE_BYTES_MAX: Final = 16 * 1024
"""The size limit for a response that is stored for the requester. Every voter holds it in memory."""
_SHORT_CHARS_MAX: Final = 300


class RequiredApproval(Struct, frozen=True):
    """The approvals that one policy requires."""

    rule: str
    needed: Count
    who: str


class GivenApproval(Struct, frozen=True):
    """The approval of one person."""

    by: str
    comment: NullIfEmpty[str]
    at: Timestamp


class RequestedCall(Struct, frozen=True):
    """The HTTP request that needs approval."""

    method: str
    path: str
    headers: Json
    body: Any


class RequestedLabelMove(Struct, frozen=True):
    """The label move that a call would make."""

    label: str
    from_version: NullIfEmpty[int]
    to_version: NullIfEmpty[int]
    before: Annotated[
        Any, Doc("The definition that the label points to now. For a new label, the live definition.")
    ]
    after: Annotated[Any, Doc("The definition that the label would point to.")]

    @classmethod
    def of(cls, move: LabelMovePreview) -> RequestedLabelMove:
        return cls(move.label, move.old, move.new, _json_or_text(move.before), _json_or_text(move.after))


@schema_name("Decision")
class ChangeRequestResponse(Struct, frozen=True):
    """A change request. Lists omit the call, the previous state and the response."""

    id: str
    operation: Annotated[str, Doc("The operationId of the call.")]
    thing: str
    by: str
    status: Literal["waiting", "agreed", "done", "refused", "withdrawn", "expired", "void"]
    asked: list[RequiredApproval]
    waits_for: list[str]
    agreed: list[GivenApproval]
    at: Timestamp
    until: Timestamp
    ended_at: NullIfEmpty[Timestamp]
    outcome: str | None
    urgent: Annotated[
        NullIfEmpty[str], Doc("The reason given for executing the request before it was approved.")
    ]
    may_agree: bool
    why_not: NullIfEmpty[str]
    is_sent_again: Annotated[
        bool,
        JsonName("send_again"),
        Doc(
            "Whether the requester must send the call again once its status is `agreed`. Otherwise it is "
            "executed automatically."
        ),
    ]
    answer: Annotated[
        Json | UnsetType | None,
        Doc(
            "The `status` and `body` of the call's response, shown only to the requester. `whole` is false "
            "if only the short fields of a large body were stored."
        ),
    ]
    request: OmitIfNone[RequestedCall]
    before: Annotated[Any | UnsetType, Doc("The current value that the request body would replace.")]
    move: OmitIfNone[RequestedLabelMove]

    @classmethod
    def summary(cls, view: ChangeRequestView) -> ChangeRequestResponse:
        """Build a list entry."""
        return from_fields(
            cls,
            view,
            id=f"rq-{view.number}",
            by=view.caller.subject,
            asked=[from_fields(RequiredApproval, each) for each in view.asked],
            waits_for=_waits_for(view),
            agreed=[from_fields(GivenApproval, each) for each in view.agreed],
            outcome=view.outcome or None,
            answer=UNSET,
            request=None,
            before=UNSET,
            move=None,
        )

    @classmethod
    def of(cls, view: ChangeRequestView, **changes: Any) -> ChangeRequestResponse:
        """Build the full response, and replace the fields in `changes`."""
        call = decode_stored_call(view)
        full = replace(
            cls.summary(view),
            request=RequestedCall(call.method, call.target, dict(call.headers), _json_or_text(call.body)),
            before=_json_or_text(view.before),
            answer=_json_or_text(codec.decode(view.answer)),
        )
        return replace(full, **changes)


@schema_name("WaitingApproval")
class WaitingApproval(Struct, frozen=True):
    """An approval step in a list."""

    execution_id: str
    workflow_id: str
    step: str
    signal: Annotated[str, Doc("The signal to send with `signalExecution` to approve or reject.")]
    path: Annotated[
        Sequence[Count], Doc("The loop items that the approval is for, if the step is in a loop.")
    ]
    title: str | None
    at: Timestamp
    since: Timestamp
    until: NullIfEmpty[Timestamp]
    agreed: Sequence[str]
    missing: Annotated[Count, Doc("The number of approvals that are still needed.")]
    may_answer: bool
    may_reply: Annotated[
        bool, Doc("Whether the caller started the execution and can reply to a question from an approver.")
    ]
    is_call: IsCall
    requested_by: RequestedBy
    trigger: Annotated[NullIfEmpty[str], Doc("The name of the trigger that started the execution.")]
    status: ApprovalStatus

    @classmethod
    def of(cls, view: PendingApprovalView) -> WaitingApproval:
        return from_fields(cls, view, title=codec.decode(view.title), since=view.at)


@schema_name("Decisions")
class ApprovalInbox(Struct, frozen=True):
    """The change requests and approval steps that concern the caller."""

    decisions: list[ChangeRequestResponse]
    approvals: list[WaitingApproval]
    truncated: Annotated[bool, Doc("Whether more change requests or approvals follow.")]
    cursor: Annotated[
        str | None,
        Doc("The cursor of the next page. Null on the last page, and below cluster feature level 21."),
    ]


def waiting_reply(view: ChangeRequestView) -> Reply:
    """Return the 202 response for a call that is waiting for approval."""
    document = {
        "waits_for": _waits_for(view),
        "request": f"rq-{view.number}",
        "thing": view.thing,
        "until": time_text(view.until),
        "send_again": view.is_sent_again,
    }
    location = b"Location: /v1/decisions/rq-%d\r\n" % view.number
    return Reply(as_json(document), status=202, headers=location)


def encode_call_body(stored_call: CapturedCall) -> bytes:
    """Encode a call's body, and any headers with event attributes, as a value that encryption at rest covers."""
    return codec.encode(
        [stored_call.body, list(map(list, stored_call.headers))] if stored_call.headers else stored_call.body
    )


def decode_stored_call(view: ChangeRequestView) -> CapturedCall:
    """Rebuild the original call. The body and headers of an ended request are no longer stored."""
    method, _, target = view.target.partition(" ")
    value: Any = codec.decode(view.body)
    body, headers = value if isinstance(value, list) else (value or b"", view.headers)
    pairs = tuple((name, text) for name, text in headers)
    return CapturedCall(view.operation, method, target, view.content_type, body, pairs)


def encode_response(reply: AnyReply) -> bytes:
    """Encode a response as a value. A large response retains only its short fields, such as the id."""
    content = reply.body if isinstance(reply, Reply) else b""
    body, is_whole = _json_or_text(content), len(content) <= RESPONSE_BYTES_MAX
    if not is_whole:
        fields = body.items() if isinstance(body, dict) else ()
        body = {name: value for name, value in fields if len(json.dumps(value)) <= _SHORT_CHARS_MAX}
    return codec.encode(
        json.dumps({"status": reply.status, "body": body, "whole": is_whole}, ensure_ascii=False)
    )


def _waits_for(view: ChangeRequestView) -> list[str]:
    return list(dict.fromkeys(f"{each.needed} of {each.who}" for each in view.missing))


def _json_or_text(body: Any) -> Any:
    """Parse a body as JSON if possible, and otherwise return it as text."""
    if not body:
        return None
    try:
        found = json.loads(body)
        as_json(found)  # a lone surrogate can be parsed, but not serialized
    except ValueError, RecursionError:
        return body if isinstance(body, str) else bytes(body).decode("utf-8", "replace")
    return found
