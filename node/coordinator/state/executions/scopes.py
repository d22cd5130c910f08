"""Reads the scopes, attempts and values of an execution."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from node.coordinator.state.executions.execution import (
    Attempt,
    BreakpointStop,
    Execution,
    LoopBody,
    SavedLoopProgress,
    Scope,
)
from node.coordinator.state.executions.journal import Steps
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.saga import RESTARTED
from node.language.messages import ControlPlan, ResourceSize


def scopes_of(execution: Execution) -> Iterator[Scope]:
    """Yield the root scope, and then the running loop bodies."""
    yield execution
    if execution.scopes:
        yield from execution.scopes.values()


def scope_at(execution: Execution, program: Program, segment: int, path: tuple[int, ...]) -> Scope | None:
    """Return the scope in which `segment` runs under this loop path, or None if it does not exist."""
    if not 0 <= segment < len(program.segments):
        return None
    body = program.scope_of[segment]
    if body == 0:
        return execution if path == () else None
    return execution.scopes.get((body, path)) if execution.scopes else None


def parent_scope(execution: Execution, program: Program, scope: Scope) -> Scope | None:
    """Return the scope that contains a body's loop, or None if that is gone. Do not call this for the root."""
    body = program.scope_of[program.loop_of[scope.body]]
    if body == 0 or scope.body in program.handlers:  # A handler outlives the iteration that it compensates.
        return execution
    return execution.scopes.get((body, scope.path[:-1])) if execution.scopes else None


def is_doomed(execution: Execution, program: Program, scope: Scope) -> bool:
    """Return whether this scope or an enclosing one has failed and only waits for its last reports."""
    enclosing: Scope | None = scope
    while enclosing is not None:
        if enclosing.failed is not None:
            return True
        if not enclosing.body or enclosing.body in program.handlers:
            return False
        enclosing = parent_scope(execution, program, enclosing)
    return False


def is_stopping(execution: Execution, program: Program, scope: Scope, attempt: Attempt) -> bool:
    """Return whether the attempt's outcome leads to no further step."""
    return bool(execution.ending) or attempt.is_cancelled or is_doomed(execution, program, scope)


def decided_status(execution: Execution) -> str:
    """Return the status that a live execution will end with, or "" if that is still open."""
    outcome = execution.saga.outcome if execution.saga is not None else ""
    return execution.ending or ("" if outcome == RESTARTED else outcome)


def waits_for_writes(execution: Execution, program: Program) -> bool:
    """Return whether the execution lets a write that is no longer needed run to its end, however long that takes.

    Otherwise the write is interrupted after a grace period. That leaves it in doubt, which would block a cleanup.
    """
    if execution.saga is None:
        return execution.ending == "cancelled"
    return bool(program.undo_of or program.restarts or any(execution.saga.entries())) or (
        decided_status(execution) == "cancelled"
    )


def is_attached(child: Execution | None, attempt: Attempt) -> bool:
    """Return whether the child is running and will report its end to this attempt."""
    parent = child.parent if child is not None else None
    return parent is not None and (parent.segment, parent.attempt) == (attempt.segment, attempt.number)


def is_compensated(execution: Execution) -> bool:
    """Return whether the execution has begun to undo its writes, so that it can never continue."""
    return execution.saga is not None and execution.saga.is_compensated


def results_visible_in(
    execution: Execution, program: Program, scope: Scope, steps: Iterable[int]
) -> dict[int, bytes]:
    """Return the results of these steps, from the scope or an enclosing one."""
    found: dict[int, bytes] = {}
    enclosing: Scope | None = scope
    while enclosing is not None:
        for step in steps:
            if step not in found and step in enclosing.outputs:
                found[step] = enclosing.outputs[step]
        enclosing = parent_scope(execution, program, enclosing) if enclosing.body else None
    return found


def step_counts(execution: Execution, plan: ControlPlan) -> tuple[int, int]:
    """Return the total number of steps, and how many are done. A function counts as one step, and so does each call."""
    history = execution.calls
    if history is None:
        return len(plan.step_ids) if plan.code_step is None else 1, len(execution.outputs)
    ended = len(history.calls) - history.running - len(history.to_reopen)
    return len(history.calls) + 1, ended + (execution.status == "completed")


def times_migrated(execution: Execution) -> int:
    """Return the number of migrations. Step and segment numbers are stable while it is unchanged."""
    return 0 if execution.migrated is None else execution.migrated.times


def steps_given(execution: Execution, scope: Scope, segment: int) -> tuple[int, ...]:
    """Return the steps that have a result from a migration or a fork, although their segment is not done.

    The result covers `segment`, and may include steps of other segments.
    """
    given = execution.migrated.given if execution.migrated is not None else ()
    return given + scope.inherited[segment].given if scope.inherited and segment in scope.inherited else given


def steps_left(execution: Execution, program: Program, scope: Scope, segment: int) -> Steps | None:
    """Return the steps of a segment that still run, for a journal entry. Return None if all of them run."""
    given = steps_given(execution, scope, segment)
    if program.step_sets[segment].isdisjoint(given):
        return None
    ids = program.plan.step_ids
    return tuple([(step, ids[step]) for step in program.segments[segment].steps if step not in given])


def size_of(program: Program, attempt: Attempt) -> ResourceSize | None:
    """Return the resources to reserve for an attempt, or None if it uses a worker slot."""
    requested = program.resources[attempt.segment]
    if requested is None:
        return None
    if attempt.memory <= requested.size.memory:
        return requested.size
    return msgspec.structs.replace(requested.size, memory=min(attempt.memory, requested.memory_max))


def has_next_step(execution: Execution) -> bool:
    """Return whether the execution has a queued task, a running task, a timer, a declared wait or a handler."""
    if execution.active > 0 or execution.ending:
        return execution.active > 0
    return execution.parked > 0 or (execution.mailbox is not None and bool(execution.attempts))


def values_of(execution: Execution) -> Iterator[bytes]:
    """Yield every value of an execution that has no open attempts."""
    yield from execution.outputs.values()
    for value in (execution.context, execution.shared):
        if value is not None:
            yield value
    for queue in (execution.signals or {}).values():
        yield from queue
    for approval in execution.closed or ():
        yield from approval.values()
    yield from _saved_values(execution)
    if execution.saga is not None:
        yield from execution.saga.values()
    if execution.pending_start is not None:
        yield from execution.pending_start.batch
    if execution.calls is not None:
        yield from execution.calls.values()
    if execution.mailbox is not None:
        yield from execution.mailbox.values()
    if execution.retry_state is not None:
        yield from (value for _, value in execution.retry_state.results())


def spawn_values(progress: SavedLoopProgress) -> tuple[bytes, ...]:
    """Return the items and the carry of a saved loop's `spawn`."""
    return () if progress.spawn is None else (*progress.spawn.items, progress.spawn.carry or b"")


def _saved_values(scope: Scope) -> Iterator[bytes]:
    for inherited in scope.inherited.values() if scope.inherited else ():
        yield from filter(None, (inherited.resume, inherited.edited))
    for progress in (scope.kept or {}).values():
        yield from filter(None, (*progress.results, *spawn_values(progress)))
        if progress.outcome is not None:
            yield progress.outcome
        for started in (progress.begun or {}).values():
            yield from started.outputs.values()
            yield from _saved_values(started)


def held_bytes(execution: Execution) -> int:
    """Recompute the total size of an execution's values."""
    total = len(execution.context or b"") + len(execution.shared or b"")
    total += sum(len(payload) for queue in (execution.signals or {}).values() for payload in queue)
    total += sum([approval.size for approval in execution.closed or ()])
    total += sum(map(len, execution.saga.values())) if execution.saga is not None else 0
    total += sum(map(len, execution.pending_start.batch)) if execution.pending_start is not None else 0
    total += sum(map(len, execution.calls.values())) if execution.calls is not None else 0
    total += sum(map(len, execution.mailbox.values())) if execution.mailbox is not None else 0
    for scope in scopes_of(execution):
        total += sum(map(len, scope.outputs.values())) + sum(map(len, _saved_values(scope)))
        for attempt in scope.attempts.values():
            total += len(attempt.resume or b"") + len(attempt.edited or b"") + len(attempt.approvers or b"")
            total += sum([len(each.value) for each in attempt.decided or ()])
            total += sum(map(len, attempt.stop.values())) if attempt.stop is not None else 0
            total += attempt.asked.size if attempt.asked is not None else 0
            if attempt.loop is not None:
                total += sum(map(len, attempt.loop.items)) + sum(map(len, attempt.loop.results))
                total += len(attempt.loop.carry or b"")
                total += attempt.loop.begun_bytes
    return total


def partial_body_bytes(scope: LoopBody) -> int:
    """Return the total size of the values in a loop body that has no open attempts."""
    size = sum(map(len, scope.outputs.values()))
    return size + sum(map(len, _saved_values(scope))) if scope.inherited or scope.kept else size


def paused_attempts_of(x: Execution) -> Iterator[tuple[Scope, Attempt, BreakpointStop]]:
    """Yield the attempts of an execution that an `AttemptPause` has paused before a step."""
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            if attempt.stop is not None and attempt.stop.by:
                yield scope, attempt, attempt.stop
