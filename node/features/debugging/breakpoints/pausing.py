"""Pauses steps at breakpoints, and continues them.

A runner reports that breakpoint conditions are true before a step, and this module decides whether one of those
breakpoints has capacity. The task later runs again from its start. No attempt is paused again at that step or an
earlier one.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from node.coordinator.run.lifecycle.activation import enqueue_attempt, make_ready
from node.coordinator.run.lifecycle.attempts import drop_edit, park, unpark
from node.coordinator.run.lifecycle.loop_summaries import add_journal_entry
from node.coordinator.run.lifecycle.step_rates import cancel_rate_reservation
from node.coordinator.run.lifecycle.timeouts import suspend_timeout
from node.coordinator.run.recordings.recorded_events import BreakpointEnded, LookupKind
from node.coordinator.run.retries.retry_tracking import input_replaced
from node.coordinator.run.retries.saved_progress import restart_with_edit
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Attempt, BreakpointStop, Execution, Scope, Stage
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, operation_entry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scope_at, times_migrated
from node.coordinator.state.timers import TimerKey, TimerSet
from node.features.debugging.breakpoints.table import BREAKPOINTS, BreakpointKey
from node.language.messages import BREAKPOINT, TRY_BITS, Wait, try_number_of

BREAKPOINT_TIMER: Final = -5
"""The pseudo-segment of a breakpoint's expiry timer. The timer's `id` is the breakpoint's id, "/" and the tenant."""
CONTINUED: Final = "step_continued"


def timer_of(key: BreakpointKey, expires_at: float) -> TimerSet:
    """Return the timer at which a breakpoint expires."""
    return TimerSet(TimerKey(f"{key[1]}/{key[0]}", BREAKPOINT_TIMER, (), 0), expires_at)


def pausable_steps(program: Program, attempt: Attempt) -> tuple[int, ...]:
    """Return the steps before which the attempt can still be paused. A step that resumes from a wait has started."""
    steps = program.segments[attempt.segment].steps
    first = int(attempt.resume is not None and attempt.segment not in program.races)
    first = first or int(
        attempt.segment == program.function_segment
    )  # Only the calls of a function can pause.
    if attempt.stop is not None:
        ids = [program.plan.step_ids[step] for step in steps]
        if attempt.stop.step in ids:
            first = max(first, ids.index(attempt.stop.step) + 1)
    return steps[first:]


def hit_breakpoint(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, wait: Wait
) -> None:
    """Handle a runner that stopped before a step: pause the attempt there, or let it continue past the step."""
    x.times_stopped += 1  # fences a second report, but keeps the try number that the step sees
    fence = x.generation + x.loops_again + x.times_stopped + times_migrated(x)
    attempt.number = (fence << TRY_BITS) + try_number_of(attempt.number)
    step = program.plan.step_ids[wait.step]
    found = t.read_external(
        LookupKind.BREAKPOINT, _available_breakpoints, x, scope, attempt, step, wait.name or ""
    )
    attempt.stop = replace(attempt.stop or BreakpointStop(step), step=step)
    if found is not None:
        park_at_breakpoint(t, x, program, scope, attempt, step, tuple(found[0]), found[1])
    elif x.paused is not None or x.is_migrating:
        make_ready(t, x, program, scope, attempt)
    else:  # it keeps its concurrency slot and its rate reservation
        attempt.since = t.now
        enqueue_attempt(t, x, program, scope, attempt)


def _available_breakpoints(
    t: Transition, x: Execution, scope: Scope, attempt: Attempt, step: str, named: str
) -> tuple[list[str], float] | None:
    rows, ids = BREAKPOINTS.of(t.state), named.split(" ")
    found = {
        id: row.expires_at
        for id, row in rows.of_workflow(x.tenant, x.workflow_id)
        if id in ids and row.step == step and rows.can_pause((x.tenant, id), x.id, t.now)
    }
    if not found:
        return None
    cancel_rate_reservation(t, x, scope, attempt)
    return list(found), max(found.values())


def park_at_breakpoint(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    step: str,
    by: tuple[str, ...],
    until: float,
) -> None:
    """Pause the attempt before `step` while any of the breakpoints `by` exists. `until` is their current expiry."""
    attempt.stop = replace(attempt.stop or BreakpointStop(step), step=step, by=by)
    BREAKPOINTS.of(t.state).add_paused(x.tenant, by, x.id, (attempt.segment, scope.path))
    park(t, x, scope, attempt, Stage.BREAKPOINT)
    suspend_timeout(t, x)
    text, steps = f"{BREAKPOINT} {by[0]}", ((program.plan.step_ids.index(step), step),)
    waits = JournalEntry(
        EntryKind.WAITING, t.now, attempt.segment, scope.path, text=text, number=until, steps=steps
    )
    add_journal_entry(t, x, program, scope, waits)


def continue_from_breakpoint(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    details: dict[str, Any],
    *,
    input: bytes | None = None,
    result: bytes | None = None,
) -> None:
    """Continue a step that is paused at a breakpoint.

    With `input`, the step runs with that value and a new idempotency key, like an edited dead letter. With `result`,
    the step is skipped. The caller has validated both. `details` go into the history.
    """
    assert attempt.stop is not None, "it is held"
    id = attempt.stop.by[0]
    unpark(t, x, scope, attempt, fired=False)
    step = attempt.stop.step
    if input is not None:
        attempt.generation += 1
        attempt.is_unsure = False
        attempt.heartbeat = None
        input_replaced(x, program, attempt.segment, scope.path)
        if attempt.segment in (scope.kept or ()) and step == program.first_steps[attempt.segment]:
            restart_with_edit(t, x, program, scope, attempt.segment)
        if isinstance(program.editable_input_source(attempt.segment), int):
            drop_edit(t, x, attempt)
            attempt.edited = input
        else:
            attempt.stop = replace(attempt.stop, inputs=attempt.stop.inputs | {step: input})
    if result is not None:
        attempt.stop = replace(attempt.stop, results=attempt.stop.results | {step: result})
    for value in filter(None, (input, result)):
        t.count_bytes(x, len(value))
        t.retain_payloads(x, value)
    given = {"edited": input is not None or None, "skipped": result is not None or None}
    entry = operation_entry(t.now, CONTINUED, path=scope.path, step=step, breakpoint=id, **given, **details)
    add_journal_entry(t, x, program, scope, entry)
    make_ready(t, x, program, scope, attempt)
    if t.observer is not None and input is not None:
        t.observer.step_input_edited(scope, step, input)


def end_breakpoint(t: Transition, timer: str) -> None:
    """Handle a breakpoint's timer. If it has expired, continue the steps that no other breakpoint pauses.

    The row is deleted when the timer fires again, because no command may write to both a tenant and its executions.
    """
    id, _, tenant = timer.partition("/")
    rows, key = BREAKPOINTS.of(t.state), (tenant, id)
    row = rows.get(key)
    if row is None or row.expires_at > t.now:
        return
    paused = rows.paused_attempts.get(key)
    if paused is None:
        del rows[key]
        return
    t.fx.timers.append(timer_of(key, row.expires_at))
    ended = "expired" if row.removed_by is None else "removed"
    for x in sorted([t.state.executions[each] for each in paused], key=lambda x: x.number):
        program = t.state.definitions[x.plan].program
        for segment, path in sorted(paused[x.id]):
            scope = scope_at(x, program, segment, path)
            assert scope is not None, "the index has what is held"
            event = BreakpointEnded(t.now, None, segment, path, id, ended, row.removed_by or "")
            release_from_breakpoint(t, x, program, scope, scope.attempts[segment], event)


def release_from_breakpoint(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, event: BreakpointEnded
) -> None:
    """Remove an ended breakpoint from a paused attempt, and continue the attempt if it was the last one."""
    assert attempt.stop is not None, "it is held"
    t.touch(x, event)
    others = tuple([id for id in attempt.stop.by if id != event.breakpoint])
    if not others:
        continue_from_breakpoint(t, x, program, scope, attempt, {"ended": event.ended, "by": event.by})
        return
    location = attempt.segment, scope.path
    BREAKPOINTS.of(t.state).remove_paused(x.tenant, attempt.stop.by, x.id, location)
    BREAKPOINTS.of(t.state).add_paused(x.tenant, others, x.id, location)
    attempt.stop = replace(attempt.stop, by=others)
