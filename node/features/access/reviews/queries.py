"""Leader requests for access reviews. As with API tokens, only voters may send them."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import Caller, current_caller
from node.authorization.evaluator import TENANT
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.state.auth.rbac import ALL, PolicyText
from node.errors import Forbidden, NotFound
from node.features.access.reviews import state
from node.features.access.reviews.entries import (
    AccessReviewEntry,
    effective_permissions,
    last_decision,
    list_review_entries,
)

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class AccessReviewPage(Struct, frozen=True, array_like=True):
    """A page of review entries. `is_whole` is whether the search for people was complete.

    `other_tenants` lists those with tokens, grants or policies, if the caller has access to all tenants.
    """

    entries: list[AccessReviewEntry]
    cursor: str | None
    is_whole: bool
    other_tenants: list[str]


class ListReviewEntries(Query[AccessReviewPage], frozen=True, tag=1):
    """List the entries whose ID sorts after `after`."""

    method = "engine.reviews"
    after: str
    limit: int

    async def execute(self, leader: Coordinator) -> AccessReviewPage:
        caller, clock = _caller(), asyncio.get_running_loop().time
        entries, is_complete = await list_review_entries(leader, caller)
        entries = [entry for entry in entries if entry.id > self.after]
        # Entries are slow to evaluate under many policies.
        page, deadline = list[AccessReviewEntry](), clock() + 2.0
        for entry in entries[: self.limit]:
            page.append(
                replace(
                    entry,
                    review=last_decision(leader, entry),
                    may=effective_permissions(leader, entry, caller),
                )
            )
            await asyncio.sleep(0)
            if clock() > deadline:
                break
        cursor = page[-1].id if len(page) < len(entries) else None
        return AccessReviewPage(page, cursor, is_complete, _other_tenants(leader, caller))


class FindReviewEntries(Query[list[AccessReviewEntry]], frozen=True, tag=2):
    """Get entries by ID, omitting those in `take_away` that a review has already revoked.

    Raises `NotFound` or `Forbidden`.
    """

    method = "engine.reviews"
    keep: list[str]
    take_away: list[str]

    async def execute(self, leader: Coordinator) -> list[AccessReviewEntry]:
        caller = _caller()
        known = {entry.id: entry for entry in (await list_review_entries(leader, caller))[0]}
        decisions = state.REVIEW_DECISIONS.of(leader.state)
        owners = (caller.tenant, ALL) if caller.everywhere else (caller.tenant,)
        for id in (*self.keep, *self.take_away):
            before = (decisions.get((owner, id)) for owner in owners)
            if id not in known and not (
                id in self.take_away and any(each and not each.is_kept for each in before)
            ):
                raise NotFound(
                    f"tenant {caller.tenant} has no review entry {id!r}: `thaiyyal-node access review` "
                    "lists the entries"
                )
        people = [id for id in self.take_away if id in known and known[id].kind == "person"]
        request = leader.state.requests.get((caller.tenant, caller.change_request))
        if people and request is not None and request.urgent:  # The person could be the required approver.
            text = "rule changes always need approval first, even in an emergency"
            raise Forbidden(f"revoking {people[0]} adds an access rule, and {text}")
        if people:
            leader.authorizer.check_without_urgent_grants(TENANT)
        return [known[id] for id in (*self.keep, *self.take_away) if id in known]


class GetPoliciesForReview(Query[PolicyText], frozen=True, tag=3):
    """Get the policies of a tenant or of `*`. If there are none, the result is an empty text with revision 0."""

    method = "engine.reviews"
    tenant: str

    async def execute(self, leader: Coordinator) -> PolicyText:
        return leader.state.rights.texts.get(self.tenant) or PolicyText("", 0, 0.0, "")


class ListOtherTenants(Query[list[str]], frozen=True, tag=4):
    """List the other tenants that have tokens, or that have policies or grants in this partition."""

    method = "engine.reviews"

    async def execute(self, leader: Coordinator) -> list[str]:
        return _other_tenants(leader, _caller())


class RecordReviewDecisions(Mutation[None], frozen=True, tag=241):
    """Record the same decision for several entries. A retry after an in-doubt write may audit them twice."""

    entries: list[AccessReviewEntry]
    is_kept: bool

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        by = _caller().subject
        commands = [
            state.ReviewAccess(each.tenant, each.id, each.audit_summary, self.is_kept, by)
            for each in self.entries
        ]
        results = await asyncio.gather(
            *(leader.commands.propose(each, size=600) for each in commands), return_exceptions=True
        )
        for result in results:
            if isinstance(result, BaseException):
                raise result


def _caller() -> Caller:
    caller = current_caller()
    if caller is None:
        raise NotFound("a node cannot perform an access review")
    return caller


def _other_tenants(leader: Coordinator, caller: Caller) -> list[str]:
    if not caller.everywhere:
        return []
    rights = leader.state.rights
    found = {token.tenant for token in leader.state.access.tokens.values()}
    found.update(rights.texts, (tenant for tenant, _ in rights.grants))
    return sorted(found - {ALL, caller.tenant})
