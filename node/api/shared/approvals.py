"""Loads an approval and renders it as JSON, for logged-in users and for the page of a signed link."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

import msgspec

from node.api.openapi.schema import COUNT, TEXT, TEXT_OR_NULL, TIME, TIME_OR_NULL, Json, object_of, query
from node.api.requests.short_ids import execution_id_of
from node.api.responses.problems import invalid_query
from node.api.responses.render import time_text, to_json_data
from node.api.shared.queries import GetApproval
from node.authorization.permissions import Permission
from node.caller import acting_as
from node.coordinator.leader.operations.approvals import ApprovalRequestView
from node.coordinator.state.executions import approval_request
from node.language import codec
from node.language.v2.steps.approval_decisions import DECISIONS
from node.language.v2.steps.approval_forms import RESULT_METADATA_FIELDS, approval_spec_of, form_values_of
from node.language.values import Value
from node.values.json_references import with_json_references

if TYPE_CHECKING:
    from node.api.server import Call

PATH_QUERY: Final = query("path", TEXT, "In loops: the number of the item in each, as in `0,2`.")
_PATH: Final = re.compile(r"[0-9]{1,15}(?:,[0-9]{1,15}){0,99}")


async def fetch_approval(call: Call) -> ApprovalRequestView:
    """Return the approval that the request names, or raise `NotFound` if the caller cannot see it."""
    return await call.call_leader(await approval_query_of(call))


async def approval_query_of(call: Call) -> GetApproval:
    """Build the leader query for the approval that the request names by `id`, `step` and `PATH_QUERY`."""
    given = call.query().get("path", "")
    if given and _PATH.fullmatch(given) is None:
        raise invalid_query("path", "path is the numbers of items, as in 0,2")
    with acting_as(msgspec.structs.replace(call.caller, asks=Permission.READ.value)):
        id = await execution_id_of(call)  # resolve a partial id among the executions that the caller may read
    path = tuple(map(int, given.split(","))) if given else ()
    return GetApproval(id, call.parameters["step"], path)


def approval_object(view: ApprovalRequestView) -> dict[str, Any]:
    """Render an approval as `APPROVAL_SCHEMA` describes it."""
    form = msgspec.json.decode(view.form)
    return {
        "execution": view.execution_id,
        "workflow_id": view.workflow_id,
        "step": view.step,
        "path": list(view.path),
        "signal": view.signal,
        "status": view.status,
        "title": _to_json_value(view.title),
        "text": _to_json_value(view.text),
        "show": [
            {"name": name, "value": _to_json_value(one)}
            for name, one in zip(view.names, view.values, strict=True)
        ],
        "form": [{"name": name, **declared} for name, declared in form.items()],
        "choices": list(view.choices) or None,
        "link": view.link,
        "since": time_text(view.since),
        "until": time_text(view.until) if view.until else None,
        "closed_at": time_text(view.closed_at) if view.closed_at else None,
        "approvers": view.approvers,
        "needed": view.needed,
        "decisions": _decisions(view, form),
        "may_answer": not view.why_not,
        "why_not": view.why_not or None,
        "may_reply": view.may_reply,
        "talk": [
            {
                "kind": talk.kind,
                "by": talk.by or None,
                "to": ", ".join(talk.to) or None,
                "text": _to_json_value(talk.text),
                "at": time_text(talk.at),
            }
            for talk in view.talk
        ],
    }


def _decode_value(encoded: bytes) -> Value:
    return codec.decode(with_json_references(encoded))


def _to_json_value(encoded: bytes) -> Any:
    return to_json_data(_decode_value(encoded))


def _decisions(view: ApprovalRequestView, form: dict[str, Any]) -> list[dict[str, Any]]:
    outcome, asks = _decode_value(view.outcome), approval_spec_of({"form": form})
    if type(outcome) is not dict or asks is None:
        return []
    has_all = view.needed > 1 and DECISIONS in outcome
    return [
        {
            "by": to_json_data(one.get("by")),
            "at": one["at"] if has_all else time_text(view.closed_at),
            "answer": to_json_data(
                {k: v for k, v in one.items() if k not in RESULT_METADATA_FIELDS} | form_values_of(asks, one)
            ),
        }
        for one in (outcome[DECISIONS] if has_all else [outcome])
    ]


def _array(items: Json, description: str) -> Json:
    return {"type": "array", "items": items, "description": description}


_KINDS: Final = [
    approval_request.CLARIFICATION_REQUESTED,
    approval_request.REPLIED,
    approval_request.DELEGATED,
    approval_request.ESCALATED,
    approval_request.REMINDED,
]
APPROVAL_SCHEMA: Final = object_of(
    {
        "execution": TEXT,
        "workflow_id": TEXT,
        "step": TEXT,
        "path": _array(COUNT, "In loops: for which items it asks."),
        "signal": {
            "type": "string",
            "description": "What answers it, by `signalExecution` with `step` and `path`.",
        },
        "status": {
            "enum": [
                approval_request.WAITING,
                approval_request.DECIDED,
                approval_request.TIMED_OUT,
                approval_request.ENDED,
            ]
        },
        "title": TEXT_OR_NULL,
        "text": {"description": "A text or null; one of many megabytes is the name of a payload."},
        "show": _array(object_of({"name": TEXT, "value": {}}), "Big values are names of payloads."),
        "form": _array(object_of({"name": TEXT}), "Declared fields, in their order."),
        "choices": {"type": ["array", "null"], "items": TEXT, "description": "Null: approved or not."},
        "link": {"type": "boolean", "description": "Whoever has its link may answer."},
        "since": TIME,
        "until": TIME_OR_NULL,
        "closed_at": TIME_OR_NULL,
        "approvers": _array(
            TEXT, "With deputies, and whom it was handed on to. None: whoever may send signals."
        ),
        "needed": COUNT,
        "decisions": _array(
            object_of({"by": TEXT_OR_NULL, "at": TIME, "answer": {"type": "object"}}), "Oldest first."
        ),
        "may_answer": {"type": "boolean"},
        "why_not": TEXT_OR_NULL,
        "may_reply": {"type": "boolean", "description": "The caller has started it, and was asked back."},
        "talk": _array(
            object_of(
                {
                    "kind": {"enum": _KINDS},
                    "by": TEXT_OR_NULL,
                    "to": TEXT_OR_NULL,
                    "text": TEXT_OR_NULL,
                    "at": TIME,
                }
            ),
            "Oldest first.",
        ),
    }
)
