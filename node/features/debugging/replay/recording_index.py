"""Indexes a recording for replay: the outcome of each step, by round and attempt. Pure."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final, Literal

from msgspec.structs import replace

from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.run.encoded_values import STARTED
from node.coordinator.run.lifecycle.attempts import duration_s
from node.coordinator.run.recordings import recorded_events as m
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import Execution, Stage
from node.coordinator.state.executions.scopes import scope_at, scopes_of
from node.features.debugging.breakpoints.state import Continue
from node.features.debugging.recordings.player import DeadLetterRedriven, InputEdited
from node.features.debugging.recordings.timeline import Timeline, TimelineTurn
from node.features.debugging.replay.decryption import RecordingDecryptor
from node.features.debugging.replay.definitions import DefinitionPairing, anchor_of
from node.language.messages import BREAKPOINT, SegmentResult, StepError, Task, override_key, steps_to_run

Path = tuple[int, ...]
StepInRound = tuple[str, Path]
"""A step's name (see `definitions.py`) and the path of its round."""
TableResponses = dict[tuple[int, StepInRound], list[Any]]
"""The responses of the shared tables in one turn, by subject and step. Each list is in reverse order."""
Interruption = Literal["", "failed", "lost", "stopped", "held", "open"]
"""The reason why a task produced no result, or "" if it produced one.

- `failed`: an error from outside the steps.
- `lost`: its worker was lost.
- `stopped`: its execution ended.
- `held`: a pause or a circuit breaker.
- `open`: it has not reported yet.
"""

_FINAL: Final = frozenset({"output_too_large", "erased", "subject_invalid", "seal_broken", "payload_lost"})
_TRANSIENT: Final = frozenset(
    {"timeout", "heartbeat_timeout", "schedule_to_start", "out_of_memory", "cancelled"}
)
_INTERRUPTIONS: Final[dict[type, Interruption]] = {
    c.Lost: "lost",
    c.Withdrawn: "stopped",
    c.AttemptWithheld: "held",
    c.ParkAttempts: "held",
}
_NOTHING: Final = SegmentResult({}, (), None, {})
_NO_RESPONSES: Final[TableResponses] = {}


@dataclass(slots=True, eq=False)
class RecordedAttempt:
    """One attempt of a segment, and the turn that ended it."""

    turn: int
    at: float
    seq: int
    pairing: DefinitionPairing
    task: Task
    result: SegmentResult
    interruption: Interruption
    move: Any  # a `SegmentDone`, a command, or None
    visits: list[StepVisit] = field(default_factory=list)


@dataclass(slots=True, eq=False)
class StepVisit:
    """The outcome of one step in one attempt. `kind` is `unknown` if the attempt was interrupted."""

    report: RecordedAttempt
    step: int  # its number in the old plan
    kind: Literal["gave", "failed", "waits", "spawns", "skipped", "unknown"]
    is_interrupted: bool = False  # the interruption is attributed to this step
    is_matched: bool = False
    edited: bytes | None = None  # its input, if edited at a breakpoint
    is_given: bool = False  # skipped at a breakpoint; the task carries its result

    @property
    def started_at(self) -> float:
        """The step's start time: the time of its report, minus the task's duration from this step on."""
        result = self.report.result
        start, _ = result.timings.get(self.step, (None, 0))
        return self.report.at - (0.0 if start is None else duration_s(result) - start / 1e6)


class RecordingIndex:
    """The attempts and step visits of a recording, from the turn after `start`."""

    def __init__(
        self,
        timeline: Timeline,
        start: int,
        pairing_of: Callable[[TimelineTurn], DefinitionPairing],
        decryptor: RecordingDecryptor,
    ) -> None:
        self.timeline = timeline
        self.pairing_of = pairing_of
        self.decryptor = decryptor
        self.reports: dict[int, RecordedAttempt] = {}
        self.visits: dict[StepInRound, list[StepVisit]] = defaultdict(list)
        self.unmatched: dict[StepInRound, deque[StepVisit]] = defaultdict(deque)
        """The visits that the replay has not matched yet."""
        self.dead_letters: dict[int, StepInRound] = {}
        self.last_turns: dict[tuple[type, StepInRound], int] = {}
        """The last turn in which each step's timer fired, its slot was decided, or its child ended."""
        self.has_breakpoint_pauses = False
        """Whether any step was paused at a breakpoint."""
        self.resume_turns: set[int] = set()
        """The turns that resumed a paused task. The task itself carries the values supplied in them."""
        self._paused: list[RecordedAttempt] = []
        self._edits: dict[StepInRound, bytes] = {}
        for number in range(start, len(timeline.turns)):
            turn = timeline.turns[number]
            if type(turn.move) is m.RecordSnapshot:
                names = pairing_of(turn).anchors
                self.dead_letters |= {
                    each.number: (names[each.segment], each.path) for each in turn.move.letters
                }
            if number > start:
                self._read(number, turn)
        self._note_open(len(timeline.turns) - 1, len(timeline.turns))

    @cached_property
    def have_run(self) -> set[str]:
        """The names of the steps that ran in any round."""
        return {
            name
            for (name, _), visits in self.visits.items()
            if any(each.kind != "skipped" for each in visits)
        }

    def peek(self, place: StepInRound) -> StepVisit | None:
        """Return the step's next unmatched visit."""
        left = self.unmatched.get(place)
        while left and left[0].is_matched:
            left.popleft()
        return left[0] if left else None

    def table_responses(self, number: int) -> TableResponses:
        """Return a fresh copy of a turn's table responses. For a snapshot, they are inferred from its state."""
        turn = self.timeline.turns[number]
        found = [(each.about, each.segment, each.path, each.answer) for each in turn.move.taken or ()]
        if type(turn.move) is m.RecordSnapshot:
            for scope in scopes_of(self.timeline.after(number)):
                for at, attempt in scope.attempts.items():
                    if attempt.stage == Stage.QUEUED:
                        found.append((m.LookupKind.WINDOW, at, scope.path, True))
                    elif attempt.stage == Stage.RATE:
                        found.append((m.LookupKind.RATE, at, scope.path, attempt.due or "too many wait"))
        if not found:
            return _NO_RESPONSES
        names, taken = self.pairing_of(turn).anchors, defaultdict(list)
        for about, segment, path, answer in reversed(found):
            answer = self.decryptor.value(answer) if type(answer) is bytes else answer
            taken[about, (names[segment], path)].append(answer)
        return taken

    def _read(self, number: int, turn: TimelineTurn) -> None:
        move, pairing = turn.move, self.pairing_of(turn)
        command: Any = move.command if isinstance(move, m.CommandApplied) else move
        kind, answers = type(command), {each.about: each.answer for each in move.taken or ()}
        for each in move.taken or ():
            if each.about == m.LookupKind.LETTER and type(each.answer) is int:
                self.dead_letters[each.answer] = pairing.anchors[each.segment], each.path
        if self.has_breakpoint_pauses:
            self._track_resumes(number, turn, pairing, kind)
        if turn.ran is not None:
            task, result = turn.ran.task, turn.ran.result
            if result.wait is not None and result.wait.kind == BREAKPOINT:
                self.has_breakpoint_pauses = True
                # otherwise the pause limit was reached, and the task reruns at once
                if m.LookupKind.BREAKPOINT in answers:
                    self._paused.append(self._add(number, pairing, task, _NOTHING, "open", None))
                return
            if result.wait is not None and result.wait.kind == "child":
                if type(answer := answers.get(m.LookupKind.CHILD)) is bytes and not answer.startswith(
                    STARTED
                ):
                    return  # its runner was asked for keys, and reports again
                task = replace(task, resume=None)
            interruption = (
                "failed" if m.LookupKind.PROBLEM in answers else _interruption_of(result, task, pairing)
            )
            self._add(number, pairing, task, result, interruption, command)
        elif kind in _INTERRUPTIONS:
            _, segment, path, attempt = command.attempts[0] if kind is c.ParkAttempts else _key_of(command)
            x = self.timeline.after(number - 1)
            for task in _active_tasks(x, pairing, segment, path):
                if task.attempt == attempt:
                    self._add(number, pairing, task, _NOTHING, _INTERRUPTIONS[kind], command)
        elif kind is c.SkipStep:
            x = self.timeline.after(number - 1)
            for task in _active_tasks(x, pairing, pairing.program.segment_of(command.step), command.path):
                self._add(number, pairing, task, _NOTHING, "open", None)
        elif kind is c.Terminate or (kind is m.RecordSnapshot and self.timeline.after(number).status):
            self._note_open(number - 1, number)
        elif kind in (c.TimerFired, m.SlotAcquired, m.LimitRejected, m.ChildEnded) and command.segment >= 0:
            kind = m.SlotAcquired if kind is m.LimitRejected else kind
            self.last_turns[kind, (pairing.anchors[command.segment], command.path)] = number

    def _track_resumes(self, number: int, turn: TimelineTurn, pairing: DefinitionPairing, kind: type) -> None:
        """Track edits and resumes. A pause counts as an attempt only if it is the last known state of its task."""
        for each in turn.scope_changes:
            if isinstance(each, InputEdited):
                name = pairing.names[pairing.program.plan.step_ids.index(each.step)]
                self._edits[name, each.path] = self.decryptor.value(each.value)
            elif isinstance(each, DeadLetterRedriven) and each.edited is not None:
                place = pairing.anchors[each.segment], each.path
                if self._edits.get(place) != self.decryptor.value(each.edited):
                    self._edits.pop(place, None)
        if kind not in (Continue, m.BreakpointEnded, c.SkipStep):
            return
        x, paused, self._paused = self.timeline.after(number), self._paused, []
        for report in paused:
            name = report.pairing.anchors[report.task.segment]  # it may have migrated since
            segment = pairing.program.segment_of(pairing.names.index(name)) if name in pairing.names else -1
            scope = scope_at(x, pairing.program, segment, report.task.path)
            attempt = scope.attempts.get(segment) if scope is not None else None
            if attempt is not None and attempt.stage == Stage.BREAKPOINT:
                self._paused.append(report)
            elif attempt is not None:
                self.resume_turns.add(number)
                for visit in report.visits:
                    visit.is_matched = True
                    self.visits[report.pairing.names[visit.step], report.task.path].remove(visit)

    def _note_open(self, before: int, number: int) -> None:
        x, pairing = self.timeline.after(before), self.pairing_of(self.timeline.turns[before])
        for scope in () if x.status else scopes_of(x):
            for segment in scope.attempts:
                for task in _active_tasks(x, pairing, segment, scope.path):
                    self._add(number, pairing, task, _NOTHING, "open", None)

    def _add(
        self,
        number: int,
        pairing: DefinitionPairing,
        task: Task,
        result: SegmentResult,
        interruption: Interruption,
        move: Any,
    ) -> RecordedAttempt:
        timeline, decryptor = self.timeline, self.decryptor
        turn = timeline.turns[min(number, len(timeline.turns) - 1)]
        task, result = decryptor.task(task), decryptor.result(result)
        report = RecordedAttempt(
            number, turn.move.at, min(turn.first, timeline.last), pairing, task, result, interruption, move
        )
        if move is not None:
            self.reports[number] = report
        segment, ids = pairing.program.segments[task.segment], pairing.program.plan.step_ids
        for step in steps_to_run(task, segment.steps):
            visit, is_last = StepVisit(report, step, "skipped"), True
            if interruption:
                visit.kind = "unknown"
                visit.is_interrupted = is_last = step == anchor_of(segment)
            elif step in result.outputs:
                visit.kind, is_last = "gave", False
            elif result.error is not None and result.error.node == ids[step]:
                visit.kind = "failed"
            elif result.wait is not None and result.wait.step == step:
                visit.kind = "waits"
            elif result.spawn is not None and result.spawn.step == step:
                visit.kind = "spawns"
            else:
                is_last = False
            if self.has_breakpoint_pauses or task.stops is not None:
                self._note_given(visit)
            report.visits.append(visit)
            self.visits[pairing.names[step], task.path].append(visit)
            self.unmatched[pairing.names[step], task.path].append(visit)
            if is_last:
                break
        return report

    def _note_given(self, visit: StepVisit) -> None:
        task, self.has_breakpoint_pauses = visit.report.task, True
        edited = self._edits.get((visit.report.pairing.names[visit.step], task.path))
        if task.stops is not None and visit.step in task.stops.edited:
            visit.edited = task.inputs[override_key(visit.step)]
        elif edited is not None and (edited in task.inputs.values() or edited in (task.item or b"")):
            visit.edited = edited
        visit.is_given = task.stops is not None and visit.step in task.stops.skipped


def _key_of(command: c.Lost | c.Withdrawn | c.AttemptWithheld) -> tuple[str, int, Path, int]:
    return command.id, command.segment, command.path, command.attempt


def _active_tasks(x: Execution, pairing: DefinitionPairing, segment: int, path: Path) -> list[Task]:
    """Return the segment's running task as a list of zero or one."""
    scope = scope_at(x, pairing.program, segment, path)
    attempt = scope.attempts.get(segment) if scope is not None else None
    if scope is None or attempt is None or attempt.stage != Stage.ACTIVE:
        return []
    return [task_for(ReadyAttempt(x, scope, attempt, attempt.number, pairing.program), None)]


def _interruption_of(result: SegmentResult, task: Task, pairing: DefinitionPairing) -> Interruption:
    """Classify an error that no step raised. Return "" for success or for a step's own error."""
    error = result.error
    if error is None:
        return ""
    if error.code == "cancelled" and error.type == "CancelledError":
        return "stopped"
    if result.outputs:
        return ""
    steps = steps_to_run(task, pairing.program.segments[task.segment].steps)
    first = pairing.old.steps[steps[0]] if steps else None
    if first is None or error.node is None or error.code in _FINAL:
        return "failed"
    if error.node != first.id and (
        pairing.old.language_version > 1 or result.timings or _is_transient(error)
    ):
        return "failed"  # the results of the earlier steps are lost
    return "failed" if _is_transient(error) and not (first.type == "sub_workflow" and task.resume) else ""


def _is_transient(error: StepError) -> bool:
    return error.code in _TRANSIENT and error.retryable and error.type != "StepFailed"
