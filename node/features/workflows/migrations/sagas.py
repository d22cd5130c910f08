"""Carries the compensations, the decided races and the deadline of an execution over to another version.

The `check_…` functions change nothing, and raise `CannotMigrate`. Compensations are stored by step ID, so they need no
renumbering.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from node.coordinator.run.lifecycle.timeouts import suspend_timeout
from node.coordinator.run.retries.legacy_retries import with_retry_state
from node.coordinator.run.sagas.compensations import needs_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution, Gate
from node.coordinator.state.executions.journal import EntryKind, steps_of
from node.coordinator.state.executions.saga import Compensation, Saga
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.state import State
from node.coordinator.state.timers import TimerKey, TimerSet
from node.features.workflows.migrations.layout import SettledSteps
from node.features.workflows.migrations.reasons import CannotMigrate, MigrationFinding
from node.features.workflows.migrations.version_diff import IndexedPlan, VersionPair

_BEFORE_DEADLINE: Final = (Gate.TURN, Gate.AFTER, Gate.BUDGET)  # The deadline starts after these gates.


def check_no_cleanup(x: Execution) -> None:
    """Refuse an execution that is cleaning up, or is stopping or compensating the losers of a race."""
    saga = x.saga
    if saga is None:
        return
    if saga.outcome:
        raise CannotMigrate("ending")
    attempts = (attempt for scope in scopes_of(x) for attempt in scope.attempts.values())
    if saga.running or any(each.is_due for each in saga.entries()) or any(a.is_cancelled for a in attempts):
        raise CannotMigrate("compensating")


def check_compensations(x: Execution, versions: VersionPair, past: SettledSteps) -> None:
    """Refuse if the new version could not run a registered compensation with the values that are stored."""
    old, new = versions.old, versions.new
    for entry in x.saga.entries() if x.saga is not None else ():
        id = entry.step
        if id not in new.numbers or _loops_around(old, id) != _loops_around(new, id):
            raise CannotMigrate("step_gone", id)
        if id not in new.undo_of:
            if id in old.undo_of:
                raise CannotMigrate("undo_gone", id)
            continue
        before, after = versions.diff.rewired.get(id, ((), ()))
        if before != after and (entry.path or past.active_sources(before) != past.active_sources(after)):
            raise CannotMigrate("undo_values", id, "another input")
        if missing := _iteration_values(new, id) - _iteration_values(old, id):
            raise CannotMigrate("undo_values", id, f"the result of {min(missing)}")


def _loops_around(plan: IndexedPlan, id: str) -> list[str]:
    program, found = plan.program, []
    segment = plan.segment_of[plan.numbers[id]]
    while body := program.scope_of[segment]:
        segment = program.loop_of[body]
        found.append(program.first_steps[segment])
    return found


def _iteration_values(plan: IndexedPlan, id: str) -> set[str]:
    """Return the steps in loops whose results the step's compensation reads."""
    program = plan.program
    needs = needs_of(program, plan.undo_of[id]) if id in plan.undo_of else ()
    scopes = {plan.ids[step]: program.scope_of[plan.segment_of[step]] for step in needs}
    return {step for step, body in scopes.items() if body and body not in program.handler_of}


def gained_compensations(
    state: State, x: Execution, versions: VersionPair, past: SettledSteps
) -> Iterator[str | MigrationFinding]:
    """Yield each step that may have taken effect and gains `undo`, or a finding if it cannot be compensated."""
    old, new = versions.old, versions.new
    gained = [id for id in old.ids if id in new.undo_of and id not in old.undo_of]
    if not gained:
        return
    # A fork has not scheduled the steps that it inherited. Their writes belong to its origin.
    scheduled = {
        id
        for entry in x.journal
        if entry.kind == EntryKind.SCHEDULED
        for _, id in steps_of(entry, old.program.plan)
    }
    retry_state = with_retry_state(state, x, old.program).retry_state
    in_doubt = {write.step for write in retry_state.in_doubt.values()} if retry_state else set()
    for id in gained:
        loops = _loops_around(old, id)
        step = old.numbers[loops[-1] if loops else id]
        has_result = step in past.results and (bool(loops) or not past.has_failed(step))
        if old.ids[step] in scheduled and (has_result or id in in_doubt):
            is_lost = any(old.segment_of[step] in race.losers for race in past.races)
            yield MigrationFinding("not_compensated", id) if loops or is_lost else id


def register_gained(x: Execution, old: IndexedPlan, steps: list[str]) -> None:
    """Register the compensations of these top-level steps. Each runs after those of the steps downstream of it."""
    saga = x.saga = x.saga or Saga()
    entries = list(saga.pending.items())
    for id in steps:
        if id in saga.stopping:  # It is registered if its child turns out to have completed.
            continue
        downstream = {old.ids[step] for step in old.program.downstream_steps(old.numbers[id])}
        entries = [each for each in entries if each[0] != id]  # `undo` replaces a child's compensations.
        outermost = [[entry.step, *_loops_around(old, entry.step)][-1] for _, entry in entries]
        at = next((at for at, step in enumerate(outermost) if step in downstream), len(entries))
        entries.insert(at, (id, Compensation(id, (), 0)))
    for number, (_, entry) in enumerate(entries, 1):
        entry.number = number
    saga.pending, saga.registered = dict(entries), max(saga.registered, len(entries))


def check_deadline(x: Execution, versions: VersionPair, now: float) -> float | None:
    """Return the time that remains until the new deadline, 0 if none runs, or None if the deadline is unchanged."""
    limit_s = versions.new.program.plan.max_execution_time_s or 0.0
    if versions.new.program.language_version == 1 or limit_s == x.timeout_s:
        return None
    if not limit_s or x.gate in _BEFORE_DEADLINE or x.pending_start is not None:
        return 0.0
    left_s = x.deadline - now if x.deadline else x.deadline_left
    used_s = x.timeout_s - left_s if x.timeout_s else now - x.created_at
    if used_s >= limit_s:
        raise CannotMigrate("deadline_passed")
    return limit_s - used_s


def move_deadline(t: Transition, x: Execution, limit_s: float, left_s: float) -> None:
    """Give the execution the new version's deadline. It stays suspended while a step waits for a person."""
    is_suspended = bool(x.deadline_left) or t.state.deadletters.has_any(x.id)
    suspend_timeout(t, x)
    x.timeout_s, x.deadline_left = limit_s, left_s if is_suspended else 0.0
    if left_s and not is_suspended:
        x.deadline = t.now + left_s
        t.fx.timers.append(TimerSet(TimerKey(x.id, -1, (), 0), x.deadline))
