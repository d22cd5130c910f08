"""The /v1/access/review routes.

Access is revoked through the regular API calls, so their authorization checks and audit records apply.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Annotated, Any, Final
from urllib.parse import quote

from msgspec import Meta, Struct

from node.api.change_requests.capture import CapturedCall
from node.api.openapi.schema import (
    CURSOR_QUERY,
    LIMIT_QUERY,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    VALIDATED_UPDATE_PROBLEMS,
    Json,
    object_of,
    ref,
)
from node.api.responses.problems import invalid_value
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.coordinator.run.approvals.decisions import login_of
from node.coordinator.state.auth.rbac import ALL
from node.errors import Conflict
from node.feature_levels import COMPLIANCE_LEVEL, UNANNOUNCED_LEVEL
from node.features.access.reviews.entries import AccessReviewEntry, deny_all_policy
from node.features.access.reviews.queries import (
    FindReviewEntries,
    GetPoliciesForReview,
    ListReviewEntries,
    RecordReviewDecisions,
)

TAG: Final = "access"

_Ids = Annotated[list[Annotated[str, Meta(max_length=300)]], Meta(max_length=100)]


class ReviewBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The IDs of the review entries whose access to keep and to revoke."""

    keep: _Ids = []
    take_away: _Ids = []


@Route(
    "GET /v1/access/review",
    "listReview",
    Permission.ACCESS,
    {200: "Review"},
    parameters=(LIMIT_QUERY, CURSOR_QUERY),
    problems=(400, 409, 503),
    is_dry_run=True,
)
async def list_review(call: Call) -> AnyReply:
    """List everyone with access to the tenant, with their permissions, last use and last review."""
    query = call.query()
    _check_feature_level(call)
    found = await call.call_leader(
        ListReviewEntries(query.get("cursor", "")[:300], query.integer("limit", 500))
    )
    document = {
        "tenant": call.caller.tenant,
        "entries": [_entry_json(entry, login_of(call.caller.subject)) for entry in found.entries],
        "has_all_people": found.is_whole,
        "other_tenants": found.other_tenants,
        "cursor": found.cursor,
    }
    return Reply(as_json(document))


@Route(
    "POST /v1/access/review",
    "answerReview",
    Permission.ACCESS,
    {204: None},
    body=ReviewBody,
    problems=VALIDATED_UPDATE_PROBLEMS,
)
async def answer_review(call: Call) -> AnyReply:
    """Keep or revoke the access of review entries.

    Each decision is recorded in the audit log. Revoking an entry revokes the token, ends the grant, removes the
    signer's keys, or adds a policy that denies the person everything. If the request fails, the decisions before the
    failure stay in effect, and you can safely resend all of them.
    """
    fields = await call.read(ReviewBody)
    keep, take_away = list(dict.fromkeys(fields.keep)), list(dict.fromkeys(fields.take_away))
    if both := [id for id in keep if id in take_away]:
        raise invalid_value("take_away", f"{both[0]!r} is also to be kept")
    if login_of(call.caller.subject) in take_away:
        raise invalid_value(
            "take_away", f"{login_of(call.caller.subject)} is your own login: another admin takes it"
        )
    _check_feature_level(call)
    entries = await call.call_leader(FindReviewEntries(keep, take_away))
    if keep:
        await call.call_leader(RecordReviewDecisions(entries[: len(keep)], True))
    for entry in entries[len(keep) :]:
        reply = await call.server.repeat(await _revocation_call(call, entry), call.caller)
        if reply.status >= 400:
            return reply
        await call.call_leader(RecordReviewDecisions([entry], False))
    return Reply(b"", status=204, content_type="")


async def _revocation_call(call: Call, entry: AccessReviewEntry) -> CapturedCall:
    if entry.kind != "person":
        collection = {"token": "tokens", "grant": "grants", "signer": "keys"}[entry.kind]
        name = entry.id if entry.kind == "grant" else entry.id.partition(":")[2]
        return CapturedCall("", "DELETE", f"/v1/access/{collection}/{quote(name, safe='')}", "", b"")
    rules = await call.call_leader(GetPoliciesForReview(entry.tenant))
    # An edited earlier policy for this entry may still exist.
    name = sha256(f"{rules.revision} {entry.id}".encode()).hexdigest()[:12]
    text = f'{rules.text.rstrip()}\n\n@id("taken away {name}")\n{deny_all_policy(entry.id)}\n'.lstrip("\n")
    path = "/v1/cluster/rules" if entry.tenant == ALL else "/v1/access/rules"
    return CapturedCall(
        "", "PUT", path, "application/json", as_json({"text": text, "if_revision": rules.revision})
    )


def _check_feature_level(call: Call) -> None:
    """Raise `Conflict` if the leader may be too old to understand review requests."""
    if UNANNOUNCED_LEVEL < call.node.level() < COMPLIANCE_LEVEL:
        raise Conflict(
            f"reviews need feature level {COMPLIANCE_LEVEL} of the cluster: upgrade all its members first"
        )


def _entry_json(entry: AccessReviewEntry, own_login: str) -> dict[str, Any]:
    review = entry.review
    return {
        **{
            name: getattr(entry, name)
            for name in ("id", "kind", "who", "tenant", "role", "may", "groups", "workflows")
        },
        "given_by": entry.given_by,
        "until": time_text(entry.until) if entry.until else None,
        "used_at": time_text(entry.used_at) if entry.used_at else None,
        "is_own": entry.id == own_login,
        "review": review and {"at": time_text(review.at), "by": review.by, "is_kept": review.is_kept},
    }


_TEXTS: Final[Json] = {"type": "array", "items": TEXT}
_FLAG: Final[Json] = {"type": "boolean"}

SCHEMAS: Final[dict[str, Json]] = {
    "Review": object_of(
        {
            "tenant": TEXT,
            "entries": {"type": "array", "items": ref("ReviewEntry")},
            "has_all_people": {
                **_FLAG,
                "description": "The log's last year was searched for them to its end.",
            },
            "other_tenants": {**_TEXTS, "description": "Each has a review of its own."},
            "cursor": TEXT_OR_NULL,
        }
    ),
    "ReviewEntry": object_of(
        {
            "id": TEXT,
            "kind": {"enum": ["token", "grant", "person", "signer"]},
            "who": TEXT,
            "tenant": {**TEXT, "description": "`*`: all of them."},
            "role": {**TEXT, "description": "Empty for a signer, and where it is not known."},
            "may": {**_TEXTS, "description": "Permissions that it has for something, rules counted."},
            "groups": _TEXTS,
            "workflows": {**_TEXTS, "description": "Of a role for a time: only for these."},
            "given_by": TEXT,
            "until": TIME_OR_NULL,
            "used_at": {
                **TIME_OR_NULL,
                "description": "Of a person: the last login or record. Not known of a signer.",
            },
            "is_own": {**_FLAG, "description": "The caller has come with it."},
            "review": {"anyOf": [object_of({"at": TIME, "by": TEXT, "is_kept": _FLAG}), {"type": "null"}]},
        }
    ),
}
