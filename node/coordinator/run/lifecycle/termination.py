"""Ends an execution: starts no more steps, stops the running ones, and then sets the terminal status."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.coordinator.run.encoded_values import NIL
from node.coordinator.run.lifecycle.admission import LATE_TIMER
from node.coordinator.run.lifecycle.classification import adjust_key_row_users
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.run.releases.canary_counts import count_ended
from node.coordinator.run.retries.in_doubt_writes import has_used_its_key
from node.coordinator.state.effects import FinishedExecution, TimerKey, TimerSet
from node.coordinator.state.executions.approval_request import ENDED
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.state import (
    Attempt,
    Execution,
    LoopBody,
    Scope,
    SegmentPhase,
    Stage,
    decrement_count,
    parent_scope,
    scopes_of,
)
from node.feature_levels import LEVEL_0_23, RESUMABLE_LOOPS_LEVEL
from node.language.durations import format_duration
from node.language.messages import SegmentResult, StepError

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition


def end(
    t: Transition,
    x: Execution,
    program: Program,
    status: str,
    error: StepError | None,
    *,
    at_once: bool = False,
) -> None:
    """Start no more steps, and set `status` once every active attempt has reported.

    Running writes may finish, so that their results are known. With `at_once` they are interrupted instead.
    """
    x.ending = status
    x.error = error
    t.leave_gate(x)
    for scope in scopes_of(x):
        t.stop(x, program, scope, at_once=at_once)
    t.settle(x, program, x)


def stop(t: Transition, x: Execution, program: Program, scope: Scope, *, at_once: bool = False) -> None:
    """Close the scope's attempts that are not running, and ask those that may be running to end."""
    for segment, attempt in list(scope.attempts.items()):
        if attempt.stage in (Stage.ACTIVE, Stage.QUEUED):
            may_end = program.writes[segment] and not at_once
            (t.fx.ends if may_end else t.fx.cancels).append((x.id, segment, scope.path, attempt.number))
        if attempt.stage == Stage.ACTIVE:
            continue
        child_id = attempt.name if attempt.stage == Stage.CHILD else None
        if child_id is not None and t.wait_for_stopping_child(x, scope, attempt):
            continue
        if attempt.stage == Stage.QUEUED:
            decrement_count(t.state.queued, program.queues[segment])
        if attempt.loop is not None and (x.ending != "cancelled" or _is_continuable_child(t, x)):
            t.save_loop_progress(x, scope, attempt, attempt.loop)
        elif attempt.loop is not None:
            t.drop_loop(x, attempt, attempt.loop)
        elif attempt.dead:
            dead_letter = t.take_dead_letter(x, scope, attempt)
            t.note_doubt(x, program, scope, attempt, dead_letter.error)
            t.state.deadletters.totals.dropped += 1
        else:
            if has_used_its_key(x, attempt):
                t.note_doubt(x, program, scope, attempt, None)
            if attempt.stage == Stage.SIGNAL:
                t.close_approval(x, program, scope, attempt, ENDED)
            t.unpark(x, scope, attempt, fired=False)
        t.save_outcome(x, scope, attempt)
        t.drop_edit(x, attempt)
        number, used = attempt.failures + 1, attempt.take_used()
        stopped = JournalEntry(
            EntryKind.STOPPED,
            t.now,
            segment,
            scope.path,
            number,
            usage=used,
            node=attempt.node,
            waits=attempt.waits,
        )
        t.add_journal_entry(x, program, scope, stopped)
        t.close(x, program, scope, segment, SegmentPhase.FAILED)
        if child_id is not None:
            t.abandon_or_cancel_child(child_id)


def _is_continuable_child(t: Transition, x: Execution) -> bool:
    """A cancelled child retains its progress, because a retry of its parent continues it."""
    return x.parent is not None and t.state.level >= LEVEL_0_23


def withdraw(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Close an active attempt that was never dispatched, because its execution or loop body is ending."""
    if has_used_its_key(x, attempt):
        t.note_doubt(x, program, scope, attempt, None)
    t.leave_active(x, program, attempt)
    t.report_late(
        x,
        program,
        scope,
        attempt,
        SegmentResult({}, (), None, {}, StepError("cancelled", "not started", None)),
    )


def settle(t: Transition, x: Execution, program: Program, scope: Scope) -> None:
    """Finish an ending execution or a failed loop body if its last active attempt has closed."""
    if x.ending:
        if x.active == 0:
            t.finish(x, x.ending)
        return
    enclosing: Scope | None = scope
    while isinstance(enclosing, LoopBody):
        parent = parent_scope(x, program, enclosing)
        if enclosing.failed is not None and (enclosing.body, enclosing.path) in (x.scopes or {}):
            active = any(
                attempt.stage == Stage.ACTIVE
                for inside in t.subtree(x, program, enclosing)
                for attempt in inside.attempts.values()
            )
            if not active:
                result = t.late_result(program, enclosing)
                t.body_ended(
                    x, program, enclosing, result or NIL, enclosing.failed if result is None else None
                )
        if x.ending or x.status:
            return
        enclosing = parent


def finish(t: Transition, x: Execution, status: str) -> None:
    """Set the terminal status, and move the execution from the live state to the history."""
    x.status = status
    x.finished_at = t.now
    x.ending = ""
    x.journal.append(JournalEntry(EntryKind.FINISHED, t.now, error=x.error, text=status))
    if x.deadline:
        t.fx.timers_cleared.append(TimerSet(TimerKey(x.id, -1, (), 0), x.deadline))
    if x.late_at:
        t.fx.timers_cleared.append(TimerSet(TimerKey(x.id, LATE_TIMER, (), 0), x.late_at, True))
        x.late_at = 0.0
    state = t.state
    definition = state.definitions[x.plan]
    may_continue = status == "failed" or (status == "cancelled" and _is_continuable_child(t, x))
    if may_continue and state.level >= RESUMABLE_LOOPS_LEVEL:
        for scope in reversed(list((x.scopes or {}).values())):  # innermost first
            t.save_stopped_iteration(x, definition.program, scope)
    state.held -= x.held
    state.count_live(x.tenant, -1, -x.held)
    definition.references -= 1
    del state.executions[x.id]
    if x.starter is not None:
        state.drop_trigger_run(x)
    if x.release:
        count_ended(t, x)
    if x.key_rows:
        adjust_key_row_users(t, x, -1)
    if x.payloads:
        state.payloads.release(x.payloads, t.now + state.limits.payloads.history_keep_s)
        state.holds.retain_payloads(x, t.now)
    state.deadletters.drop_execution(x.id)
    if not may_continue:
        x.shared = None
        x.kept = x.brought = None
        x.signals = None
        x.signal_ids = None
    x.scopes = None
    t.fx.finished.append(FinishedExecution(x, definition))
    if x.parent is not None:
        t.notify_parent(x, x.parent, definition)
    if x.starter is not None:
        t.notify_trigger(x, x.starter)


def notify_trigger(t: Transition, x: Execution, trigger: TriggerOrigin) -> None:
    """Notify the trigger that its execution has ended."""
    trigger_rows_of(t.state, trigger).ended(t, x, trigger)


def expire(t: Transition, x: Execution, program: Program) -> None:
    """Fail an execution that has reached its deadline."""
    x.deadline = 0.0
    if x.ending:
        return
    duration = format_duration(round(x.timeout_s * 1e9))
    error = StepError("timeout", f"workflow execution timeout: exceeded {duration}", None, retryable=False)
    t.end(x, program, "failed", error, at_once=True)
