"""What callers may do, by the rules and grants that this replica has. Whoever looks something up for them asks here.

Without rules and grants of its tenant a call was judged by its role when it came (node/api/server.py), and nothing is
asked twice. With them the call says which permission it needs (`Caller.asks`), and each thing that is found on its way
is judged by that: an execution by its workflow.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from node.authorization.evaluator import (
    ANY,
    CLUSTER,
    INLINE_WORKFLOW,
    SOME,
    TENANT,
    AuthorizationDecision,
    PolicyEvaluator,
    PolicyResource,
)
from node.authorization.permissions import Permission, permits, role_rank
from node.authorization.policies import GRANTS_RULE, PolicyApprovalRequirement
from node.caller import Caller, current_caller
from node.coordinator.clock import Clock, ClusterClock
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.engine import DRAFT_SUFFIX, INLINE_SUFFIX
from node.coordinator.leader.security.authorization_context import (
    AuthorizationContext,
    caller_cache_key,
    grant_applies_to,
    is_barred,
    login_too_old_error,
    raise_denied,
)
from node.coordinator.leader.security.login_cache import LoginCache
from node.coordinator.leader.versions.child_workflows import child_workflows_of
from node.coordinator.run.approvals.decisions import LOGIN_KINDS, names_of
from node.coordinator.state.auth.api_tokens import ApiToken
from node.coordinator.state.auth.rbac import ALL, GrantKey, RbacTables, TemporaryGrant
from node.coordinator.state.state import State
from node.errors import AgreementNeeded, Forbidden, NotFound

_READS: Final = frozenset({Permission.READ, Permission.WORKFLOWS})
_CACHED_MAX: Final = 50_000  # decisions, some 400 bytes each; then they are decided anew


class _RuleIndex:
    """The rules and grants as they are between two changes, ready to be looked up."""

    def __init__(self, rows: RbacTables, before: _RuleIndex | None) -> None:
        self.rows = rows
        self.changes = rows.changes
        self.grants: dict[str, dict[str, list[tuple[str, TemporaryGrant]]]] = {}
        """By tenant, and by who has them."""
        self.until: dict[tuple[str, str], float] = {}
        """When the last grant ends: by (tenant, ""), and by (tenant, workflow) of those that name it."""
        for (tenant, id), grant in rows.grants.items():
            if grant.suspended:
                continue
            self.grants.setdefault(tenant, {}).setdefault(grant.who, []).append((id, grant))
            for name in ("", *grant.workflows):
                self.until[tenant, name] = max(grant.until, self.until.get((tenant, name), 0.0))
        known = (
            before.evaluators if before is not None else {}
        )  # reading 300 rules takes longer than a grant should
        self.evaluators: dict[str, tuple[tuple[str, ...], PolicyEvaluator]] = {
            owner: each
            for owner, each in known.items()
            if owner in rows.texts and each[0] == self._texts(owner)
        }
        self.contexts: dict[tuple[object, ...], AuthorizationContext] = {}
        self._cached_count = 0

    def _texts(self, owner: str) -> tuple[str, ...]:
        texts = self.rows.texts
        return tuple(texts[each].text for each in dict.fromkeys((ALL, owner)) if each in texts)

    def evaluator_for(self, tenant: str) -> PolicyEvaluator | None:
        """By its rules and those of all tenants. None: there are none."""
        owner = tenant if tenant in self.rows.texts else ALL
        if owner not in self.rows.texts:
            return None
        if owner not in self.evaluators:
            texts = self._texts(owner)
            self.evaluators[owner] = texts, PolicyEvaluator(texts)
        return self.evaluators[owner][1]

    def count_cached(self, count: int) -> None:
        """So many more things are remembered."""
        self._cached_count += count
        if self._cached_count > _CACHED_MAX:
            self._cached_count = 0
            self.contexts.clear()


class Authorizer:
    """Of one replica."""

    def __init__(self, state: Callable[[], State], clock: Clock, cluster_clock: ClusterClock) -> None:
        self._state = state
        self._clock = clock
        self._cluster_clock = cluster_clock
        self._index = _RuleIndex(RbacTables(), None)
        self._used: set[GrantKey] = set()
        self.logins: Final = LoginCache()

    def has_rules_or_grants(self, tenant: str) -> bool:
        """Has this tenant, or have all, rules or grants that are not over? Else the table of roles is all there is."""
        rows = self._state().rights
        if rows.texts and (tenant in rows.texts or ALL in rows.texts):
            return True
        if not rows.grants:
            return False
        until = self._current_index().until
        return max(until.get((tenant, ""), 0.0), until.get((ALL, ""), 0.0)) > self._cluster_clock.now()

    def _current_index(self) -> _RuleIndex:
        rows, known = self._state().rights, self._index
        if known.rows is not rows or known.changes != rows.changes:
            known = self._index = _RuleIndex(rows, known)
        return known

    def context_for(self, caller: Caller) -> AuthorizationContext:
        """What the caller may do now."""
        index, key, now = self._current_index(), caller_cache_key(caller), self._cluster_clock.now()
        found = index.contexts.get(key)
        if found is not None and found.until > now:
            return found
        grants = [
            each
            for tenant in (caller.tenant, ALL)
            for name in sorted(names_of(caller))
            for each in index.grants.get(tenant, {}).get(name, ())
            if each[1].until > now
        ]
        requester = current_caller()
        if requester is not None and requester.subject == caller.subject:  # else somebody asks about them
            self._used.update((caller.tenant, id) for id, _ in grants)
        evaluators = index.evaluator_for(caller.tenant), index.evaluator_for(ALL)
        index.count_cached(1)
        found = AuthorizationContext(
            caller, evaluators, grants, now=now, wall=self._clock.wall(), on_cached=index.count_cached
        )
        if self._cluster_clock.is_known:  # else a grant that seems over may not be
            index.contexts[key] = found
        return found

    def is_known_to_permit(self, caller: Caller, permission: str, thing: tuple[str, str]) -> bool:
        """The short way of nearly all calls: is a yes remembered? Else `verdict` tells."""
        rows, known = self._state().rights, self._index
        if known.rows is not rows or known.changes != rows.changes:
            return False
        context = known.contexts.get(caller_cache_key(caller))
        return (
            context is not None
            and (permission, thing) in context.permits
            and context.until > self._cluster_clock.now()
        )

    def verdict(self, caller: Caller, permission: Permission, thing: PolicyResource) -> AuthorizationDecision:
        """May the caller do that in its tenant?"""
        return self.context_for(caller).verdict(permission, thing)

    def role_of(self, caller: Caller, thing: PolicyResource) -> str:
        """The highest that the caller has for this thing, grants counted."""
        return self.context_for(caller).role(thing)

    def grants_of(self, caller: Caller, thing: PolicyResource) -> list[tuple[str, TemporaryGrant]]:
        """(id, grant) of those that count for the caller and this thing."""
        return [
            (id, grant) for id, grant in self.context_for(caller).grants if grant_applies_to(grant, thing)
        ]

    def permitted(self, caller: Caller) -> list[Permission]:
        """What the caller may do to something in its tenant, if others agree or after a fresh login."""
        context = self.context_for(caller)
        return [each for each in Permission if each is Permission.OPEN or context.is_possible(each)]

    def mentions_workflow(self, tenant: str, workflow_id: str) -> bool:
        """Does a rule or a grant speak of this workflow, or of those that are sent along?"""
        index, things = self._current_index(), {PolicyResource("Workflow", workflow_id), INLINE_WORKFLOW}
        evaluator = index.evaluator_for(tenant)
        if evaluator is not None and not evaluator.named_resources.isdisjoint(things):
            return True
        now = self._cluster_clock.now()
        return any(
            index.until.get((owner, thing.name), 0.0) > now for owner in (tenant, ALL) for thing in things
        )

    def literals_in(self, tenant: str, rules: Iterable[str]) -> tuple[list[str], list[str]]:
        """Return the IP addresses and the groups that these rules of the tenant mention."""
        evaluator = self._current_index().evaluator_for(tenant)
        return evaluator.literals_in(rules) if evaluator is not None else ([], [])

    def take_used_grants(self) -> list[GrantKey]:
        """Grants whose holders have called something here since the last time."""
        used, self._used = sorted(self._used), set()
        return used

    def highest_grantable_role(self, caller: Caller) -> tuple[str, float]:
        """(role, until when) of the most that the caller may give to others: nobody gives what they do not have."""
        if permits(caller, Permission.ACCESS):
            return caller.role, math.inf
        role = self.role_of(caller, TENANT)
        if role == caller.role:
            return role, math.inf
        return role, max(
            grant.until
            for _, grant in self.grants_of(caller, TENANT)
            if grant.role == role and not grant.rules
        )

    # ---- agreements -------------------------------------------------------------------------------------------

    def approval_requirement(self, tenant: str, rule: str) -> PolicyApprovalRequirement | None:
        """What a rule asks for. None: it asks for none, or is gone."""
        if rule == GRANTS_RULE:
            return PolicyApprovalRequirement(1, "role:admin")
        evaluator = self._current_index().evaluator_for(tenant)
        return evaluator.required_approval(rule) if evaluator is not None else None

    def waived_by_signers(self, tenant: str) -> list[str]:
        """The rules that ask for an agreement or not, as a workflow is signed."""
        evaluator = self._current_index().evaluator_for(tenant)
        return (
            [rule for rule in evaluator.signature_policies if evaluator.required_approval(rule)]
            if evaluator is not None
            else []
        )

    def urgent_s(self, tenant: str, rules: Iterable[str]) -> float:
        """So long somebody may go before what all of these ask for; 0: not at all."""
        evaluator = self._current_index().evaluator_for(tenant)
        return min(
            (evaluator.urgent_s(rule) if evaluator is not None else 0.0 for rule in rules), default=0.0
        )

    def is_one_of(self, caller: Caller, who: str, thing: PolicyResource = TENANT) -> bool:
        """Is the caller in this group, or does it have this role for the tenant, or for the cluster?"""
        if not who.startswith("role:"):  # whoever makes tokens chooses their names: none is that of a group
            return who in caller.groups or (_is_login(who) and who in names_of(caller))
        if thing == CLUSTER and not caller.everywhere:
            return False
        return role_rank(self.role_of(caller, thing)) >= role_rank(who.removeprefix("role:"))

    def token_of(self, subject: str) -> ApiToken | None:
        """Return the subject's unexpired API token. It may be suspended, since its creator still counts then."""
        if not subject.startswith("token:"):
            return None
        token = self._state().access.tokens.get(subject.removeprefix("token:").partition(" ")[0])
        return token if token is not None and token.expires_at > self._cluster_clock.now() else None

    def refresh_caller(self, caller: Caller) -> Caller | None:
        """Somebody who came before, by what is known of them since. None: they are let in no more."""
        if caller.subject.startswith("token:"):
            token = self.token_of(caller.subject)
            return None if token is None or token.suspended else caller
        found = self.logins.with_latest_claims(caller)
        return found if found.role else None

    # ---- where things are looked up ---------------------------------------------------------------------------

    def check(self, thing: PolicyResource = TENANT, *, also: Permission | None = None) -> None:
        """Raises NotFound for what the caller may not even read, Forbidden, and AgreementNeeded. `also`: what the call
        does beside that which its route stands for; no rule may forbid it."""
        caller = current_caller()
        if caller is None or not caller.asks:
            return
        verdict = self.context_for(caller).verdict(also or caller.asks, thing)
        if verdict.answer != "yes" and (also is None or is_barred(verdict)):
            if thing.kind == "Workflow" and verdict.max_age_s is None and not self.may_read(thing):
                raise NotFound(f"there is no {thing}")
            raise_denied(caller, also or Permission(caller.asks), thing, verdict)

    def check_without_urgent_grants(self, thing: PolicyResource) -> None:
        """For a change of rules, to which an urgent call before it opens no way: it could bar whoever is to agree.
        Raises as `check` does."""
        caller = current_caller()
        if caller is None or not caller.asks:
            return
        index, grants = (
            self._current_index(),
            [each for each in self.context_for(caller).grants if not each[1].rules],
        )
        evaluators = index.evaluator_for(caller.tenant), index.evaluator_for(ALL)
        context = AuthorizationContext(
            caller,
            evaluators,
            grants,
            now=self._cluster_clock.now(),
            wall=self._clock.wall(),
            on_cached=index.count_cached,
        )
        if (verdict := context.verdict(caller.asks, thing)).answer != "yes":
            raise_denied(caller, Permission(caller.asks), thing, verdict)

    def check_workflow(self, workflow_id: str, *, also: Permission | None = None) -> None:
        """The same for a workflow, or an execution of it."""
        caller = current_caller()
        if caller is None or not caller.asks:
            return
        thing = workflow_of(workflow_id)
        if not self.is_known_to_permit(caller, also or caller.asks, thing):
            self.check(thing, also=also)

    def check_intervention(self, workflow_id: str) -> None:
        """Check that the caller may intervene manually in this workflow's executions.

        The rules are evaluated again with `context.intervention` set. Raises Forbidden or AgreementNeeded.
        """
        caller = current_caller()
        if caller is None or not caller.asks:
            return
        thing = workflow_of(workflow_id)
        verdict = self.verdict(replace(caller, intervenes=True), Permission.OPERATE, thing)
        if verdict.answer != "yes":
            raise_denied(caller, Permission.OPERATE, thing, verdict)

    def check_sub_workflows(self, caller: Caller, workflow_id: str, compiled: CompiledDefinition) -> None:
        """Check that the author of a workflow may start its sub-workflows. Raises as `check` does, about the workflow
        that is written."""
        own = workflow_of(workflow_id)
        context = self.context_for(replace(caller, parent=own.name))
        for child in child_workflows_of(compiled):
            found = [
                each for each in context.workflows(Permission.START) if each == ANY or child.may_be(each.name)
            ]
            for thing in found if child.name is None else [PolicyResource("Workflow", child.name)]:
                verdict = context.verdict(Permission.START, thing)
                if verdict.answer == "yes":
                    continue
                try:
                    raise_denied(caller, Permission.START, ANY if child.name is None else thing, verdict)
                except Forbidden as error:
                    what = child.name or "a workflow whose name is computed"
                    error.message = f"step {child.step} starts {what}: {error.message}"
                    if isinstance(error, AgreementNeeded):
                        error.thing = str(own)
                    raise

    def visibility_filter(self) -> Callable[[str], bool] | None:
        """Which workflows are there for the caller, with their executions; None: all of its tenant. What it gives may
        be asked in any thread. Raises LoginTooOld, where an empty list would not tell that."""
        caller = current_caller()
        if caller is None or not caller.asks:
            return None
        context, permission = self.context_for(caller), caller.asks
        if (some := context.verdict(permission, SOME)).max_age_s is not None:
            raise login_too_old_error(caller, some)
        accepted = ("yes",) if permission in _READS else ("yes", "held")  # a change waits when it is made
        return lambda id: context.verdict(permission, workflow_of(id)).answer in accepted

    def cross_tenant_visibility_filter(self) -> Callable[[str, str], bool] | None:
        """The same by tenant and workflow, where a caller looks into several: each has its own rules."""
        caller = current_caller()
        rights = self._state().rights
        if caller is None or not (caller.asks or (caller.everywhere and (rights.texts or rights.grants))):
            return None
        permission = Permission(caller.asks or Permission.READ)
        contexts: dict[str, AuthorizationContext] = {}

        def is_visible(tenant: str, id: str) -> bool:
            if tenant not in contexts:
                contexts[tenant] = self.context_for(replace(caller, tenant=tenant))
            return contexts[tenant].verdict(permission, workflow_of(id)).answer == "yes"

        return is_visible

    def may(self, permission: Permission, thing: PolicyResource) -> bool:
        """Something else than what the caller asks for now."""
        caller = current_caller()
        if caller is None:
            return True
        if not caller.asks:
            return permits(caller, permission)
        return self.verdict(caller, permission, thing).answer == "yes"

    def may_start(self, workflow_id: str, *, or_wait: bool = False) -> bool:
        """Is there no rule that forbids whoever asks to start it, or asks for an agreement first? `or_wait`: for such
        a one it raises AgreementNeeded."""
        caller = current_caller()
        if caller is None or not caller.asks:
            return True
        thing = workflow_of(workflow_id)
        verdict = self.verdict(caller, Permission.START, thing)
        if or_wait and (verdict.answer == "held" or verdict.max_age_s is not None):
            raise_denied(caller, Permission.START, thing, verdict)
        return not is_barred(verdict)

    def may_read(self, thing: PolicyResource) -> bool:
        """Is it there for the caller at all?"""
        return self.may(Permission.READ, thing) or self.may(Permission.WORKFLOWS, thing)


def _is_login(who: str) -> bool:
    """Does this name one kind of login, as `jwt:ann`?"""
    return who.partition(":")[0] in LOGIN_KINDS


@lru_cache(maxsize=1024)
def workflow_of(id: str) -> PolicyResource:
    """The workflow of an execution, by the id that it says."""
    return (
        PolicyResource("Workflow", id.removesuffix(DRAFT_SUFFIX))
        if id and not id.endswith(INLINE_SUFFIX)
        else INLINE_WORKFLOW
    )
