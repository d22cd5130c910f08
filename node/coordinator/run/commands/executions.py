"""Commands that signal and cancel executions, and that report on their attempts and timers."""

from __future__ import annotations

from msgspec.structs import astuple, replace

from node.coordinator.run.accounting import record_usage
from node.coordinator.run.approvals.approval_quorum import (
    does_not_count,
    is_surplus_vote,
    needs_more_votes,
    pending_vote_bytes,
    why_not_buffered,
)
from node.coordinator.run.approvals.approval_requests import remind
from node.coordinator.run.approvals.decisions import may_still_wait, waiting_at, waiting_for
from node.coordinator.run.calls.events import message_refusal
from node.coordinator.run.calls.mailbox import DEADLOCK, would_deadlock
from node.coordinator.run.extension_points import TimerOwner
from node.coordinator.run.interventions.operator_actions import return_undispatched
from node.coordinator.run.lifecycle.activation import grant_write
from node.coordinator.run.lifecycle.admission import (
    admit_after_rate,
)
from node.coordinator.run.lifecycle.business_keys import gate_time_reached
from node.coordinator.run.lifecycle.idempotency_keys import first_receiver, remember_signal, reused_signal_key
from node.coordinator.run.lifecycle.resolution import withdraw
from node.coordinator.run.lifecycle.results import apply_result
from node.coordinator.run.lifecycle.termination import end_execution, expire_execution
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.run.lifecycle.waits import accept_signal, fire_timer
from node.coordinator.run.recordings.recorded_events import LATER, WritesGranted
from node.coordinator.run.retries.failures import lose_attempt
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandRefused, CommandResponse
from node.coordinator.state.executions.call_history import EventKind
from node.coordinator.state.executions.execution import Attempt, AttemptKey, Execution, Gate, Scope, Stage
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.coordinator.state.executions.key_index import business_key_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import decided_status, times_migrated
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.timers import GATE_TIMER, LATE_TIMER
from node.language.messages import SegmentResult, StepError, UsageAmount
from node.schema.feature_levels import LEVEL_0_24


class _AttemptCommand(InternalCommand, frozen=True):
    """The base of commands about one attempt, with the fields that identify it."""

    tenant_from = ("id", "execution")
    id: str
    segment: int
    path: tuple[int, ...]
    attempt: int

    def active(self, t: Transition) -> tuple[Execution, Program, Scope, Attempt] | None:
        """Find the attempt, if it is still current and active."""
        found = t.find(self.id, self.segment, self.path, self.attempt, self)
        return found if found is not None and found[3].stage == Stage.ACTIVE else None


class Completed(_AttemptCommand, frozen=True, tag=2, gc=False):
    """Apply the result that an attempt reported. It is ignored unless the attempt is still current."""

    result: SegmentResult
    heartbeat: bytes | None = None  # the last heartbeat's details, for a retry
    node: str | None = None  # the node that ran it
    held_us: UsageAmount = 0  # see `AttemptOccupancy`
    event_at: float | None = None  # the time of a call's result for an `EarlyTurn`; from feature level 21 on

    def apply(self, t: Transition) -> CommandResponse:
        result = self.result
        is_done = result.error is None and result.wait is None and result.spawn is None
        is_usual = is_done and not self.path and self.heartbeat is None
        found = t.find(self.id, self.segment, self.path, self.attempt, LATER)
        if found is None:
            return None
        x, program, scope, attempt = found
        if not is_usual:
            _record_outcome(t, x, attempt, self)
        if attempt.stage != Stage.ACTIVE:
            t.fx.dropped += 1
            return None
        if self.heartbeat is not None:
            attempt.heartbeat = self.heartbeat
        attempt.node = self.node
        if is_usual and x.recording:
            t.recorder.reporting = x, self.segment, result, self.node, self.held_us
            has_more = result.state is not None or result.marked is not None or attempt.used is not None
            if (
                has_more
                or not result.timings
                or program.chooses[self.segment]
                or x.rules != t.state.rules().mark
            ):
                t.recorder.record_report()
        events = [] if self.event_at is None or x.calls is None else x.calls.events
        count = len(events)
        apply_result(t, x, program, scope, attempt, result, self.held_us)
        if self.event_at is not None and len(events) > count:
            events[count] = replace(events[count], at=self.event_at)
        if t.recorder.reporting is not None:
            t.recorder.reporting = None
            x.journaled_reports += 1
        return None


class EarlyTurn(_AttemptCommand, frozen=True, tag=695, gc=False):
    """Apply a turn that ran before the result of `call` was committed.

    It is ignored unless that result is the function's next event. A recording stores it as `Completed`.
    """

    feature_level = LEVEL_0_24
    result: SegmentResult
    node: str
    held_us: UsageAmount
    call: int
    event_at: float

    def apply(self, t: Transition) -> CommandResponse:
        x = t.state.executions.get(self.id)
        history = None if x is None else x.calls
        if history is None or history.session is None or len(history.events) <= history.received:
            return None
        event = history.events[history.received]
        if (event.kind, event.call, event.at) != (EventKind.RESULT, self.call, self.event_at):
            return None
        report = Completed(
            self.id, self.segment, (), self.attempt, self.result, None, self.node, self.held_us
        )
        return report.apply(t)


class Lost(_AttemptCommand, frozen=True, tag=3):
    """Report an attempt that ended without a result and may have run. `at_fault` means that it crashed its runner."""

    code: str
    reason: str
    at_fault: bool
    heartbeat: bytes | None = None
    node: str | None = None  # the node that had it, if known
    held_us: UsageAmount = 0  # time since dispatch

    def apply(self, t: Transition) -> CommandResponse:
        found = t.find(self.id, self.segment, self.path, self.attempt, LATER)
        if found is None:
            return None
        _record_outcome(t, found[0], found[3], self)
        if found[3].stage == Stage.ACTIVE:
            error = StepError(self.code, self.reason, None)
            if self.heartbeat is not None:
                found[3].heartbeat = self.heartbeat
            found[3].node = self.node
            record_usage(t, *found, None, self.held_us, is_lost=True)
            lose_attempt(t, *found, error, at_fault=self.at_fault)
        return None


def _record_outcome(t: Transition, x: Execution, attempt: Attempt, outcome: Completed | Lost) -> None:
    """Add an outcome to the execution's recording, with the details that `SaveHeartbeat` has left out of it."""
    if x.recording:
        if outcome.heartbeat is None and attempt.heartbeat_at is not None:
            outcome = replace(outcome, heartbeat=attempt.heartbeat)
        t.recorder.record_cause(x, outcome)


class SaveHeartbeat(_AttemptCommand, frozen=True, tag=690):
    """Store the latest heartbeat of a running attempt, so that it survives the loss of the leader.

    It is not recorded, so that the recording of a step does not grow with its duration.
    """

    feature_level = LEVEL_0_24
    details: bytes
    at: float

    def apply(self, t: Transition) -> CommandResponse:
        x = t.state.executions.get(self.id)
        stopwatch = None if x is None else x.stopwatch
        found = t.find(self.id, self.segment, self.path, self.attempt, LATER)
        if found is not None:
            found[0].stopwatch = stopwatch  # Only recorded events advance it, as in a replay.
            if found[3].stage == Stage.ACTIVE:
                found[3].heartbeat, found[3].heartbeat_at = self.details, self.at
        return None


class Withdrawn(_AttemptCommand, frozen=True, tag=4):
    """Report that an attempt of an ending execution was never dispatched."""

    def apply(self, t: Transition) -> CommandResponse:
        found = self.active(t)
        if found is not None:
            withdraw(t, *found)
        return None


class AttemptWithheld(_AttemptCommand, frozen=True, tag=33):
    """Report that an attempt of a paused execution was never dispatched."""

    def apply(self, t: Transition) -> CommandResponse:
        found = self.active(t)
        if found is not None:
            return_undispatched(t, *found)
        return None


class TimerFired(_AttemptCommand, frozen=True, tag=5):
    """Fire the timer of an attempt or of its approval request.

    Segment -1 is the execution's deadline, and other negative segments are in state/timers.py or have a `TimerOwner`.
    """

    def apply(self, t: Transition) -> CommandResponse:
        for owner in t.state.extensions[TimerOwner]:
            if self.segment == owner.segment:
                owner.fire(t, self.id)
                return None
        if self.segment == LATE_TIMER:
            x = t.state.executions.get(self.id)
            if x is not None and x.starter is not None and x.late_at:
                t.touch(x)
                x.late_at = 0.0
                trigger_rows_of(t.state, x.starter).late(t, x, x.starter)
            return None
        if self.segment == GATE_TIMER:
            x = t.state.executions.get(self.id)
            if x is not None:
                t.touch(x)
                continue_at = admit_after_rate if x.gate == Gate.RATE else gate_time_reached
                continue_at(t, x, t.state.definitions[x.plan].program)
            return None
        if self.segment < 0:
            x = t.state.executions.get(self.id)
            if x is not None and x.deadline and x.deadline <= t.now:
                t.touch(x, self)
                expire_execution(t, x, t.state.definitions[x.plan].program)
            return None
        found = t.find(self.id, self.segment, self.path, self.attempt, self)
        if found is None:
            return None
        attempt = found[3]
        waiting = attempt.stage not in (Stage.QUEUED, Stage.ACTIVE)
        if waiting and attempt.due and (attempt.wall or attempt.due <= t.now):
            fire_timer(t, *found)
        elif attempt.asked is not None:
            remind(t, *found)
        return None


class GrantWrites(InternalCommand, frozen=True, tag=6):
    """Allow write attempts beyond the write window to be dispatched."""

    tenant_from = ("attempts", "execution")
    attempts: list[AttemptKey]

    def apply(self, t: Transition) -> CommandResponse:
        events: dict[str, WritesGranted] = {}
        for id, segment, path, number in self.attempts:
            found = t.find(id, segment, path, number, LATER)
            if found is None or found[3].stage != Stage.QUEUED:
                continue
            if id in events:
                events[id].steps += ((segment, path),)
            elif found[0].recording:
                events[id] = WritesGranted(t.now, None, [(segment, path)])
                t.recorder.record(found[0], events[id])
            grant_write(t, *found)
        return None


class Cancel(Command, frozen=True, tag=7):
    """Cancel an execution. It starts no more steps, and ends when the running ones have reported."""

    tenant_from = ("id", "execution")
    id: str
    reason: str

    def apply(self, t: Transition) -> CommandResponse:
        x = t.state.executions.get(self.id)
        if x is None:
            return CommandRefused("not_found", f"execution {self.id} is not running")
        t.touch(x, self)
        if decided_status(x):
            x.stopped_by_parent = False
            return x
        x.journal.append(JournalEntry(EntryKind.CANCELLING, t.now, text=self.reason))
        text = f"cancelled: {self.reason}" if self.reason else "cancelled"
        error = StepError("cancelled", text, None, retryable=False)
        end_execution(t, x, t.state.definitions[x.plan].program, "cancelled", error)
        return x

    def audit_description(self) -> AuditDescription:
        return AuditDescription("cancelExecution", self.id)


class Signal(Command, frozen=True, tag=8):
    """Deliver a value to the step that waits for `name`, or buffer it until one does.

    Except at feature level 1, the command names the target that the leader validated it for: the attempt `to`, or
    `segments` that may still wait for it. It is rejected if that target is no longer valid.
    """

    tenant_from = ("id", "execution")
    id: str
    name: str
    payload: bytes
    key: str | None = None  # idempotency key
    by: str = ""  # the sender's login
    to: tuple[int, tuple[int, ...], int] | None = (
        None  # segment, loop path and number of an attempt that waits
    )
    segments: list[int] | None = None  # None: any name will do
    migrations: int = 0  # `times_migrated` when it was validated
    digest: str = ""  # of the request, to detect a reused key; from feature level 21 on

    def apply(self, t: Transition) -> CommandResponse:
        if (refused := self.refusal(t)) is not None:
            return refused
        x = t.state.executions[self.id]
        if self.key not in (x.signal_ids or ()):
            program = t.state.definitions[x.plan].program
            to = self._target(x, program)
            t.touch(x, self)
            accept_signal(
                t, x, program, self.name, self.payload, key=self.key, digest=self.digest, by=self.by, to=to
            )
        return x

    def _target(self, x: Execution, program: Program) -> tuple[Scope, Attempt] | None:
        if self.to is None:
            return None
        segment, path, number = self.to
        found = waiting_at(x, program, self.name, segment, path)
        return found if found is not None and found[1].number == number else None

    def refusal(self, t: Transition) -> CommandRefused | None:
        """Return why the execution does not accept the signal, or None if it does or has already done so."""
        x = t.state.executions.get(self.id)
        if x is None or x.ending:
            return CommandRefused("conflict", f"execution {self.id} accepts no more signals")
        limits = t.state.limits
        missing = t.state.payloads.reference_problem(x.tenant, self.payload)
        if missing:
            return CommandRefused("payload_unknown", missing)
        if self.key is not None and x.signal_ids is not None and self.key in x.signal_ids:
            return reused_signal_key(x.signal_ids[self.key], self.digest)
        if x.mailbox is not None and (update := x.mailbox.updates.get(self.key or "")) is not None:
            return reused_signal_key(update.digest, self.digest)
        if self.migrations != times_migrated(x):
            return CommandRefused(
                "conflict", f"execution {x.id} was migrated in the meantime; send the signal again"
            )
        waiting = sum(map(len, x.signals.values())) if x.signals else 0
        if waiting >= limits.signals_max:
            return CommandRefused(
                "overloaded", f"execution {x.id} has {waiting} unread signals", limit="signals_max"
            )
        # buffered signals are part of `held`, so otherwise they fit
        if x.held + len(self.payload) > limits.signal_bytes_max:
            stored_bytes = sum(len(payload) for queue in (x.signals or {}).values() for payload in queue)
            if stored_bytes + len(self.payload) > limits.signal_bytes_max:
                text = f"execution {x.id} has {stored_bytes} bytes of unread signals"
                return CommandRefused("overloaded", text, limit="signal_bytes_max")
        program = t.state.definitions[x.plan].program
        if self.name in program.plan.message_handlers and (full := message_refusal(t.state, x, self.payload)):
            return CommandRefused("overloaded", full, limit="journal_max")
        if would_deadlock(t.state, x, self.name, self.key or "", self.by):
            text = (
                f"update {self.name} was not sent, because a handler of execution {x.id} is waiting for the sender, "
                "and handlers run one at a time; send a signal instead, or declare one of them with concurrent=True"
            )
            return CommandRefused(DEADLOCK, text)
        to = self._target(x, program)
        if to is None and not _is_awaited(x, program, self):
            return CommandRefused(
                "conflict", f"the step that waited for signal {self.name} has already continued"
            )
        if to is None and not level_19.applies(t.state):
            problem = why_not_buffered(x, program, self.name, self.segments or (), self.by)
            if problem is not None:
                return CommandRefused("conflict", problem)
        return _vote_refusal(x, program, self, to, limits.signal_bytes_max) if program.plan.deciders else None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("signalExecution", self.id, self.name)


class SignalByKey(Signal, frozen=True, tag=510):
    """Deliver a signal that was sent to a business key. Its idempotency key applies to all executions of that key."""

    def apply(self, t: Transition) -> CommandResponse:
        x = t.state.executions.get(self.id)
        if x is not None and first_receiver(t.state, business_key_of(x), self.key)[0]:
            return CommandRefused("conflict", f"signal {self.name} has already been received")
        response = Signal(*astuple(self)).apply(t)  # A recording stores it as a plain signal.
        if isinstance(response, Execution):
            remember_signal(t.state, business_key_of(response), self.key, self.digest, response.id)
        return response

    def audit_description(self) -> AuditDescription:
        return AuditDescription("signalExecution", self.id, self.name)


class PostUpdate(SignalByKey, frozen=True, tag=740):
    """Queue an update for its handler. It is a signal whose name belongs to an update, and which has a `key`."""

    feature_level = LEVEL_0_24

    def apply(self, t: Transition) -> CommandResponse:
        x = t.state.executions.get(self.id)
        return SignalByKey.apply(self, t) if x and x.business_key else Signal(*astuple(self)).apply(t)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("updateExecution", self.id, self.name)


def _vote_refusal(
    x: Execution, program: Program, command: Signal, to: tuple[Scope, Attempt] | None, bytes_max: int
) -> CommandRefused | None:
    """Return a refusal if the same person has voted since the leader's check, or the stored votes are too large."""
    receiver = to or next(waiting_for(x, command.name), None)
    if receiver is None:
        segments = command.segments
        is_late = segments is not None and is_surplus_vote(x, program, command.name, segments, command.by)
    else:
        is_late = does_not_count(x, program, receiver[1], command.payload)
    if is_late:
        return CommandRefused(
            "conflict",
            f"the decisions on {command.name} have changed in the meantime, so this one no longer counts",
        )
    size = len(command.payload)
    if (
        receiver is None
        or x.held + size <= bytes_max
        or not needs_more_votes(program, receiver[1], command.payload)
    ):
        return None  # the final vote always fits, because it frees the others
    stored_bytes = pending_vote_bytes(x)
    if stored_bytes + size <= bytes_max:
        return None
    text = f"execution {x.id} has {stored_bytes} bytes of decisions that are waiting for other approvers"
    return CommandRefused("overloaded", text, limit="signal_bytes_max")


def _is_awaited(x: Execution, program: Program, command: Signal) -> bool:
    """Return whether a signal without a target attempt can still reach a step, now or later."""
    if command.to is not None:
        return False
    if command.segments is None or next(waiting_for(x, command.name), None) is not None:
        return True
    return any(may_still_wait(x, program, segment) for segment in command.segments)
