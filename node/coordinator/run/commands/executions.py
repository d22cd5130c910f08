"""Executions: what starts them, what their attempts report, what they are told."""

from __future__ import annotations

from typing import Any, Final

from node.coordinator.run.accounting import account
from node.coordinator.run.breakpoints import BREAKPOINT_TIMER, end_breakpoint
from node.coordinator.run.counting import (
    decided_bytes,
    does_not_count,
    is_spare,
    needs_more,
    why_not_buffered,
)
from node.coordinator.run.decisions import may_come, place_of, waiting_for
from node.coordinator.run.gate import GATE_TIMER, LATE_TIMER
from node.coordinator.run.judged import enrol
from node.coordinator.run.marking import give_row
from node.coordinator.run.moves import LATER, Granted
from node.coordinator.run.request_keys import no_room_for_key, remember_key, repeated
from node.coordinator.run.starters import starters_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command, Own, Told
from node.coordinator.state.effects import Accepted, Answer, Refused
from node.coordinator.state.journal import Entry, Kind, operation_entry
from node.coordinator.state.levels import LEVEL_0_23
from node.coordinator.state.program import Program
from node.coordinator.state.starter import Starter
from node.coordinator.state.state import Attempt, AttemptKey, Execution, Scope, Stage, times_migrated
from node.coordinator.state.usual import STAGE_ACTIVE, STAGE_QUEUED
from node.coordinator.state.workflows import NO_DRAW
from workflow.messages import NewKey, SegmentResult, StepError, Used

MESSAGE_REFUSED: Final = "message_refused"


class Start(Command, frozen=True, tag=1, gc=False):
    """Accept an execution of a definition that is in the state (or comes earlier in the same batch)."""

    id: str
    plan: bytes
    workflow_id: str
    workflow_version: int | None
    context: bytes | None
    priority: int
    tags: dict[str, str]
    tenant: str
    timeout_s: float  # of the whole execution; 0: none
    key: str | None = None  # idempotency key
    digest: bytes = b""  # of what the key stands for
    keys: list[str] | None = None  # of policies; None: there are none, or they are computed of `context`
    trace: str = ""  # see trace_ids; with a `tracestate` from feature level 2 on
    starter: Starter | None = None  # from feature level 4 on, as is `claim`
    claim: bytes = b""  # what the starter's table wants to know of it
    by_admin: bool = False  # see `Execution.by_admin`; from feature level 5 on
    row: NewKey | None = None  # of its marked values; from feature level 8 on
    label: str = ""  # see `Execution`; from feature level 10 on, as is `draw`
    draw: int = NO_DRAW
    refused: str = ""  # why it fails before it begins, and only keeps its inputs; from feature level 11 on
    passes_budgets: bool = False  # it tells of one; from feature level 14 on

    def apply(self, t: Transition) -> Answer:
        state = t.state
        if self.key is not None:  # before all else: the workflow may be another one by now, or gone
            earlier = repeated(state, self)
            if earlier is not None:
                return earlier
        definition = state.definitions.get(self.plan)
        if definition is None:
            return Refused("definition_unknown", "the definition is not stored; send it along")
        known = state.executions.get(self.id)
        if known is not None:
            return Accepted(self.id, known, True)
        missing = state.payloads.unknown(self.tenant, self.context)
        if missing:
            return Refused("payload_unknown", missing)
        full = t.why_full(definition.program, self.tenant, self.workflow_id, self.id, self.context, self.keys)
        refused = no_room_for_key(state, self) if self.key is not None else None
        if refused is not None:
            return refused
        starter = self.starter
        if starter is not None:
            claimed = starters_of(state, starter).claim(t, self, starter, full)
            if isinstance(claimed, Refused):
                return claimed
            starter = claimed
        elif full:
            return Refused("overloaded", full, limit="concurrency.max")
        elif state.budgets and not self.passes_budgets:  # a starter's is held: nobody would send it again
            refused = t.refusal_by_budget(self.tenant, self.workflow_id, self.priority)
            if refused is not None:
                return refused
        if self.key is not None:
            remember_key(state, self)
        x = t.accept(
            self.id,
            definition,
            workflow_id=self.workflow_id,
            version=self.workflow_version,
            context=self.context,
            priority=self.priority,
            tags=self.tags,
            tenant=self.tenant,
            timeout_s=self.timeout_s,
            keys=self.keys,
            trace=self.trace,
            starter=starter,
            is_recorded_later=True,
        )
        if state.level >= 5:
            x.started_by, x.by_admin = (), self.by_admin
            t.note_asker(x)
        if self.row is not None:
            give_row(t, x, self.row)
        if self.refused:
            t.begin_recording(x)
            t.end(
                x,
                definition.program,
                "failed",
                StepError(MESSAGE_REFUSED, self.refused, None, retryable=False),
            )
            return Accepted(x.id, x)
        if self.label:
            enrol(t, x, self.label, self.draw)
        program = definition.program
        is_plain = program.gate is None and program.pace is None and starter is None and self.row is None
        t.begin_recording(x, is_plain=is_plain and not (x.release or state.budgets or state.budgets.held))
        t.begin(x, program, passes_budgets=self.passes_budgets)
        if starter is not None:
            starters_of(state, starter).accepted(t, x, starter)
        return Accepted(x.id, x)

    def told(self) -> Told:
        by = (
            f" for {self.starter.table.removesuffix('s')} {self.starter.name}"
            if self.starter is not None
            else ""
        )
        return Told("startExecution", self.id, self.workflow_id + by)


class _OfAttempt(Own, frozen=True):
    """About one attempt: what they all begin with."""

    id: str
    segment: int
    path: tuple[int, ...]
    attempt: int

    def active(self, t: Transition) -> tuple[Execution, Program, Scope, Attempt] | None:
        """The attempt, while it is the current one and is with the leader or a worker."""
        found = t.find(self.id, self.segment, self.path, self.attempt, self)
        return found if found is not None and found[3].stage == Stage.ACTIVE else None


class Completed(_OfAttempt, frozen=True, tag=2, gc=False):
    """An attempt reported. Valid only while it is the current one."""

    result: SegmentResult
    heartbeat: bytes | None = None  # details of its last one, for the attempt that follows a failure
    node: str | None = None  # that ran it; from feature level 13 on
    held_us: Used = 0  # as `Occupied` has it; from feature level 14 on

    def apply(self, t: Transition) -> Answer:
        result = self.result
        is_done = result.error is None and result.wait is None and result.spawn is None
        is_usual = is_done and not self.path and self.heartbeat is None
        found = t.find(self.id, self.segment, self.path, self.attempt, LATER if is_usual else self)
        if found is None:
            return None
        x, program, scope, attempt = found
        if attempt.stage != STAGE_ACTIVE:
            t.fx.dropped += 1
            return None
        if self.heartbeat is not None:
            attempt.heartbeat = self.heartbeat
        attempt.node = self.node
        if is_usual and x.recording:
            t.reporting = x, self.segment, result, self.node, self.held_us
            has_more = result.state is not None or result.marked is not None or attempt.used is not None
            if (
                has_more
                or not result.timings
                or program.chooses[self.segment]
                or x.rules != t.state.rules().mark
            ):
                t.record_report()
        t.report(x, program, scope, attempt, result, self.held_us)
        if t.reporting is not None:
            t.reporting = None
            x.told += 1
        return None


class Lost(_OfAttempt, frozen=True, tag=3):
    """An attempt ended without a result, and may have run. `at_fault`: it took its runner with it."""

    code: str
    reason: str
    at_fault: bool
    heartbeat: bytes | None = None
    node: str | None = None  # that had it, where that is known; from feature level 13 on
    held_us: Used = 0  # from its hand-out on; from feature level 14 on

    def apply(self, t: Transition) -> Answer:
        found = self.active(t)
        if found is not None:
            error = StepError(self.code, self.reason, None)
            if self.heartbeat is not None:
                found[3].heartbeat = self.heartbeat
            found[3].node = self.node
            account(t, *found, None, self.held_us, is_lost=True)
            t.lose(*found, error, at_fault=self.at_fault)
        return None


class Withdrawn(_OfAttempt, frozen=True, tag=4):
    """An attempt of an ending execution was never handed out."""

    def apply(self, t: Transition) -> Answer:
        found = self.active(t)
        if found is not None:
            t.withdraw(*found)
        return None


class Held(_OfAttempt, frozen=True, tag=33):
    """An attempt of a paused execution was never handed out."""

    def apply(self, t: Transition) -> Answer:
        found = self.active(t)
        if found is not None:
            t.hold_back(*found)
        return None


class TimerFired(_OfAttempt, frozen=True, tag=5):
    """The `due` of an attempt, or of its question, has come; segment -1: the execution's own deadline."""

    def apply(self, t: Transition) -> Answer:
        if self.segment == BREAKPOINT_TIMER:
            end_breakpoint(t, self.id)
            return None
        if self.segment == LATE_TIMER:
            x = t.state.executions.get(self.id)
            if x is not None and x.starter is not None and x.late_at:
                t.touch(x)
                x.late_at = 0.0
                starters_of(t.state, x.starter).late(t, x, x.starter)
            return None
        if self.segment == GATE_TIMER:
            x = t.state.executions.get(self.id)
            if x is not None:
                t.touch(x)
                t.pace_due(x, t.state.definitions[x.plan].program)
            return None
        if self.segment < 0:
            x = t.state.executions.get(self.id)
            if x is not None and x.deadline and x.deadline <= t.now:
                t.touch(x, self)
                t.expire(x, t.state.definitions[x.plan].program)
            return None
        found = t.find(self.id, self.segment, self.path, self.attempt, self)
        if found is None:
            return None
        attempt = found[3]
        waiting = attempt.stage not in (Stage.QUEUED, Stage.ACTIVE)
        if waiting and attempt.due and (attempt.wall or attempt.due <= t.now):
            t.fire(*found)
        elif attempt.asked is not None:
            t.remind(*found)
        return None


class Grant(Own, frozen=True, tag=6):
    """Write attempts above the window may be dispatched now."""

    attempts: list[AttemptKey]

    def apply(self, t: Transition) -> Answer:
        moves: dict[str, Granted] = {}
        for id, segment, path, number in self.attempts:
            found = t.find(id, segment, path, number, LATER)
            if found is None or found[3].stage != STAGE_QUEUED:
                continue
            if id in moves:
                moves[id].steps += ((segment, path),)
            elif found[0].recording:
                moves[id] = Granted(t.now, None, [(segment, path)])
                t.record(found[0], moves[id])
            t.grant(*found)
        return None


class Cancel(Command, frozen=True, tag=7):
    """Start nothing more of this execution; it ends when what runs has reported."""

    id: str
    reason: str

    def apply(self, t: Transition) -> Answer:
        x = t.state.executions.get(self.id)
        if x is None:
            return Refused("not_found", f"execution {self.id} is not running")
        t.touch(x, self)
        if x.ending:
            x.stopped_by_parent = False
            return x
        x.journal.append(Entry(Kind.CANCELLING, t.now, text=self.reason))
        text = f"cancelled: {self.reason}" if self.reason else "cancelled"
        error = StepError("cancelled", text, None, retryable=False)
        t.end(x, t.state.definitions[x.plan].program, "cancelled", error)
        return x

    def told(self) -> Told:
        return Told("cancelExecution", self.id)


class Signal(Command, frozen=True, tag=8):
    """Hand a value to the step that waits for `name`, or keep it until one does.

    From feature level 2 on it says what it was judged for, and counts only while that is so: the attempt that is to get
    it, or segments of which one may yet come to wait for it.
    """

    id: str
    name: str
    payload: bytes
    key: str | None = None  # a repetition under the same key changes nothing
    by: str = ""  # the login of who sent it
    to: tuple[int, tuple[int, ...], int] | None = (
        None  # segment, loop path and number of an attempt that waits
    )
    segments: list[int] | None = None  # None: any name will do
    migrations: int = 0  # `times_migrated` when it was judged; from feature level 10 on

    def apply(self, t: Transition) -> Answer:
        x = t.state.executions.get(self.id)
        if x is None or x.ending:
            return Refused("conflict", f"execution {self.id} takes no more signals")
        limits = t.state.limits
        missing = t.state.payloads.unknown(x.tenant, self.payload)
        if missing:
            return Refused("payload_unknown", missing)
        if self.key is not None and x.signal_ids is not None and self.key in x.signal_ids:
            return x
        if self.migrations != times_migrated(x):
            return Refused("conflict", f"execution {x.id} has migrated meanwhile: send the signal again")
        waiting = sum(map(len, x.signals.values())) if x.signals else 0
        if waiting >= limits.signals_max:
            return Refused(
                "overloaded", f"execution {x.id} has {waiting} unread signals", limit="signals_max"
            )
        if (
            x.held + len(self.payload) > limits.signal_bytes_max
        ):  # else they fit: they are a part of what it holds
            held = sum(len(payload) for queue in (x.signals or {}).values() for payload in queue)
            if held + len(self.payload) > limits.signal_bytes_max:
                text = f"execution {x.id} has {held} bytes of unread signals"
                return Refused("overloaded", text, limit="signal_bytes_max")
        program = t.state.definitions[x.plan].program
        to = None
        if self.to is not None:
            places = waiting_for(x, self.name)
            to = next((each for each in places if place_of(*each) == self.to), None)
        if to is None and not _is_awaited(x, program, self):
            return Refused("conflict", f"what waited for signal {self.name} has gone on meanwhile")
        if to is None and t.state.level >= LEVEL_0_23:
            problem = why_not_buffered(x, program, self.name, self.segments or (), self.by)
            if problem is not None:
                return Refused("conflict", problem)
        refused = (
            _uncountable(x, program, self, to, limits.signal_bytes_max) if program.plan.deciders else None
        )
        if refused is not None:
            return refused
        t.touch(x, self)
        if self.key is not None:
            x.signal_ids = x.signal_ids or {}
            x.signal_ids[self.key] = None
            if len(x.signal_ids) > limits.signals_max:
                del x.signal_ids[next(iter(x.signal_ids))]  # the oldest: repetitions come soon
        about: dict[str, Any] = {"name": self.name, "by": self.by, "_key": self.key}
        entry = operation_entry(t.now, "signal_received", **about) if self.by else None
        x.journal.append(entry or Entry(Kind.SIGNALLED, t.now, text=self.name))
        t.signal(x, program, self.name, self.payload, to)
        return x

    def told(self) -> Told:
        return Told("signalExecution", self.id, self.name)


def _uncountable(
    x: Execution, program: Program, command: Signal, to: tuple[Scope, Attempt] | None, bytes_max: int
) -> Refused | None:
    """Why a decision cannot be counted: the same person has decided since the leader judged it, or too much is kept."""
    taker = to or next(waiting_for(x, command.name), None)
    if taker is None:
        segments = command.segments
        is_late = segments is not None and is_spare(x, program, command.name, segments, command.by)
    else:
        is_late = does_not_count(x, program, taker[1], command.payload)
    if is_late:
        return Refused("conflict", f"who has decided {command.name} is another matter by now")
    size = len(command.payload)
    if taker is None or x.held + size <= bytes_max or not needs_more(program, taker[1], command.payload):
        return None  # the last one always fits: it frees what the others take
    held = decided_bytes(x)
    if held + size <= bytes_max:
        return None
    text = f"execution {x.id} has {held} bytes of decisions that wait for others"
    return Refused("overloaded", text, limit="signal_bytes_max")


def _is_awaited(x: Execution, program: Program, command: Signal) -> bool:
    """Does a signal that is for no attempt alone still find a step, now or later?"""
    if command.to is not None:
        return False
    if command.segments is None or next(waiting_for(x, command.name), None) is not None:
        return True
    return any(may_come(x, program, segment) for segment in command.segments)
