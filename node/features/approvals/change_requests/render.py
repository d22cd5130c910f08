"""Renders change requests and approvals for the API, and encodes stored calls."""

from __future__ import annotations

import json
from typing import Any, Final

from node.api.change_requests.capture import CapturedCall
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.features.approvals.change_requests.label_moves import LabelMovePreview
from node.features.approvals.change_requests.pending_approvals import PendingApprovalView
from node.features.approvals.change_requests.views import ChangeRequestView
from node.language import codec

RESPONSE_BYTES_MAX: Final = 16 * 1024
"""The size limit for a response that is stored for the requester. Every voter holds it in memory."""
_SHORT_CHARS_MAX: Final = 300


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
    return CapturedCall(view.operation, method, target, view.content_type, body, tuple(map(tuple, headers)))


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


def request_object(view: ChangeRequestView, *, whole: bool) -> dict[str, Any]:
    """Return the API view of a change request. `whole` adds the call, the previous state and the response."""
    document: dict[str, Any] = {
        "id": f"rq-{view.number}",
        "operation": view.operation,
        "thing": view.thing,
        "by": view.caller.subject,
        "status": view.status,
        "asked": [{"rule": each.rule, "needed": each.needed, "who": each.who} for each in view.asked],
        "waits_for": _waits_for(view),
        "agreed": [
            {"by": each.by, "comment": each.comment or None, "at": time_text(each.at)} for each in view.agreed
        ],
        "at": time_text(view.at),
        "until": time_text(view.until),
        "ended_at": time_text(view.ended_at) if view.ended_at else None,
        "outcome": view.outcome or None,
        "urgent": view.urgent or None,
        "may_agree": view.may_agree,
        "why_not": view.why_not or None,
        "send_again": view.is_sent_again,
    }
    if whole:
        stored_call = decode_stored_call(view)
        document |= {
            "request": {
                "method": stored_call.method,
                "path": stored_call.target,
                "headers": dict(stored_call.headers),
                "body": _json_or_text(stored_call.body),
            },
            "before": _json_or_text(view.before),
            "answer": _json_or_text(codec.decode(view.answer)),
        }
    return document


def move_object(move: LabelMovePreview) -> dict[str, Any]:
    """Return the API view of a label move."""
    return {
        "label": move.label,
        "from_version": move.old or None,
        "to_version": move.new or None,
        "before": _json_or_text(move.before),
        "after": _json_or_text(move.after),
    }


def pending_approval_object(view: PendingApprovalView) -> dict[str, Any]:
    """Return the API view of a pending approval."""
    return {
        "execution_id": view.execution_id,
        "workflow_id": view.workflow_id,
        "step": view.step,
        "signal": view.signal,
        "path": view.path,
        "title": codec.decode(view.title),
        "at": time_text(view.at),
        "since": time_text(view.at),
        "until": time_text(view.until) if view.until else None,
        "agreed": view.agreed,
        "missing": view.missing,
        "may_answer": view.may_answer,
        "may_reply": view.may_reply,
    }


def _json_or_text(body: Any) -> Any:
    """Parse a body as JSON if possible, and otherwise return it as text."""
    if not body:
        return None
    try:
        found = json.loads(body)
        as_json(found)  # a lone surrogate can be parsed, but not serialized
    except (ValueError, RecursionError):
        return body if isinstance(body, str) else bytes(body).decode("utf-8", "replace")
    return found
