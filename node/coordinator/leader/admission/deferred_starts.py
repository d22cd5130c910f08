"""Authorizes workflows that start without a request: sub-workflows, scheduled runs, triggers and alerts.

Each of these starts happens on behalf of a user. It is denied if a `forbid` rule bars that user from starting the
workflow at that moment. The user needs no `permit`, so a workflow can use sub-workflows that its callers cannot start
directly. The leader decides before it proposes a command, so `apply` never evaluates a rule.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from itertools import product
from typing import Final

from msgspec.structs import replace

from node.authorization.caller import NODE_SUBJECT, Caller
from node.authorization.evaluator import AuthorizationDecision, PolicyResource
from node.authorization.messages import format_policy_names
from node.authorization.permissions import ROLES, Permission
from node.coordinator.clock import Clock, ClusterClock
from node.coordinator.engine import StartRequest
from node.coordinator.leader.security.authorization_context import DECISION_TTL_S, is_barred
from node.coordinator.leader.security.authorizer import Authorizer, workflow_of
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.decisions import login_of
from node.coordinator.run.approvals.initiators import initiator_of, live_root_of, trigger_owner_of
from node.coordinator.run.lifecycle.children import requested_workflow
from node.coordinator.state.auth.api_tokens import ALL_TENANTS, EXTERNAL_LOGIN_PREFIXES
from node.coordinator.state.auth.principals import PRINCIPALS, Principal
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.state import State
from node.errors import Forbidden
from node.language import codec
from node.language.messages import StepError, Wait

_METHODS: Final = {"jwt": "jwt", "cert": "certificate", "token": "token", "local": "local"}
_UNKNOWN: Final = "unknown"
"""The role of a user whose role and groups are not known. Like any undefined role, it permits nothing."""
_LITERALS_MAX: Final = 8
"""Maximum addresses, and maximum groups, of the denying rules that are tried in place of unknown ones."""
_RESUBMIT_S: Final = 5.0
_SUBMITTED_MAX: Final = 1000


class DeferredStarts:
    """Applies the access rules to starts that happen on a user's behalf."""

    def __init__(
        self,
        state: Callable[[], State],
        rights: Authorizer,
        submit: Callable[[c.Command], None],
        clock: Clock,
        cluster_clock: ClusterClock,
    ) -> None:
        self._state = state
        self._rights = rights
        self._submit = submit
        self._clock = clock
        self._cluster_clock = cluster_clock
        self._submitted: dict[tuple[str, str], tuple[Principal, float]] = {}

    def remember(self, caller: Caller) -> None:
        """Store the role and groups of an SSO or certificate user who changes something, if they are new."""
        if not caller.role or not caller.subject.startswith(EXTERNAL_LOGIN_PREFIXES):
            return
        state = self._state()
        key, attributes = (caller.tenant, caller.subject), (caller.role, caller.everywhere, caller.groups)
        now = self._clock.monotonic()
        submitted, until = self._submitted.get(key, (None, now))  # The table does not have this row yet.
        known = submitted if until > now else PRINCIPALS.of(state).get(key)
        if known is not None and (
            caller.issued_at < known.issued_at or attributes == (known.role, known.everywhere, known.groups)
        ):
            return
        if len(self._submitted) >= _SUBMITTED_MAX:
            self._submitted.clear()
        row = Principal(*attributes, caller.issued_at)
        self._submitted[key] = row, now + _RESUBMIT_S
        self._submit(c.StorePrincipal(*key, row))

    def check_request(self, request: StartRequest, workflow_id: str) -> None:
        """Raise Forbidden if the owner of a trigger or alert may no longer do what the request does."""
        if not self._has_rules(request.tenant):
            return
        owner = request.owner or trigger_owner_of(self._state(), request.tenant, request.starter)
        if request.signal is not None or (
            request.options is not None and request.options.on_conflict == "replace"
        ):
            verdict = self._denial(
                request.tenant, owner, workflow_of(workflow_id), permission=Permission.OPERATE
            )
            if verdict is not None and verdict.answer == "no":
                text = f"an access rule forbids {owner} to signal or replace executions of workflow {workflow_id}"
                raise Forbidden(
                    f"{text}. Change the rule, or have a user who may do that save the trigger again"
                )
        if (request.by is not None and request.by.role) or request.only_signals:
            return
        if reason := self.why_no_start(request.tenant, owner, workflow_id):
            advice = "Change the rule, or have a user who may start the workflow save the trigger again"
            raise Forbidden(reason if request.is_failure_handler else f"{reason}. {advice}")

    def why_no_start(self, tenant: str, owner: str, workflow_id: str) -> str:
        """Return why a trigger or alert of this owner may not start the workflow, or "" if it may.

        A rule that only asks for approval does not deny the start, because that approval is given when the trigger is
        saved.
        """
        verdict = self._denial(tenant, owner, workflow_of(workflow_id)) if self._has_rules(tenant) else None
        return _explain(owner, workflow_id, verdict) if verdict is not None and verdict.answer == "no" else ""

    def takes_over(self, tenant: str, owner: str, subject: str) -> bool:
        """Return whether a user who saves an unchanged trigger or alert becomes its owner.

        That happens only if a rule bars the present owner from starting at least one workflow.
        """
        return owner != subject and self._is_restricted(tenant, owner)

    def _is_restricted(self, tenant: str, subject: str) -> bool:
        found = self._principal(tenant, subject) if self._has_rules(tenant) else None
        things = self._rights.context_for(found).workflows(Permission.START) if found is not None else []
        needed = (Permission.START, Permission.OPERATE)
        return any(
            self._denial(tenant, subject, thing, permission=each) is not None
            for thing in things
            for each in needed
        )

    def step_error(self, execution_id: str, wait: Wait) -> StepError | None:
        """Return the error of a `sub_workflow` step that may not start the child that it requests, or None."""
        state = self._state()
        x = state.executions.get(execution_id)
        if x is None or not self._has_rules(x.tenant):
            return None
        with suppress(codec.CodecError, ValueError):  # `apply` rejects a malformed request.
            if reason := self.why_no_child(x, requested_workflow(wait, state.level)):
                steps = state.definitions[x.plan].plan.step_ids
                step = steps[wait.step] if 0 <= wait.step < len(steps) else None
                return StepError(Forbidden.code, reason, step, retryable=False)
        return None

    def why_no_child(self, x: Execution, workflow_id: str) -> str:
        """Return why the execution may not start or continue a child of this workflow, or "" if it may."""
        if not self._has_rules(x.tenant):
            return ""
        root, subject = live_root_of(self._state(), x), initiator_of(self._state(), x)
        parent = workflow_of(x.workflow_id).name
        verdict = self._denial(x.tenant, subject, workflow_of(workflow_id), parent)
        if verdict is None:
            return ""
        if verdict.answer == "held":
            # If the same rules required an approval for the root execution, that approval covers the child.
            approved = self._denial(x.tenant, subject, workflow_of(root.workflow_id))
            if approved is not None and set(approved.rules).issuperset(verdict.rules):
                return ""
        advice = f'To allow it as a sub-workflow, add `unless {{ context.parent == "{parent}" }}` to the rule'
        return f"{_explain(subject, workflow_id, verdict)}. {advice}"

    def why_no_request(self, x: Execution, workflow_id: str) -> str:
        """Return why the execution may not signal, update or cancel those of this workflow, or "" if it may."""
        if not self._has_rules(x.tenant):
            return ""
        subject, parent = initiator_of(self._state(), x), workflow_of(x.workflow_id).name
        if self._denial(x.tenant, subject, workflow_of(workflow_id), parent, Permission.OPERATE) is None:
            return ""
        return (
            f"an access rule forbids {subject} to operate the executions of workflow {workflow_id}, or requires an "
            f'approval. To allow it from this workflow, add `unless {{ context.parent == "{parent}" }}` to the rule'
        )

    def _has_rules(self, tenant: str) -> bool:
        return bool(self._state().rights.texts_for(tenant))

    def _denial(
        self,
        tenant: str,
        subject: str,
        thing: PolicyResource,
        parent: str = "",
        permission: Permission = Permission.START,
    ) -> AuthorizationDecision | None:
        """Return the verdict that bars the user from starting the workflow, or None if no rule does."""
        caller = self._principal(tenant, subject)
        if caller is None:
            return None
        caller = replace(caller, parent=parent)
        verdict = self._verdict(caller, thing, permission)
        if not is_barred(verdict):
            return None
        for variant in self._variants(caller, verdict.rules):
            other = self._verdict(variant, thing, permission)
            if not is_barred(other):
                return None
            if other.answer == "held":
                verdict = other
        return verdict

    def _verdict(
        self, caller: Caller, thing: PolicyResource, permission: Permission
    ) -> AuthorizationDecision:
        """Evaluate the rules. A deferred start needs no `permit`, so a user without one needs approvals too."""
        verdict = self._rights.verdict(caller, permission, thing)
        return AuthorizationDecision("held", verdict.approval_rules) if verdict.approval_rules else verdict

    def _principal(self, tenant: str, subject: str) -> Caller | None:
        """Return the user as they are known now, or None if the rules do not apply to them."""
        state, kind = self._state(), subject.partition(":")[0]
        if subject in ("", NODE_SUBJECT):
            return None
        # The login counts as recent. Rounding the time up lets `Authorizer` reuse its cached decisions.
        login_at = (self._clock.wall() // DECISION_TTL_S + 1) * DECISION_TTL_S
        caller = Caller(subject, tenant, _UNKNOWN, _METHODS.get(kind, "none"), login_at=login_at)
        if kind == "token":
            token = state.access.tokens.get(login_of(subject).removeprefix("token:"))
            if token is None:
                return caller
            if token.above_until > self._cluster_clock.now():
                return None
            return replace(caller, role=token.role, everywhere=token.tenant == ALL_TENANTS)
        # This is the local credential, or an API without authentication.
        if not subject.startswith(EXTERNAL_LOGIN_PREFIXES):
            return replace(caller, role=ROLES[-1], everywhere=True)
        if (row := PRINCIPALS.of(state).get((tenant, subject))) is not None:
            caller = replace(
                caller, role=row.role, everywhere=row.everywhere, groups=row.groups, issued_at=row.issued_at
            )
        return self._rights.logins.with_latest_claims(caller)

    def _variants(self, caller: Caller, rules: Collection[str]) -> Iterator[Caller]:
        """Yield the user with other values for the unknown attributes, so that ignorance alone denies nothing.

        A deferred start never has a client address. The role and groups are unknown for a revoked token, and for a
        user who has not been seen since the upgrade.
        """
        addresses, groups = (each[:_LITERALS_MAX] for each in self._rights.literals_in(caller.tenant, rules))
        identities = [caller]
        if caller.role == _UNKNOWN:
            memberships = {(), tuple(groups), *((group,) for group in groups)}
            identities = [
                replace(caller, role=role, everywhere=role == ROLES[-1], groups=each)
                for role in ROLES
                for each in (sorted(memberships) if caller.method == "jwt" else [()])
            ]
        for identity, address in product(identities, ("", "127.0.0.1", *addresses)):
            yield replace(identity, address=address)


def _explain(subject: str, workflow_id: str, verdict: AuthorizationDecision) -> str:
    if verdict.problem:
        reason = f"a rule cannot be evaluated: {verdict.problem}"
    elif verdict.answer == "held":
        reason = f"{format_policy_names(verdict.rules)} requires an approval for that"
    else:
        reason = f"{format_policy_names(verdict.rules)} forbids it"
    return f"workflow {workflow_id} may not be started on behalf of {subject}: {reason}"
