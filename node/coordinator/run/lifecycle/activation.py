"""Activates executions and steps: accepts or revives an execution, opens segments, and makes attempts ready."""

from __future__ import annotations

from sys import intern

from msgspec.structs import replace

from node.coordinator.run.calls.computed_policies import set_computed_policy
from node.coordinator.run.calls.rewind import begin_function
from node.coordinator.run.lifecycle.attempts import park
from node.coordinator.run.lifecycle.loop_summaries import add_journal_entry
from node.coordinator.run.lifecycle.step_rates import reserve_rate
from node.coordinator.run.lifecycle.timeouts import start_timeout
from node.coordinator.run.recordings.recorded_events import LookupKind
from node.coordinator.run.retries.findings import finding_for, override_result
from node.coordinator.run.retries.in_doubt_writes import in_doubt_write
from node.coordinator.run.retries.saved_progress import restore_outcome
from node.coordinator.run.transition import Transition
from node.coordinator.run.value_protection import ValueProtection
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import (
    PHASE_MASK,
    Attempt,
    Execution,
    ParentAttempt,
    Scope,
    SegmentPhase,
    Stage,
)
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.saga import Saga
from node.coordinator.state.executions.scopes import held_bytes, steps_left, values_of
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.old_levels import level_1, level_19
from node.coordinator.state.state import StoredDefinition, decrement_count
from node.coordinator.state.timers import LATE_TIMER, TimerKey, TimerSet
from node.language.messages import TRY_BITS
from node.values.policy_keys import compute_keys_or_shared


def accept(
    t: Transition,
    id: str,
    definition: StoredDefinition,
    *,
    workflow_id: str,
    version: int | None,
    context: bytes | None,
    priority: int,
    tags: dict[str, str],
    tenant: str,
    timeout_s: float,
    parent: ParentAttempt | None = None,
    depth: int = 0,
    keys: list[str] | None = None,
    trace: str = "",
    starter: TriggerOrigin | None = None,
    is_recorded_later: bool = False,
) -> Execution:
    """Create an execution, which does nothing until `begin` is called.

    `keys` are its policy keys, if they are already computed. With `is_recorded_later`, the caller starts its recording.
    """
    state = t.state
    definition.references += 1
    state.accepted += 1
    size, is_current_level = definition.program.scope_size[0], not level_19.applies(state)
    x = Execution(
        body=0,
        path=(),
        phases=bytearray(size),
        unresolved=size,
        joins={},
        outputs={},
        attempts={},
        item=None,
        id=id,
        number=state.accepted,
        plan=definition.plan.hash,
        workflow_id=intern(workflow_id),  # one string for all executions
        workflow_version=version,
        created_at=t.now,
        context=context,
        priority=priority,
        tags=tags,
        tenant=intern(tenant),
        journal=[JournalEntry(EntryKind.ACCEPTED, t.now, text=parent.id if parent is not None else None)],
        timeout_s=timeout_s,
        parent=parent,
        depth=depth,
        trace=trace,
        starter=starter,
        has_retry_state=is_current_level,
        is_timed=is_current_level,
    )
    if definition.program.has_cleanup:
        x.saga = Saga()
    if definition.program.keys:
        if keys is None:
            keys = compute_keys_or_shared(definition.program.keys, context, tenant, id, level=state.level)
        x.keys = keys
    state.executions.awake[x.id] = x
    state.count_live(tenant, 1, 0, is_child=depth > 0)
    if starter is not None:
        state.add_trigger_run(x)
        if starter.late:
            x.late_at = starter.late
            t.fx.timers.append(TimerSet(TimerKey(x.id, LATE_TIMER, (), 0), x.late_at, True))
    t.watch_slots(x)
    state.changed[x.number] = x
    t.fx.touched.append(x)
    if not is_recorded_later:
        t.recorder.begin_recording(x)
    if context is not None:
        t.count_bytes(x, len(context))
        t.retain_payloads(x, context)
    if starter is None:  # otherwise the timeout starts on admission
        start_timeout(t, x)
    return x


def make_live(t: Transition, x: Execution, definition: StoredDefinition) -> None:
    """Make an execution from a record live, under a new number. It does nothing until `reopen` or `begin`."""
    state = t.state
    state.accepted += 1
    x.number = state.accepted
    x.status = x.ending = ""
    x.finished_at = x.deadline = x.deadline_left = 0.0
    x.error = x.paused = x.scopes = x.payloads = x.stopwatch = None
    x.active = x.parked = 0
    x.is_migrating = x.stopped_by_parent = False
    x.failed = None
    if x.saga is not None:
        x.saga.outcome = x.saga.finally_status = ""
        x.saga.moving_to = 0
    elif definition.program.has_cleanup:
        x.saga = Saga()
    x.attempts = {}
    x.joins = {}
    definition.references += 1
    if x.keys is None and definition.program.keys:
        x.keys = compute_keys_or_shared(definition.program.keys, x.context, x.tenant, x.id, level=state.level)
    state.executions.awake[x.id] = x
    state.count_live(x.tenant, 1, 0, is_child=x.depth > 0)
    state.add_trigger_run(x)
    x.pending_start = None
    state.business_keys.add(x)
    t.touch(x)
    if x.key_rows:
        state.extensions.only(ValueProtection).count_users(t, x, 1)
    size, x.held = held_bytes(x), 0
    t.count_bytes(x, size)
    for value in values_of(x):
        t.retain_payloads(x, value)


def open_segment(t: Transition, x: Execution, program: Program, scope: Scope, segment: int) -> None:
    """Create the first attempt of a segment that has been reached."""
    if t.observer is not None:
        t.observer.segment_opening(program, scope, segment)
    if segment == program.function_segment:
        begin_function(t, x, program)
    local = program.local[segment]
    scope.phases[local] = (scope.phases[local] & ~PHASE_MASK) | SegmentPhase.OPEN
    attempt = Attempt(segment, 1 + ((x.generation + x.loops_again + x.times_stopped) << TRY_BITS))
    if scope.doubts and not level_1.applies(t.state) and not x.has_retry_state:
        attempt.is_unsure = segment in scope.doubts
    if x.retry_state is not None and in_doubt_write(x, program, scope, segment) is not None:
        attempt.is_unsure = True
    scope.attempts[segment] = attempt
    scheduled = JournalEntry(EntryKind.SCHEDULED, t.now, segment, scope.path, 1)
    if x.migrated is not None:
        attempt.number += x.migrated.times << TRY_BITS
        scheduled = replace(scheduled, steps=steps_left(x, program, scope, segment))
    if scope.inherited and segment in scope.inherited:
        open_inherited(t, x, program, scope, attempt)
        if t.observer is not None and attempt.edited is not None:
            t.observer.attempt_input_set(scope, attempt)
        return
    if scope.body:
        add_journal_entry(t, x, program, scope, scheduled)
    else:  # the usual case, without a call
        x.journal.append(scheduled)
    make_ready(t, x, program, scope, attempt)


def make_ready(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Make an attempt ready for dispatch, subject to pauses and limits. For a write, this records that it
    may have run.
    """
    attempt.since = t.now
    if attempt.policy is not None or attempt.segment in program.computed:
        set_computed_policy(x, program, scope, attempt)
    if scope.kept:
        restore_outcome(t, scope, attempt)
    if x.paused is not None or x.is_migrating:
        attempt.stage = Stage.HELD
        t.mark_slot_changed(x, scope, attempt.segment)
        x.parked += 1
        return
    if x.retry_state is not None and (finding := finding_for(x, program, scope, attempt.segment)):
        if program.cannot_resolve(attempt.segment, scope.outputs) is None:
            attempt.due = t.now  # The caller may be opening other steps, so the timer supplies the result.
            park(t, x, scope, attempt, Stage.TIMER)
            return
        override_result(t, x, attempt, finding.step, finding.value or b"")
    if program.slots[attempt.segment] is not None and not t.read_external(
        LookupKind.SLOT, _has_slot, x, scope, attempt
    ):
        park(t, x, scope, attempt, Stage.SLOT)
        return
    if program.rates[attempt.segment] is None or reserve_rate(t, x, program, scope, attempt):
        enqueue_attempt(t, x, program, scope, attempt)


def _has_slot(t: Transition, x: Execution, scope: Scope, attempt: Attempt) -> bool | None:
    return t.state.slots.holds(x, attempt.segment, scope.path) or None


def make_ready_again(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Make an attempt ready under a new number, which fences reports from the previous one."""
    attempt.number += 1
    make_ready(t, x, program, scope, attempt)


def enqueue_attempt(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Queue an attempt that has passed its limits for a worker. A write beyond the write window waits for a grant."""
    if scope.kept and has_saved_items(scope, attempt):
        attempt.due = t.now
        park(t, x, scope, attempt, Stage.TIMER)
        return
    if program.writes[attempt.segment]:
        queue = attempt.queue or program.queues[attempt.segment]
        granted = t.state.granted.get(queue, 0)
        is_full = granted >= t.state.limits.write_window or queue in t.state.queued or None
        if (is_full or t.recorder.answers) and t.recorder.record_lookup(
            LookupKind.WINDOW, is_full, x, scope, attempt
        ):
            attempt.stage = Stage.QUEUED
            x.parked += 1
            t.state.queued[queue] = t.state.queued.get(queue, 0) + 1
            t.fx.ready.append(ReadyAttempt(x, scope, attempt, attempt.number, program))
            return
        t.state.granted[queue] = granted + 1
    attempt.stage = Stage.ACTIVE
    x.active += 1
    t.fx.ready.append(ReadyAttempt(x, scope, attempt, attempt.number, program))


def grant_write(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Allow a write that was beyond the write window to be dispatched."""
    queue = attempt.queue or program.queues[attempt.segment]
    x.parked -= 1
    decrement_count(t.state.queued, queue)
    x.active += 1
    t.state.granted[queue] = t.state.granted.get(queue, 0) + 1
    attempt.stage = Stage.ACTIVE
    t.fx.ready.append(ReadyAttempt(x, scope, attempt, attempt.number, program))


def resume_step(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, value: bytes
) -> None:
    """Make a step ready again, with `value` as the outcome of its wait."""
    attempt.resume = value
    t.count_bytes(x, len(value))
    t.retain_payloads(x, value)
    make_ready(t, x, program, scope, attempt)


def open_inherited(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Open a segment's first attempt with the progress that the origin's attempt had."""
    assert scope.inherited, "it has an entry"
    segment, inherited = attempt.segment, scope.inherited[attempt.segment]
    attempt.failures, attempt.items_before = inherited.failures, inherited.items_before
    attempt.resume, attempt.edited = inherited.resume, inherited.edited  # their size is already counted
    scope.inherited[segment] = replace(
        inherited, failures=0, backoff_s=None, resume=None, edited=None, items_before=0
    )
    if inherited.backoff_s is not None:
        attempt.due = t.now + inherited.backoff_s
        park(t, x, scope, attempt, Stage.BACKOFF)
        return
    steps = steps_left(x, program, scope, segment)
    add_journal_entry(
        t,
        x,
        program,
        scope,
        JournalEntry(EntryKind.SCHEDULED, t.now, segment, scope.path, attempt.failures + 1, steps=steps),
    )
    make_ready(t, x, program, scope, attempt)


def has_saved_items(scope: Scope, attempt: Attempt) -> bool:
    """Return whether this is a loop that continues with saved items, and so needs no task to start."""
    progress = scope.kept.get(attempt.segment) if scope.kept else None
    return progress is not None and progress.spawn is not None and not progress.is_fallback
