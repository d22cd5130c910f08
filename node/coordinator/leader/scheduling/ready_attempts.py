"""Identifies a ready attempt, and checks whether it should still run."""

from __future__ import annotations

from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import AttemptKey, Stage
from node.coordinator.state.executions.scopes import is_doomed


def key_of(ready: ReadyAttempt) -> AttemptKey:
    """Return the key that identifies the attempt across the cluster."""
    return (ready.execution.id, ready.attempt.segment, ready.scope.path, ready.number)


def is_current(ready: ReadyAttempt) -> bool:
    """Return whether the state still expects this attempt to be dispatched or granted."""
    attempt = ready.attempt
    return (
        attempt.number == ready.number
        and attempt.stage <= Stage.ACTIVE
        and ready.scope.attempts.get(attempt.segment) is attempt
        and ready.scope.failed is None
        and not attempt.is_cancelled
        and not ready.execution.ending
        and not ready.execution.status
    )


def should_run(ready: ReadyAttempt) -> bool:
    """Return whether the attempt is still current and no enclosing loop has failed."""
    if not is_current(ready):
        return False
    is_nested = len(ready.scope.path) > 1
    return not (is_nested and is_doomed(ready.execution, ready.program, ready.scope))
