"""What a review asks about: API tokens, roles for a time, people, and names that sign workflows. At the leader."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any, Final, Literal

from msgspec import Struct

from node.authorization.cedar import policies_by_name
from node.authorization.permissions import Permission, list_permissions, permits
from node.authorization.policies import load_policies
from node.caller import Caller
from node.coordinator.state.auth.rbac import ALL
from node.features.access.reviews.external_users import find_external_users
from node.features.access.reviews.state import REVIEW_DECISIONS, AccessReviewDecision

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

ReviewEntryKind = Literal["token", "grant", "person", "signer"]
SIGNER: Final = "signer:"
_UNIVERSAL_PERMISSIONS: Final = (Permission.OPEN, Permission.LOOK)
_METHODS: Final = {"jwt": "jwt", "cert": "certificate"}


class AccessReviewEntry(Struct, frozen=True, array_like=True):
    """`tenant` ALL: it holds for all. Times are cluster time, 0: never. `may` is filled for a page of a list."""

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
        """For the audit log."""
        return f"{self.role} for {self.who}" if self.kind == "grant" else self.role or self.kind


async def list_review_entries(leader: Coordinator, caller: Caller) -> tuple[list[AccessReviewEntry], bool]:
    """(those of the caller's tenant by id, were all people searched for?). For an admin of all tenants also those that
    hold in all."""
    is_cluster_admin = caller.everywhere and permits(caller, Permission.ACCESS)  # not by a role in one tenant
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
    """None: nobody has reviewed it."""
    return REVIEW_DECISIONS.of(leader.state).get((entry.tenant, entry.id))


def effective_permissions(leader: Coordinator, entry: AccessReviewEntry, reviewer: Caller) -> tuple[str, ...]:
    """What its holder may do to something in the tenant, rules counted, if they called from where `asks` does."""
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
    """By which a login from outside may do nothing, whatever its issuer says."""
    kind, _, name = subject.partition(":")
    who = json.dumps(name, ensure_ascii=False)  # a subject is printable: Cedar escapes the rest alike
    return f'forbid (principal == User::{who}, action, resource) when {{ principal.login == "{_METHODS[kind]}" }};'


def _blocked_subjects(texts: tuple[str, ...]) -> set[str]:
    """The subjects against which such a rule is in force, however it is laid out: not as a remark, nor with an
    agreement that lifts it."""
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
