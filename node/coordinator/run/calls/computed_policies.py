"""Applies the policy values that a workflow function has computed for a call."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.state.executions.execution import Attempt, Execution, Scope
from node.coordinator.state.executions.program import Program


def set_computed_policy(x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Give an attempt its step's policy, with its call's values in the fields that the definition lists as computed.

    The attempt must not be counted in a queue. After a migration, the policy of the new version applies.
    """
    attempt.policy, attempt.queue = None, ""
    policy, calls = program.policies[attempt.segment], x.calls.calls if x.calls is not None else ()
    if policy is None or not policy.computed or not scope.path or scope.path[0] >= len(calls):
        return
    if (given := calls[scope.path[0]].policy) is not None:
        values = {name: value for name in policy.computed if (value := getattr(given, name)) is not None}
        attempt.policy = replace(policy, **values)
        attempt.queue = attempt.policy.queue or ""
