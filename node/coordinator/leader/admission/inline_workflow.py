"""Determines the identity of an inline workflow, whose definition is sent with its start request.

Its steps get the permissions of a registered workflow only if the caller could have obtained them anyway, by starting
that workflow or by registering this definition in its place.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.authorization.caller import acting_as
from node.authorization.evaluator import INLINE_WORKFLOW, PolicyResource
from node.authorization.permissions import Permission
from node.authorization.tenants import key_of
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.engine import DRAFT_SUFFIX, DRAFT_VERSION, INLINE_SUFFIX, StartRequest
from node.coordinator.leader.scheduling.sandbox_rules import StepRuleCache
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.replica import Replica
from node.coordinator.shared_keys import check_inline_start, has_unscoped_limit

_PASSED_MAX: Final = 10_000


class InlineWorkflows:
    """Matches inline workflows with registered ones."""

    def __init__(self, replica: Replica, authorizer: Authorizer, step_rules: StepRuleCache) -> None:
        self._replica = replica
        self._authorizer = authorizer
        self._step_rules = step_rules
        self._passed: set[tuple[str, bytes]] = set()  # (tenant, plan) whose keys were checked

    def identity(self, request: StartRequest, compiled: CompiledDefinition) -> tuple[str, int | None]:
        """Return the execution's (workflow id, version). Without a version, step rules treat it as `inline`."""
        state, tenant, own = self._replica.state, request.tenant, compiled.workflow_id
        if state.rights.texts and self._step_rules.actions(state.rights, tenant):
            found = self._registered_identity(request, compiled)
            if found is not None:
                return found
        if not own:
            return own, None
        has_rules = request.by is not None and request.by.permission
        if own.endswith(DRAFT_SUFFIX) or (has_rules and self._authorizer.mentions_workflow(tenant, own)):
            return own + INLINE_SUFFIX, None
        if key_of(tenant, own) not in state.workflows:
            return own, None
        version = self._version_of(tenant, own, compiled.plan)
        return (own + INLINE_SUFFIX, None) if version is None else (own, version)

    def check_keys(self, request: StartRequest, compiled: CompiledDefinition) -> None:
        """Raise RequestInvalid if a concurrency key needs a `scope`, because a registered workflow can have it too.

        The check scans the registered workflows, so a definition that has passed is not checked again while it is
        stored.
        """
        state, checked = self._replica.state, (request.tenant, compiled.plan)
        if compiled.control.is_test_run or not has_unscoped_limit(compiled.control):
            return
        if checked in self._passed and compiled.plan in state.definitions:
            return

        def may_read(workflow_id: str) -> bool:
            with acting_as(request.by):
                return request.by is not None and self._authorizer.may_read_workflow(workflow_id)

        check_inline_start(state, request.tenant, request.draft_of, compiled, may_read)
        if len(self._passed) >= _PASSED_MAX:
            self._passed.clear()
        self._passed.add(checked)

    def _registered_identity(
        self, request: StartRequest, compiled: CompiledDefinition
    ) -> tuple[str, int] | None:
        """Return the identical registered version, or the workflow that this is a draft of, if the caller may use it.

        This matters only if the access rules mention steps.
        """
        tenant, draft_of = request.tenant, request.draft_of
        id = draft_of or compiled.workflow_id
        version = self._version_of(tenant, id, compiled.plan)
        if version is not None and self._may_without_approval(request, Permission.START, id):
            return id, version
        if draft_of in ("", INLINE_WORKFLOW.name):
            return None
        if all(
            self._may_without_approval(request, each, draft_of)
            for each in (Permission.WRITE, Permission.START)
        ):
            return draft_of + DRAFT_SUFFIX, DRAFT_VERSION
        return None

    def _may_without_approval(self, request: StartRequest, permission: Permission, id: str) -> bool:
        """Return whether the caller has the permission alone.

        An approval of this request does not cover that workflow.
        """
        caller = request.by
        if caller is None:
            return False
        alone = replace(caller, agreed=(), signers=())  # An inline workflow is never signed.
        return self._authorizer.verdict(alone, permission, PolicyResource("Workflow", id)).answer == "yes"

    def _version_of(self, tenant: str, id: str, plan: bytes) -> int | None:
        workflow = self._replica.state.workflows.get(key_of(tenant, id)) if id else None
        versions = workflow.versions if workflow is not None else ()
        return next((each.version for each in versions if each.has_plan(plan)), None)
