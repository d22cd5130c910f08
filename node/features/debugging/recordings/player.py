"""Re-applies the moves (recorded inputs) of one execution to an isolated state. Pure.

The engine's own run rule applies them. Only `read_external` differs: it returns the recorded responses.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import Any, NamedTuple

from msgspec.structs import replace

from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.run.apply import BatchTransition
from node.coordinator.run.interventions.operator_actions import release_blocked_attempt
from node.coordinator.run.lifecycle.activation import accept
from node.coordinator.run.lifecycle.admission import begin
from node.coordinator.run.lifecycle.children import resume_with_child_outcome
from node.coordinator.run.lifecycle.limits import give_slot, reject_at_limit
from node.coordinator.run.recordings import recorded_events as m
from node.coordinator.run.recordings.recorder import Recorder
from node.coordinator.run.sagas.child_cleanup import child_settled
from node.coordinator.run.sagas.restarts import end_before_restart
from node.coordinator.state.commands import Command
from node.coordinator.state.cost.usage import decode_usage
from node.coordinator.state.effects import Effects, ReadyAttempt, no_effects
from node.coordinator.state.executions.active_time import update_stopwatch
from node.coordinator.state.executions.deadletters import DeadLetter
from node.coordinator.state.executions.execution import (
    Attempt,
    Execution,
    LoopBody,
    Scope,
    SegmentPhase,
    Stage,
    decode_execution,
    encode_execution,
)
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, timings_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.recordings import RecordedRules
from node.coordinator.state.executions.scopes import scope_at
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.resources.payloads import PayloadTable
from node.coordinator.state.state import State, StoredDefinition
from node.features import schema
from node.features.debugging.breakpoints import pausing as breakpoints
from node.features.debugging.recordings.source import AnyMove
from node.language.messages import SegmentResult, Spawn, StepError, Task
from node.values.references import ReferenceInvalid, find_references


class MoveNotApplicable(Exception):
    """Raised when a move has nothing to apply to, because this version's run rule has diverged from the recording."""


class MoveBase(NamedTuple):
    """The execution record and definition that supply the values which moves omit."""

    record: Execution
    definition: StoredDefinition


class AcceptedReport(NamedTuple):
    """A task report that the run rule accepted.

    `task` is rebuilt when the report is applied. Only its `state` may differ from the task that was dispatched.
    """

    task: Task
    result: SegmentResult
    node: str | None


class ClosedSegment(NamedTuple):
    """A segment that has completed or failed.

    `outputs` is keyed by step. A step without an output was skipped within the task. For `live` and `by_default`, see
    node/coordinator/run/lifecycle/resolution.py.
    """

    segment: int
    path: tuple[int, ...]
    phase: SegmentPhase
    outputs: dict[int, bytes]
    live: frozenset[int] = frozenset()
    by_default: bool = True


class LoopStarted(NamedTuple):
    """A loop has started or restarted. `kept` lists the rounds retained from an earlier attempt (None: all)."""

    segment: int
    path: tuple[int, ...]
    kept: frozenset[int] | None


class RoundStarted(NamedTuple):
    """A loop round, reminder or handler has started.

    `outputs` holds the results that it resumes from, or those that a handler was given. It is None for a new round.
    """

    body: int
    path: tuple[int, ...]
    item: bytes | None
    outputs: dict[int, bytes] | None


class RoundEnded(NamedTuple):
    """A round has ended, along with the rounds nested in it."""

    body: int
    path: tuple[int, ...]
    succeeded: bool


class DeadLetterRedriven(NamedTuple):
    """A dead letter was redriven. `edited`, if set, replaces its input."""

    segment: int
    path: tuple[int, ...]
    edited: bytes | None


class InputEdited(NamedTuple):
    """A step that was paused at a breakpoint resumed with `value` as its input."""

    step: str
    path: tuple[int, ...]
    value: bytes


ScopeChange = LoopStarted | RoundStarted | RoundEnded | DeadLetterRedriven | InputEdited


class MoveObservations(NamedTuple):
    """Details observed while applying a move, which the execution record may not retain."""

    ran: AcceptedReport | None
    closed: list[ClosedSegment]
    scope_changes: list[ScopeChange]


class PlayerCheckpoint(NamedTuple):
    """A player's state between two moves. `journal` can be shared, because it is only appended to or replaced."""

    record: bytes
    journal: list[JournalEntry]
    entries: int
    dead_letters: list[DeadLetter]
    rules: RecordedRules


class _RecordedPayloads(PayloadTable):
    """Treats the payloads that the execution references as present. Missing ones are recorded through
    `read_external`.
    """

    __slots__ = ("named",)
    named: Collection[bytes]

    def reference_problem(self, tenant: str, *values: bytes | None) -> str:
        return ""

    def add_references(self, tenant: str, known: dict[bytes, None], value: bytes) -> None:
        try:
            known.update({each.hash: None for each in find_references(value) if each.hash in self.named})
        except ReferenceInvalid:
            return

    def load_references(self, known: Iterable[bytes]) -> None:
        """Do nothing: references are not counted during playback."""


class _RecordedLookups(Recorder):
    """Responds to the lookups of one move with their recorded results."""

    __slots__ = ()

    def __init__(self, state: State, fx: Effects, move: AnyMove) -> None:
        super().__init__(state, fx, move.at)
        self.answers = {}
        for each in reversed(move.taken or ()):
            self.answers.setdefault((each.about, each.segment, each.path), []).append(each.answer)

    def record_lookup(
        self, kind: m.LookupKind, result: Any, x: Execution, scope: Scope, attempt: Attempt
    ) -> Any:
        answers = self.answers.get((kind, attempt.segment, scope.path)) if self.answers else None
        return answers.pop() if answers else None

    def record(self, x: Execution, event: m.RecordedEvent) -> None:
        """Do nothing: the move is already recorded."""

    def record_report(self) -> None:
        """Do nothing: the report is already recorded."""


class _MoveObserver:
    """The `RuleObserver` that collects the observations of one move."""

    def __init__(self) -> None:
        self.closed: list[ClosedSegment] = []
        self.scope_changes: list[ScopeChange] = []
        self.reopened: Scope | None = None
        self.spawned: Spawn | None = None

    def segment_opening(self, program: Program, scope: Scope, segment: int) -> None:
        is_first = scope.body == program.call_body or segment == program.roots[scope.body][0]
        if scope.body and is_first and scope is not self.reopened:
            outputs = dict(scope.outputs) if scope.body in program.handlers else None
            self.scope_changes.append(RoundStarted(scope.body, scope.path, scope.item, outputs))

    def segment_closing(self, program: Program, scope: Scope, segment: int, phase: SegmentPhase) -> None:
        outputs = {at: scope.outputs[at] for at in program.segments[segment].steps if at in scope.outputs}
        self.closed.append(ClosedSegment(segment, scope.path, phase, outputs))

    def branches_chosen(self, scope: Scope, segment: int, live: frozenset[int], by_default: bool) -> None:
        if self.closed and self.closed[-1][:2] == (segment, scope.path):
            self.closed[-1] = self.closed[-1]._replace(live=live, by_default=by_default)

    def loop_starting(self, scope: Scope, attempt: Attempt, spawn: Spawn) -> None:
        self.spawned = spawn
        if attempt.resume is None:
            retained = (scope.kept or {}).get(attempt.segment)
            rounds: frozenset[int] | None = frozenset()
            if retained is not None and retained.digest == spawn.digest:
                done = [index for index, result in enumerate(retained.results) if result]
                rounds = frozenset([*done, *(retained.begun or ())]) if retained.outcome is None else None
            self.scope_changes.append(LoopStarted(attempt.segment, scope.path, rounds))

    def scope_reopening(self, scope: Scope) -> None:
        if scope.body:
            self.scope_changes.append(RoundStarted(scope.body, scope.path, scope.item, dict(scope.outputs)))
        self.reopened = scope

    def attempt_input_set(self, scope: Scope, attempt: Attempt) -> None:
        self.scope_changes.append(DeadLetterRedriven(attempt.segment, scope.path, attempt.edited))

    def step_input_edited(self, scope: Scope, step: str, value: bytes) -> None:
        self.scope_changes.append(InputEdited(step, scope.path, value))


class _ReplayTransition(BatchTransition):
    """The transition that re-applies one move."""

    __slots__ = ("is_touched",)
    observer: _MoveObserver

    def __init__(self, state: State, move: AnyMove) -> None:
        super().__init__(state, no_effects(), move.at, 0.0)
        self.recorder = _RecordedLookups(state, self.fx, move)
        self.observer = _MoveObserver()
        self.is_touched = False

    def touch(self, x: Execution, by: Command | m.RecordedEvent | None = None) -> None:
        self.is_touched = True
        if x.stopwatch is not None:
            update_stopwatch(x, self.now)

    def read_external(  # type: ignore[override]
        self,
        about: m.LookupKind,
        ask: Callable[..., Any],
        x: Execution,
        scope: Scope,
        attempt: Attempt,
        *more: Any,
    ) -> Any:
        return self.recorder.record_lookup(about, None, x, scope, attempt)

    def notify_trigger(self, x: Execution, starter: TriggerOrigin) -> None:
        """Do nothing: the starter's table is not part of this isolated state."""

    def restart(self, x: Execution, program: Program) -> None:
        end_before_restart(self, x)

    def body_ended(
        self, x: Execution, program: Program, scope: LoopBody, result: bytes, error: StepError | None
    ) -> None:
        self.observer.scope_changes.append(RoundEnded(scope.body, scope.path, error is None))
        super().body_ended(x, program, scope, result, error)


class RecordingPlayer:
    """Applies moves one at a time. The execution `x` exists after the first move, and changes with each."""

    x: Execution

    def __init__(self) -> None:
        self._rules = RecordedRules(0)
        self._state = schema().state()
        self._payloads = _RecordedPayloads()

    def play(self, move: AnyMove, base: MoveBase) -> MoveObservations:
        """Apply the next move.

        Raises `MoveNotApplicable`. If the run rule has changed since the recording, it may raise any other error.
        """
        moves, implicit_reports = (
            (0, 0) if self._rules.level == 0 else (self.x.moves, self.x.journaled_reports)
        )
        self._payloads.named = base.record.payloads or ()
        if isinstance(move, m.PlainStart):
            self._reset(move.rules, base)
        elif isinstance(move, m.RecordSnapshot):
            image = fill_omitted_values(decode_execution(move.record), base.record)
            if move.entries:
                self.x.journal[move.entries :] = image.journal
                image.journal = self.x.journal
            self._load(image, move.letters, move.rules, base)
        elif isinstance(move, m.RulesChanged):
            self._apply_rules(move.rules)
            self.x.rules = move.rules.checksum
        self._state.now = move.at
        t = _ReplayTransition(self._state, move)
        ran = None
        if isinstance(move, m.PlainStart):
            self._start(t, base)
        elif not isinstance(move, m.RecordSnapshot | m.RulesChanged | m.PriorRecord):
            ran = self._move(t, move, base)
            if not t.is_touched:
                raise MoveNotApplicable
        self.x.moves, self.x.journaled_reports = (
            (moves, implicit_reports + 1)
            if type(move) is ReconstructedReport
            else (moves + bool(implicit_reports) + 1, 0)
        )
        self._state.deadletters.touched.clear()
        return MoveObservations(ran, t.observer.closed, t.observer.scope_changes)

    def checkpoint(self) -> PlayerCheckpoint:
        """Return a checkpoint to pass to `resume`."""
        x = self.x
        dead_letters = self.dead_letters()
        return PlayerCheckpoint(
            encode_execution(replace(x, journal=[])), x.journal, len(x.journal), dead_letters, self._rules
        )

    def resume(self, checkpoint: PlayerCheckpoint, base: MoveBase) -> None:
        """Restore a checkpoint. `base` is that of the last move before the checkpoint."""
        x = decode_execution(checkpoint.record)
        x.journal = checkpoint.journal[: checkpoint.entries]
        self._load(x, checkpoint.dead_letters, checkpoint.rules, base)

    def dead_letters(self) -> list[DeadLetter]:
        """Return the dead letters of the execution's steps."""
        return list(self._state.deadletters.of_execution(self.x.id))

    def _reset(self, rules: RecordedRules, base: MoveBase) -> None:
        self._state = schema().state()
        self._state.payloads = self._payloads
        self._state.definitions[base.record.plan] = replace(base.definition)
        self._apply_rules(rules)

    def _apply_rules(self, rules: RecordedRules) -> None:
        self._rules = rules
        self._state.level, self._state.limits = rules.level, rules.limits()

    def _load(
        self, x: Execution, dead_letters: list[DeadLetter], rules: RecordedRules, base: MoveBase
    ) -> None:
        self._reset(rules, base)
        self.x = x
        if not x.status:
            self._state.add_loaded(x)
        for dead_letter in dead_letters:
            self._state.deadletters.add(dead_letter)

    def _start(self, t: _ReplayTransition, base: MoveBase) -> None:
        record = base.record
        self._state.accepted = record.recording - 1
        x = self.x = accept(
            t,
            record.id,
            self._state.definitions[record.plan],
            workflow_id=record.workflow_id,
            version=record.workflow_version,
            context=record.context,
            priority=record.priority,
            tags=record.tags if record.start_tags is None else record.start_tags,
            tenant=record.tenant,
            timeout_s=record.timeout_s,
            keys=record.keys,
            trace=record.trace,
        )
        x.started_by, x.by_admin, x.label, x.draw = (
            record.started_by,
            record.by_admin,
            record.label,
            record.draw,
        )
        x.skips_failure_handler = record.skips_failure_handler
        begin(t, x, base.definition.program)

    def _move(self, t: _ReplayTransition, move: AnyMove, base: MoveBase) -> AcceptedReport | None:
        x, program = self.x, base.definition.program
        if isinstance(move, m.SegmentDone):
            return self._report(t, _completed(x, move, base), program)
        if isinstance(move, m.CommandApplied):
            if isinstance(move.command, c.Completed):
                return self._report(t, move.command, program)
            move.command.apply(t)
            return None
        if isinstance(move, m.WritesGranted):
            found = [(at, path, scope_at(x, program, at, path)) for at, path in move.steps]
            c.GrantWrites(
                [(x.id, at, path, scope.attempts[at].number) for at, path, scope in found if scope]
            ).apply(t)
            return None
        if isinstance(move, m.ChildSettled):
            if x.saga is None or x.saga.running is None:
                raise MoveNotApplicable
            t.touch(x)
            child_settled(t, x, program, move)
            return None
        assert isinstance(
            move, m.SlotAcquired | m.LimitRejected | m.BreakerReleased | m.BreakpointEnded | m.ChildEnded
        )
        scope = scope_at(x, program, move.segment, move.path)
        if scope is None or move.segment not in scope.attempts:
            raise MoveNotApplicable
        step = x, program, scope, scope.attempts[move.segment]
        if isinstance(move, m.SlotAcquired):
            give_slot(t, *step)
        elif isinstance(move, m.LimitRejected):
            reject_at_limit(t, *step, move.why)
        elif isinstance(move, m.BreakerReleased):
            release_blocked_attempt(t, *step)
        elif isinstance(move, m.BreakpointEnded):
            breakpoints.release_from_breakpoint(t, *step, move)
        else:
            t.touch(x)
            resume_with_child_outcome(t, *step, move)
        return None

    def _report(self, t: _ReplayTransition, command: c.Completed, program: Program) -> AcceptedReport | None:
        scope = scope_at(self.x, program, command.segment, command.path)
        attempt = scope.attempts.get(command.segment) if scope is not None else None
        ran = None
        if scope is not None and attempt is not None and attempt.stage == Stage.ACTIVE:
            task = task_for(
                ReadyAttempt(self.x, scope, attempt, attempt.number, program), None, self._rules.level
            )
            ran = AcceptedReport(task, command.result, command.node)
        command.apply(t)
        if ran and ran.result.spawn and t.observer.spawned and t.observer.spawned is not ran.result.spawn:
            ran = ran._replace(result=replace(ran.result, spawn=t.observer.spawned))
        # the outputs were rejected
        if ran and scope and not ran.result.outputs.items() <= scope.outputs.items():
            ran = ran._replace(result=replace(ran.result, outputs={}, timings={}))
        return ran


class ReconstructedReport(m.SegmentDone, tag=0):
    """A report rebuilt from the journal. Recordings only count these reports, in `JournaledReports`."""


def reconstruct_report(x: Execution, entry: JournalEntry, base: MoveBase) -> ReconstructedReport:
    """Rebuild the report that produced `entry`, the next journal entry of `x`. Raises `MoveNotApplicable`."""
    program = base.definition.program
    if entry.kind != EntryKind.DONE or entry.path:
        raise MoveNotApplicable
    segment = program.segment_of(entry.steps[0][0]) if entry.steps else entry.segment
    timings, outputs = timings_of(entry), base.record.outputs
    steps = tuple(
        [
            at
            for at in program.segments[segment].steps
            if at in outputs and (at in timings or outputs[at] != x.outputs.get(at))
        ]
    )
    usage = None if entry.usage is None else decode_usage(entry.usage)
    held_us = usage.occupied[0].held_us if usage is not None and usage.occupied else 0
    usage = usage and replace(usage, occupied=())
    # such a task never chooses a branch
    live = tuple([edge.number for edge in program.edges_out[segment] if edge.flow])
    return ReconstructedReport(
        entry.at, None, segment, steps, live, None, timings, usage, entry.node, held_us
    )


def _completed(x: Execution, move: m.SegmentDone, base: MoveBase) -> c.Completed:
    """Build the `Completed` command for a move. A rejected result has left no values, but none of them is read."""
    if move.segment not in x.attempts:
        raise MoveNotApplicable
    outputs = {step: base.record.outputs.get(step, m.IN_RECORD) for step in move.steps}
    result = SegmentResult(outputs, move.live, move.state, move.timings, usage=move.usage)
    number = x.attempts[move.segment].number
    return c.Completed(x.id, move.segment, (), number, result, None, move.node, move.held_us)


def fill_omitted_values(x: Execution, record: Execution) -> Execution:
    """Fill in the values that `x` omits from `record`, in place, and return `x`."""
    if x.context == m.IN_RECORD:
        x.context = record.context
    for step, value in x.outputs.items():
        if value == m.IN_RECORD:
            x.outputs[step] = record.outputs.get(step, m.IN_RECORD)
    return x
