"""The /v1/access/review routes.

Access is revoked through the regular API calls, so their authorization checks and audit records apply.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256
from typing import Annotated, Final, Literal
from urllib.parse import quote

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.change_requests.capture import CapturedCall
from node.api.openapi.schema import (
    VALIDATED_UPDATE_PROBLEMS,
)
from node.api.requests.query_parameters import Cursor, Limit
from node.api.responses.problems import invalid_value
from node.api.responses.replies import AnyReply, as_json
from node.api.router import Route
from node.api.shared.partitions import UnavailablePartitions, query_partitions
from node.authorization.permissions import Permission
from node.coordinator.run.approvals.decisions import login_of
from node.coordinator.state.auth.rbac import ALL
from node.features.access.reviews.entries import AccessReviewEntry, deny_all_policy
from node.features.access.reviews.queries import (
    FindReviewEntries,
    GetPoliciesForReview,
    ListOtherTenants,
    ListReviewEntries,
    RecordReviewDecisions,
)
from node.schema.json_fields import Doc, NullIfEmpty, Timestamp, from_fields, schema_name

TAG: Final = "access control"

_Ids = Annotated[list[Annotated[str, Meta(max_length=300)]], Meta(max_length=100)]


class ReviewBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The IDs of the review entries whose access to keep and to revoke."""

    keep: _Ids = []
    take_away: _Ids = []


class LastReview(Struct, frozen=True):
    """The latest decision about a review entry."""

    at: Timestamp
    by: str
    is_kept: bool


@schema_name("ReviewEntry")
class EntryResponse(Struct, frozen=True):
    """One holder of access."""

    id: str
    kind: Literal["token", "grant", "person", "signer"]
    who: str
    tenant: Annotated[str, Doc("The tenant. `*` means all tenants.")]
    role: Annotated[str, Doc("The role. Empty for a signer, or if the role is unknown.")]
    may: Annotated[
        Sequence[str],
        Doc("The permissions held on at least one resource, including those from access rules."),
    ]
    groups: Sequence[str]
    workflows: Annotated[Sequence[str], Doc("The workflows that a temporary grant is limited to.")]
    given_by: str
    until: NullIfEmpty[Timestamp]
    used_at: Annotated[
        NullIfEmpty[Timestamp],
        Doc(
            "The time of last use. For a person, this is the last login or audit record. It is unknown for a signer."
        ),
    ]
    is_own: Annotated[bool, Doc("Whether the caller is using this access for the current request.")]
    review: LastReview | None

    @classmethod
    def of(cls, entry: AccessReviewEntry, own_login: str) -> EntryResponse:
        review = entry.review and from_fields(LastReview, entry.review)
        return from_fields(cls, entry, is_own=entry.id == own_login, review=review)


class Review(Struct, frozen=True):
    """A page of a tenant's access review."""

    tenant: str
    entries: list[EntryResponse]
    has_all_people: Annotated[
        bool, Doc("Whether the last year of the audit log was searched completely for users.")
    ]
    other_tenants: Annotated[Sequence[str], Doc("The other tenants, each of which has a separate review.")]
    cursor: str | None
    unavailable_partitions: UnavailablePartitions = ()


@Route("GET /v1/access/review", "listReview", Permission.ACCESS, problems=(400, 409, 503), is_dry_run=True)
async def list_review(call: Call, *, limit: Limit = 500, cursor: Cursor = None) -> Review:
    """Get an access review: everyone with access to the tenant, with their permissions, last use and last review."""
    found = await call.call_leader(ListReviewEntries((cursor or "")[:300], limit))
    entries = [EntryResponse.of(entry, login_of(call.caller.subject)) for entry in found.entries]
    others, unavailable = set(found.other_tenants), tuple[str, ...]()
    if call.caller.everywhere and call.node.partitions.directory.partitions:
        results = await query_partitions(call, ListOtherTenants())
        others.update(*results.found.values())
        unavailable = tuple(results.problems)
    return Review(call.caller.tenant, entries, found.is_whole, sorted(others), found.cursor, unavailable)


@Route("POST /v1/access/review", "answerReview", Permission.ACCESS, problems=VALIDATED_UPDATE_PROBLEMS)
async def answer_review(call: Call, body: ReviewBody) -> AnyReply | None:
    """Keep or revoke the entries of an access review.

    Each decision is recorded in the audit log. Revoking an entry revokes the token, ends the grant, removes the
    signer's keys, or adds a policy that denies the person everything. If the request fails, the decisions before the
    failure stay in effect, and you can safely resend all of them.
    """
    keep, take_away = list(dict.fromkeys(body.keep)), list(dict.fromkeys(body.take_away))
    if both := [id for id in keep if id in take_away]:
        raise invalid_value("take_away", f"{both[0]!r} is also listed in `keep`")
    if login_of(call.caller.subject) in take_away:
        raise invalid_value(
            "take_away",
            f"{login_of(call.caller.subject)} is your own login: only another admin can revoke it",
        )
    entries = await call.call_leader(FindReviewEntries(keep, take_away))
    if keep:
        await call.call_leader(RecordReviewDecisions(entries[: len(keep)], True))
    for entry in entries[len(keep) :]:
        reply = await call.server.repeat(await _revocation_call(call, entry), call.caller)
        if reply.status >= 400:
            return reply
        await call.call_leader(RecordReviewDecisions([entry], False))
    return None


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
