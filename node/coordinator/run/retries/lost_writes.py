"""Remembers the unrepeatable writes of lost workers, and finds the results that they have delivered late."""

from __future__ import annotations

from typing import Final

from node.coordinator.run.retries.retry_tracking import retry_state_of
from node.coordinator.state.executions.execution import Attempt, Execution, Scope, Stage
from node.coordinator.state.executions.program import Program, unrepeatable_from
from node.coordinator.state.executions.retry_state import LostWrite, lost_key, place_key
from node.coordinator.state.executions.scopes import scope_at

WORKER_UNREACHABLE: Final = frozenset({"worker_lost", "coordinator_changed"})
"""The codes of losses that the leader has decided on without a report from the worker."""


def is_unrepeatable(program: Program, attempt: Attempt) -> bool:
    """Return whether the attempt is a write that no other attempt follows automatically if its worker is lost."""
    retry = program.retry_of(attempt.segment, attempt.policy)
    return attempt.failures >= unrepeatable_from(program.segments[attempt.segment], retry)


def may_outlast_grace(x: Execution, program: Program, segment: int) -> bool:
    """Return whether an unrepeatable write may continue after the leader has given it up.

    It may not if giving it up can free a concurrency slot or a business key, or starts its compensation.
    """
    policy = program.policies[segment]
    return not (
        program.has_slots
        or x.ancestors
        or x.business_key
        or (x.starter is not None and x.starter.holds_slot)
        or (policy is not None and policy.undo_if_in_doubt)
    )


def remember_lost_write(x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Record a lost attempt, so that its outcome is recognized if it arrives. Call this before `note_error`."""
    segment = attempt.segment
    retry_state_of(x).lost_writes[lost_key(segment, scope.path, attempt.number)] = LostWrite(
        program.last_steps[segment],
        scope.path,
        x.plan,
        program.segments[segment].steps[-1],
        attempt.node,
        may_outlast_grace(x, program, segment),
        attempt.is_unsure,
    )


def awaited_write(x: Execution, key: str) -> LostWrite | None:
    """Return the lost attempt with this `lost_key`, unless its outcome has arrived."""
    write = x.retry_state.lost_writes.get(key) if x.retry_state is not None else None
    return write if write is not None and not write.arrived_at else None


def late_success(x: Execution, step: str, path: tuple[int, ...]) -> LostWrite | None:
    """Return the lost attempt whose result the step takes instead of running again, if there is one."""
    state, key = x.retry_state, place_key(step, path)
    if state is None or key in state.in_doubt or key not in state.retained_keys:
        return None
    return state.lost_writes.get(state.retained_keys[key].late)


def is_latest_in_doubt(x: Execution, program: Program, segment: int, key: str) -> bool:
    """Return whether the lost attempt is the latest one of a write that is still in doubt."""
    state = x.retry_state
    assert state is not None
    write = state.lost_writes[key]
    doubt = state.in_doubt.get(place_key(write.step, write.path))
    if x.plan != write.plan or doubt is None or doubt.lost != key:
        return False
    scope = scope_at(x, program, segment, write.path)
    attempt = scope.attempts.get(segment) if scope is not None else None
    return attempt is None or attempt.stage == Stage.DEAD
