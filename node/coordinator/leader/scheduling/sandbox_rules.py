"""Decides which attempts need a worker with a sandbox: Python steps of a tenant that has a `connect` rule."""

from __future__ import annotations

from typing import Final

from node.authorization.policies import load_policies
from node.coordinator.state.auth.rbac import ALL, RbacTables
from node.coordinator.state.effects import ReadyAttempt
from node.language.messages import ControlPlan, SegmentPlan
from node.language.mocks.provided_results import TEST_RUN_TYPES
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.step_types import SHAPES
from node.language.v2.steps.code import CODE

_BUILT_IN: Final = {
    1: frozenset({*V1_STEP_TYPES, *TEST_RUN_TYPES}),
    2: frozenset({*SHAPES, *TEST_RUN_TYPES} - {"task", CODE}),
}


def is_python(step_type: str, level: int) -> bool:
    """Return whether a step of this type runs a user's function."""
    return step_type not in _BUILT_IN[level]


def has_python(plan: ControlPlan, segment: SegmentPlan) -> bool:
    """Return whether any step of the segment runs a user's function."""
    return not _BUILT_IN[plan.language_version].issuperset(map(plan.step_types.__getitem__, segment.steps))


class StepRuleCache:
    """Caches the step actions that each tenant's rules mention, so that each rule text is parsed only once."""

    def __init__(self) -> None:
        self._parsed: dict[str, tuple[str, frozenset[str]]] = {}
        self._rights: RbacTables | None = None
        self._changes = 0
        # Cached by tenant until the rules change, since every task needs it.
        self._sandboxed: dict[str, bool] = {}

    def actions(self, rights: RbacTables, tenant: str) -> frozenset[str]:
        """Return the step actions that the tenant's rules or the global rules mention."""
        return self._actions_of(rights, ALL) | self._actions_of(rights, tenant)

    def has_sandbox(self, rights: RbacTables, tenant: str) -> bool:
        """Return whether the tenant's steps are sandboxed. This matches `StepPolicyEvaluator.requires_sandbox`."""
        return "connect" in self._actions_of(rights, ALL) or "connect" in self._actions_of(rights, tenant)

    def needs_sandbox(self, rights: RbacTables, ready: ReadyAttempt) -> bool:
        """Return whether the attempt needs a sandbox under the current rules."""
        if rights is not self._rights or rights.text_changes != self._changes:
            self._rights, self._changes, self._sandboxed = rights, rights.text_changes, {}
        tenant, program, segment = ready.execution.tenant, ready.program, ready.attempt.segment
        if tenant not in self._sandboxed:
            self._sandboxed[tenant] = self.has_sandbox(rights, tenant)
        if not self._sandboxed[tenant]:
            return False
        if segment not in program.runs_python:
            program.runs_python[segment] = has_python(program.plan, program.segments[segment])
        return program.runs_python[segment]

    def _actions_of(self, rights: RbacTables, owner: str) -> frozenset[str]:
        row = rights.texts.get(owner)
        if row is None:
            self._parsed.pop(owner, None)
            return frozenset()
        known = self._parsed.get(owner)
        if known is None or known[0] is not row.text:
            actions = frozenset(action for rule in load_policies(row.text) for action in rule.step_actions)
            known = self._parsed[owner] = row.text, actions
        return known[1]
