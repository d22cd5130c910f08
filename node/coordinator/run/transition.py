"""`Transition`, which assembles the rules for running executions and applies them to one batch.

Helpers that many rules need are methods here. The rules themselves are functions in the sub-packages. They take the
transition as their first argument and call each other through it, so that they need not import each other.
"""

from __future__ import annotations

from typing import Any, Final

from node.caller import LoggedCaller
from node.coordinator.run.approvals import approval_quorum, approval_requests, initiators
from node.coordinator.run.interventions import breakpoints, operator_actions
from node.coordinator.run.lifecycle import (
    activation,
    admission,
    children,
    limits,
    loop_summaries,
    loops,
    resolution,
    results,
    termination,
    waits,
)
from node.coordinator.run.recordings import recorder
from node.coordinator.run.recordings.recorded_events import RecordedEvent
from node.coordinator.run.retries import dead_letters, failures, in_doubt_writes, retry_tracking
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.auth.change_requests import ChangeRequest, RequestKey
from node.coordinator.state.commands import Command
from node.coordinator.state.effects import Effects, TimerKey, TimerSet
from node.coordinator.state.executions.active_time import DECLARED_STAGES, count_wait
from node.coordinator.state.executions.breakpoints import BreakpointStop
from node.coordinator.state.executions.program import Program
from node.coordinator.state.flow_control.slots import SlotKey, SlotLocation
from node.coordinator.state.state import (
    PHASE_MASK,
    Attempt,
    Execution,
    LoopState,
    Scope,
    SegmentPhase,
    Stage,
    State,
    decrement_count,
    is_doomed,
    scope_at,
)
from node.feature_levels import ANALYTICS_LEVEL, IN_DOUBT_WRITES_LEVEL, LEVEL_0_23
from node.values.references import REFERENCE_MARKER

_GOLDEN: Final = 0.6180339887498949


class Transition(ApplyContext):
    """The `ApplyContext` of one batch, with its source of randomness and all operations on executions."""

    __slots__ = (
        "_chance",
        "_draws",
        "advancing",
        "answers",
        "beginning",
        "caller",
        "carried",
        "images",
        "keys_to_settle",
        "reporting",
        "slots_of",
        "without_rate",
    )

    def __init__(self, state: State, fx: Effects, now: float, chance: float) -> None:
        self.state, self.fx, self.now = state, fx, now  # inlines the base class's `__init__` to save 0.25 µs
        self._chance = chance
        self._draws = 0
        self.caller: LoggedCaller | None = None
        """The caller of the current command, or None for an internal command."""
        self.advancing: LoopState | None = None
        """The loop whose bodies are being opened."""
        self.slots_of: dict[str, tuple[Execution, Program, list[SlotLocation]]] = {}
        """The executions whose slots need checking, and the locations that may have changed.

        Their programs are included, because an ended execution may have been the last user of its definition.
        """
        self.keys_to_settle: tuple[SlotKey, ...] = ()
        """Further concurrency keys whose waiters may be admitted at the end of the batch."""
        self.without_rate: list[tuple[Execution, Program, Scope, Attempt, str]] = []
        """The steps that fail at the end of the batch because their rate limiter is full, each with the message."""
        self.carried: list[tuple[int, RequestKey, ChangeRequest | None]] = []
        """(command index, key of its change request, the request's previous state). See `ClaimChangeRequest`."""
        self.images: dict[int, recorder.PendingImage] = {}
        """The images to take at the end of the command, by recording."""
        self.reporting: recorder.PendingReport | None = None
        self.answers: dict[tuple[int, int, tuple[int, ...]], list[Any]] | None = None
        """The recorded results of `read_external` during a replay, by (lookup kind, segment, path)."""
        self.beginning: Execution | None = None
        """The child that is being started. If it ends immediately, its parent is still in the middle of an event."""

    def find(
        self, execution_id: str, segment: int, path: tuple[int, ...], number: int, by: Command | RecordedEvent
    ) -> tuple[Execution, Program, Scope, Attempt] | None:
        """Find an attempt and `touch` its execution with `by`. If the attempt is not current, count that and return
        None.
        """
        x = self.state.executions.get(execution_id)
        if x is not None:
            program = self.state.definitions[x.plan].program
            scope = scope_at(x, program, segment, path)
            if scope is not None:
                attempt = scope.attempts.get(segment)
                if attempt is not None and attempt.number == number:
                    self.touch(x, by)
                    return x, program, scope, attempt
        self.fx.dropped += 1
        return None

    def leave_active(self, x: Execution, program: Program, attempt: Attempt) -> None:
        """Stop counting an attempt as active, because neither the leader nor a worker has it any more."""
        x.active -= 1
        if program.writes[attempt.segment]:
            decrement_count(self.state.granted, program.queues[attempt.segment])

    def park(self, x: Execution, scope: Scope, attempt: Attempt, stage: Stage) -> None:
        """Put an attempt into a waiting stage, and set its timer if it has a `due`."""
        attempt.stage = stage
        attempt.since = self.now
        x.parked += 1
        if stage in DECLARED_STAGES:
            count_wait(x, stage, 1, self.now)
        if self.slots_of:
            self.mark_slot_changed(x, scope, attempt.segment)
        if attempt.due:
            key = TimerKey(x.id, attempt.segment, scope.path, attempt.number)
            self.fx.timers.append(TimerSet(key, attempt.due, attempt.wall))

    def unpark(self, x: Execution, scope: Scope, attempt: Attempt, *, fired: bool) -> None:
        """End an attempt's wait. `fired` means that its timer ended it."""
        x.parked -= 1
        if attempt.stage in DECLARED_STAGES:
            count_wait(x, attempt.stage, -1, self.now)
            if attempt.stage == Stage.CHILD:
                children.add_active_time(self, x, scope, attempt)
        if self.state.level >= ANALYTICS_LEVEL:
            attempt.note_wait(self.now)
        if self.slots_of:
            self.mark_slot_changed(x, scope, attempt.segment)
        if attempt.stage == Stage.BREAKER and attempt.name is not None:
            self.state.breakers.unpark(attempt.name, (x.number, attempt.segment, scope.path, x.id))
        if attempt.stop is not None and attempt.stop.by:
            self.leave_breakpoints(x, scope, attempt)
        if attempt.due:
            if not fired:
                key = TimerKey(x.id, attempt.segment, scope.path, attempt.number)
                self.fx.timers_cleared.append(TimerSet(key, attempt.due, attempt.wall))
            attempt.due = 0.0
            attempt.wall = False
        if attempt.approvers is not None:
            self.count_bytes(x, -len(attempt.approvers))
            attempt.approvers = None
        if attempt.decided:
            self.drop_votes(x, attempt)
        attempt.name = None

    def drop_edit(self, x: Execution, attempt: Attempt) -> None:
        """Discard an attempt's edited input and the values supplied at breakpoints."""
        stop = attempt.stop
        if stop is not None and (stop.inputs or stop.results):
            self.count_bytes(x, -sum(map(len, stop.values())))
            attempt.stop = BreakpointStop(stop.step, stop.by)
        if attempt.edited is not None:
            self.count_bytes(x, -len(attempt.edited))
            attempt.edited = None

    def drop_resume(self, x: Execution, attempt: Attempt) -> None:
        """Discard the outcome of an attempt's last wait."""
        if attempt.resume is not None:
            self.count_bytes(x, -len(attempt.resume))
            attempt.resume = None

    def close(self, x: Execution, program: Program, scope: Scope, segment: int, phase: SegmentPhase) -> None:
        """Remove a segment's attempt and set its final phase."""
        if self.slots_of:
            self.mark_slot_changed(x, scope, segment)
        attempt = scope.attempts.pop(segment)
        assert not attempt.dead, "who ends the wait of a dead letter takes it out"
        local = program.local[segment]
        scope.phases[local] = (scope.phases[local] & ~PHASE_MASK) | phase
        scope.unresolved -= 1
        if (scope.body or scope.kept or scope.doubts) and phase == SegmentPhase.DONE:
            if scope.kept:
                self.discard_loop_progress(x, scope, segment)
            if (
                scope.body
                and IN_DOUBT_WRITES_LEVEL <= self.state.level < LEVEL_0_23
                and program.writes[segment]
            ):
                end = in_doubt_writes.key_suffix(x, program, scope, attempt)
                scope.doubts = scope.doubts or {}
                scope.doubts[segment] = end  # in case the whole body reruns; see `save_partial_iteration`
            elif scope.doubts:
                scope.doubts.pop(segment, None)
        if x.retry_state is not None and phase == SegmentPhase.DONE:
            retry_tracking.segment_done(x, program, segment, scope.path)

    def count_bytes(self, x: Execution, size: int) -> None:
        """Add `size`, which may be negative, to the bytes that the execution holds."""
        x.held += size
        self.state.held += size
        self.state.tenants[x.tenant][1] += size

    def retain_payloads(self, x: Execution, value: bytes) -> None:
        """Retain the payloads in a value while the execution is live. Call this for every value that it receives."""
        if REFERENCE_MARKER in value:
            if x.payloads is None:
                x.payloads = {}
            self.state.payloads.add_references(x.tenant, x.payloads, value)

    def draw(self) -> float:
        """Return the batch's next pseudo-random number in [0, 1), stepping from its `chance` by the golden ratio."""
        self._draws += 1
        return (self._chance + self._draws * _GOLDEN) % 1.0

    # recordings/recorder.py
    touch = recorder.touch
    read_external = recorder.read_external
    record_lookup = recorder.record_lookup
    record = recorder.record
    record_report = recorder.record_report
    begin_recording = recorder.begin_recording
    request_image = recorder.request_image
    take_images = recorder.take_images
    record_previous = recorder.record_previous

    # approvals/initiators.py
    record_initiator = initiators.record_initiator

    # lifecycle/activation.py
    accept = activation.accept
    start_timeout = activation.start_timeout
    suspend_timeout = activation.suspend_timeout
    resume_timeout = activation.resume_timeout
    make_live = activation.make_live
    open_roots = activation.open_roots
    open_segment = activation.open_segment
    make_ready = activation.make_ready
    make_ready_again = activation.make_ready_again
    enqueue_attempt = activation.enqueue_attempt
    grant = activation.grant

    # lifecycle/admission.py
    why_full = admission.why_full
    refusal_by_budget = admission.refusal_by_budget
    begin = admission.begin
    begin_fork = admission.begin_fork
    begin_again = admission.begin_again
    queue_again = admission.queue_again
    leave_budget = admission.leave_budget
    admit_with_slot = admission.admit_with_slot
    admit_after_rate = admission.admit_after_rate
    leave_gate = admission.leave_gate
    check_dependencies = admission.check_dependencies

    # lifecycle/limits.py
    watch_slots = limits.watch_slots
    mark_slot_changed = limits.mark_slot_changed
    ancestors_for = limits.ancestors_for
    reserve_rate = limits.reserve_rate
    settle_slots = limits.settle_slots

    # interventions/operator_actions.py
    pause = operator_actions.pause
    return_undispatched = operator_actions.return_undispatched
    park_at_breaker = operator_actions.park_at_breaker
    release_from_breaker = operator_actions.release_from_breaker
    unpause = operator_actions.unpause
    terminate = operator_actions.terminate
    supply_result = operator_actions.supply_result

    # lifecycle/results.py
    report = results.report
    report_late = results.report_late
    store_shared_state = results.store_shared_state
    record_end = results.record_end
    enforce_journal_limit = results.enforce_journal_limit

    # lifecycle/resolution.py
    propagate_resolution = resolution.propagate_resolution
    scope_done = resolution.scope_done
    reopen = resolution.reopen

    # lifecycle/waits.py
    wait = waits.wait
    start_step_timeout = waits.start_step_timeout
    park_with_timeout = waits.park_with_timeout
    refuse_wait = waits.refuse_wait
    fire = waits.fire
    resume = waits.resume
    take_signal = waits.take_signal
    signal = waits.signal

    # approvals/approval_requests.py
    open_approval = approval_requests.open_approval
    close_approval = approval_requests.close_approval
    remind = approval_requests.remind
    reminder_ended = approval_requests.reminder_ended

    # interventions/breakpoints.py
    hit_breakpoint = breakpoints.hit_breakpoint
    leave_breakpoints = breakpoints.leave_breakpoints
    continue_from_breakpoint = breakpoints.continue_from_breakpoint

    # approvals/approval_quorum.py
    count_decision = approval_quorum.count_decision
    count_buffered = approval_quorum.count_buffered
    drop_votes = approval_quorum.drop_votes

    # lifecycle/children.py
    start_child = children.start_child
    notify_parent = children.notify_parent
    abandon_or_cancel_child = children.abandon_or_cancel_child
    wait_for_stopping_child = children.wait_for_stopping_child

    is_doomed = staticmethod(is_doomed)

    # lifecycle/loops.py
    spawn = loops.spawn
    drop_loop = loops.drop_loop
    save_loop_progress = loops.save_loop_progress
    save_outcome = loops.save_outcome
    restore_outcome = loops.restore_outcome
    save_stopped_iteration = loops.save_stopped_iteration
    discard_loop_progress = loops.discard_loop_progress
    late_result = loops.late_result
    body_ended = loops.body_ended
    end_loop = loops.end_loop
    subtree = loops.subtree

    # lifecycle/loop_summaries.py
    add_journal_entry = loop_summaries.add_journal_entry

    # retries/in_doubt_writes.py
    note_doubt = in_doubt_writes.note_doubt
    note_error = in_doubt_writes.note_error

    # retries/failures.py
    fail_attempt = failures.fail_attempt
    lose = failures.lose
    give_more_memory = failures.give_more_memory
    fail_permanently = failures.fail_permanently
    fail_scope = failures.fail_scope

    # retries/dead_letters.py
    note_failure = dead_letters.note_failure
    create_dead_letter = dead_letters.create_dead_letter
    take_dead_letter = dead_letters.take_dead_letter
    redrive_dead_letter = dead_letters.redrive_dead_letter
    resolve_dead_letter = dead_letters.resolve_dead_letter
    expire_dead_letter = dead_letters.expire_dead_letter
    purge_dead_letter = dead_letters.purge_dead_letter

    # lifecycle/termination.py
    end = termination.end
    stop = termination.stop
    withdraw = termination.withdraw
    settle = termination.settle
    finish = termination.finish
    expire = termination.expire
    notify_trigger = termination.notify_trigger
