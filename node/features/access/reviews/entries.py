"""Lists the entries of an access review on the leader: API tokens, temporary grants, people and workflow signers."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any, Final, Literal

from msgspec import Struct

from node.authorization.caller import Caller
from node.authorization.cedar import policies_by_name
from node.authorization.permissions import Permission, list_permissions, permits
from node.authorization.policies import load_policies
from node.coordinator.state.auth.rbac import ALL
from node.features.access.reviews.external_users import find_external_users
from node.features.access.reviews.state import REVIEW_DECISIONS, AccessReviewDecision

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

ReviewEntryKind = Literal["token", "grant", "person", "signer"]
SIGNER: Final = "signer:"
_UNIVERSAL_PERMISSIONS: Final = (Permission.OPEN, Permission.VIEW)
_METHODS: Final = {"jwt": "jwt", "cert": "certificate"}


class AccessReviewEntry(Struct, frozen=True, array_like=True):
    """One holder of access. `tenant` is `ALL` if the access applies to all tenants.

    Times are cluster time, and 0 means never. The permissions in `may` are filled in only for a listed page.
    """

    id: str
    kind: ReviewEntryKind
    who: str
    tenant: str
    role: str
    given_by: str = ""
    until: float = 0.0
    used_at: float = 0.0
    groups: tuple[str, ...] = ()
    workflows: tuple[str, ...] = ()
    review: AccessReviewDecision | None = None
    may: tuple[str, ...] = ()

    @property
    def audit_summary(self) -> str:
        """A short description of the access, for the audit record."""
        return f"{self.role} for {self.who}" if self.kind == "grant" else self.role or self.kind


async def list_review_entries(leader: Coordinator, caller: Caller) -> tuple[list[AccessReviewEntry], bool]:
    """Return the entries of the caller's tenant, sorted by ID, and whether the search for people was complete.

    An admin of all tenants also gets the entries that apply to all tenants.
    """
    # A role in one tenant is not enough.
    is_cluster_admin = caller.everywhere and permits(caller, Permission.ACCESS)
    people, is_complete = await find_external_users(leader, caller.tenant, with_cluster=is_cluster_admin)
    tenants = (caller.tenant, ALL) if is_cluster_admin else (caller.tenant,)
    blocked = {
        each: await asyncio.to_thread(_blocked_subjects, leader.state.rights.texts_for(each))
        for each in tenants
    }
    state, now = leader.state, leader.cluster_clock.now()
    found = [
        AccessReviewEntry(
            f"token:{t.id}", "token", t.name, t.tenant, t.role, t.created_by, t.expires_at, t.used_at
        )
        for t in state.access.tokens.values()
        if t.tenant in tenants and t.expires_at > now
    ]
    found += [
        AccessReviewEntry(
            id, "grant", g.who, tenant, g.role, g.made_by, g.until, g.used_at, workflows=g.workflows
        )
        for (tenant, id), g in state.rights.grants.items()
        if tenant == caller.tenant and g.until > now and not g.rules
    ]
    found += [
        AccessReviewEntry(
            subject, "person", subject.partition(":")[2], p.tenant, p.role, used_at=p.seen_at, groups=p.groups
        )
        for subject, p in people.items()
        if subject not in blocked.get(p.tenant, ())
    ]
    found += [
        AccessReviewEntry(SIGNER + name, "signer", name, tenant, "", signer.keys[-1].added_by)
        for (tenant, name), signer in state.more.get("signers", {}).items()
        if tenant == caller.tenant
    ]
    return sorted(found, key=lambda entry: entry.id), is_complete


def last_decision(leader: Coordinator, entry: AccessReviewEntry) -> AccessReviewDecision | None:
    """Return the entry's latest review decision, or None if it was never reviewed."""
    return REVIEW_DECISIONS.of(leader.state).get((entry.tenant, entry.id))


def effective_permissions(leader: Coordinator, entry: AccessReviewEntry, reviewer: Caller) -> tuple[str, ...]:
    """Return the permissions that the entry's holder has on at least one resource in the tenant.

    Policies are evaluated as if the holder called from the reviewer's IP address.
    """
    if entry.kind == "signer":
        return ("workflows:sign",)
    kind = entry.id.partition(":")[0]
    holder = Caller(
        f"{entry.id} ({entry.who})" if entry.kind == "token" else entry.id,
        reviewer.tenant,
        entry.role,
        _METHODS.get(kind, kind),
        reviewer.address,
        everywhere=entry.tenant == ALL,
        groups=entry.groups,
        login_at=leader.clock.wall(),
    )
    by_rules = entry.kind != "grant" and leader.authorizer.has_rules_or_grants(reviewer.tenant)
    found = leader.authorizer.permitted(holder) if by_rules else list_permissions(holder)
    return tuple(str(each) for each in found if each not in _UNIVERSAL_PERMISSIONS)


def deny_all_policy(subject: str) -> str:
    """Return a Cedar policy that denies an external login everything, whatever its identity provider grants."""
    kind, _, name = subject.partition(":")
    who = json.dumps(name, ensure_ascii=False)  # For printable text, JSON and Cedar use the same escapes.
    return f'forbid (principal == User::{who}, action, resource) when {{ principal.login == "{_METHODS[kind]}" }};'


def _blocked_subjects(texts: tuple[str, ...]) -> set[str]:
    """Return the subjects for which a `deny_all_policy` is in force, whatever its formatting.

    A policy does not count if it is commented out or an approval can override it.
    """
    found = set()
    for rule in (rule for text in texts for rule in load_policies(text) if rule.agreement is None):
        policy = _without_annotations(json.loads(rule.canonical_json))
        name = policy["principal"].get("entity", {}).get("id")
        for kind in _METHODS if name is not None and name.isprintable() and not rule.permits else ():
            [against] = policies_by_name(deny_all_policy(f"{kind}:{name}")).values()
            if policy == _without_annotations(against):
                found.add(f"{kind}:{name}")
    return found


def _without_annotations(policy: dict[str, Any]) -> dict[str, Any]:
    return {key: part for key, part in policy.items() if key != "annotations"}
