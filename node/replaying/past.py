"""A recording as a replay reads it: what each step has given, by round and try. Pure."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final, Literal

from msgspec.structs import replace

from node.coordinator.leader.tasks import task_for
from node.coordinator.replay.player import Edited, Redriven
from node.coordinator.replay.timeline import Timeline, Turn
from node.coordinator.run import commands as c
from node.coordinator.run import moves as m
from node.coordinator.run.commands.breakpoints import Continue
from node.coordinator.run.results import duration_s
from node.coordinator.state.effects import Ready
from node.coordinator.state.state import Execution, Stage, scope_at, scopes_of
from node.replaying.editions import Pairing, anchor_of
from node.replaying.opening import Opener
from workflow.messages import BREAKPOINT, SegmentResult, StepError, Task, given_key, steps_to_run

Path = tuple[int, ...]
Place = tuple[str, Path]
"""A step, by its name (editions.py), in a round."""
Taken = dict[tuple[int, Place], list[Any]]
"""What shared tables have answered in one turn, by what about: the last first."""
Fate = Literal["", "failed", "lost", "stopped", "held", "open"]
"""What has come between a task and its result: an error from outside; a worker that was gone; the end of its execution;
a pause or a breaker; nothing so far."""

_FINAL: Final = frozenset({"output_too_large", "erased", "subject_invalid", "seal_broken", "payload_lost"})
_PASSING: Final = frozenset(
    {"timeout", "heartbeat_timeout", "schedule_to_start", "out_of_memory", "cancelled"}
)
_FATES: Final[dict[type, Fate]] = {
    c.Lost: "lost",
    c.Withdrawn: "stopped",
    c.Held: "held",
    c.ParkAttempts: "held",
}
_NOTHING: Final = SegmentResult({}, (), None, {})
_NOT_TAKEN: Final[Taken] = {}


@dataclass(slots=True, eq=False)
class Report:
    """One attempt of a segment, and the turn that has ended it."""

    turn: int
    at: float
    seq: int
    pairing: Pairing
    task: Task
    result: SegmentResult
    fate: Fate
    move: Any  # a `Done`, a command, or None
    visits: list[Visit] = field(default_factory=list)


@dataclass(slots=True, eq=False)
class Visit:
    """What a step has done in one attempt. `unknown`: its report has a fate."""

    report: Report
    step: int  # as the old plan numbers it
    kind: Literal["gave", "failed", "waits", "spawns", "skipped", "unknown"]
    is_fated: bool = False  # it is the step that the fate is about
    is_met: bool = False
    edited: bytes | None = None  # its input, as somebody has given it at a breakpoint
    is_given: bool = False  # somebody has skipped it there: the task brings its result

    @property
    def moment(self) -> float:
        """When it began: the time of its report, less what the task took from there on."""
        result = self.report.result
        start, _ = result.timings.get(self.step, (None, 0))
        return self.report.at - (0.0 if start is None else duration_s(result) - start / 1e6)


class Past:
    """From the turn behind `start` on."""

    def __init__(
        self, timeline: Timeline, start: int, pairing_of: Callable[[Turn], Pairing], opener: Opener
    ) -> None:
        self.timeline = timeline
        self.pairing_of = pairing_of
        self.opener = opener
        self.reports: dict[int, Report] = {}
        self.visits: dict[Place, list[Visit]] = defaultdict(list)
        self.left: dict[Place, deque[Visit]] = defaultdict(deque)
        """Those that the replay has not met yet."""
        self.letters: dict[int, Place] = {}
        self.lasts: dict[tuple[type, Place], int] = {}
        """The last turn in which a timer has fired, a slot was decided, a child has ended."""
        self.has_holds = False
        """A step was held at a breakpoint."""
        self.passed_over: set[int] = set()
        """Turns after which a held task has gone on: it brings what was given in them."""
        self._held: list[Report] = []
        self._edits: dict[Place, bytes] = {}
        for number in range(start, len(timeline.turns)):
            turn = timeline.turns[number]
            if type(turn.move) is m.Image:
                names = pairing_of(turn).anchors
                self.letters |= {each.number: (names[each.segment], each.path) for each in turn.move.letters}
            if number > start:
                self._read(number, turn)
        self._note_open(len(timeline.turns) - 1, len(timeline.turns))

    @cached_property
    def have_run(self) -> set[str]:
        """The names of the steps that have, in any round."""
        return {
            name
            for (name, _), visits in self.visits.items()
            if any(each.kind != "skipped" for each in visits)
        }

    def peek(self, place: Place) -> Visit | None:
        """The next one that the replay has not met."""
        left = self.left.get(place)
        while left and left[0].is_met:
            left.popleft()
        return left[0] if left else None

    def taken(self, number: int) -> Taken:
        """Anew with each call. An image has no answers, but shows what they have led to."""
        turn = self.timeline.turns[number]
        found = [(each.about, each.segment, each.path, each.answer) for each in turn.move.taken or ()]
        if type(turn.move) is m.Image:
            for scope in scopes_of(self.timeline.after(number)):
                for at, attempt in scope.attempts.items():
                    if attempt.stage == Stage.QUEUED:
                        found.append((m.About.WINDOW, at, scope.path, True))
                    elif attempt.stage == Stage.RATE:
                        found.append((m.About.RATE, at, scope.path, attempt.due or "too many wait"))
        if not found:
            return _NOT_TAKEN
        names, taken = self.pairing_of(turn).anchors, defaultdict(list)
        for about, segment, path, answer in reversed(found):
            answer = self.opener.value(answer) if type(answer) is bytes else answer
            taken[about, (names[segment], path)].append(answer)
        return taken

    def _read(self, number: int, turn: Turn) -> None:
        move, pairing = turn.move, self.pairing_of(turn)
        command: Any = move.command if isinstance(move, m.Commanded) else move
        kind, answers = type(command), {each.about: each.answer for each in move.taken or ()}
        for each in move.taken or ():
            if each.about == m.About.LETTER and type(each.answer) is int:
                self.letters[each.answer] = pairing.anchors[each.segment], each.path
        if self.has_holds:
            self._go_on(number, turn, pairing, kind)
        if turn.ran is not None:
            task, result = turn.ran.task, turn.ran.result
            if result.wait is not None and result.wait.kind == BREAKPOINT:
                self.has_holds = True
                if m.About.BREAKPOINT in answers:  # else there was no room, and the task runs again at once
                    self._held.append(self._add(number, pairing, task, _NOTHING, "open", None))
                return
            if result.wait is not None and result.wait.kind == "child":
                if type(answers.get(m.About.CHILD)) is bytes:
                    return  # its runner was asked for keys, and reports again
                task = replace(task, resume=None)
            fate = "failed" if m.About.PROBLEM in answers else _fate_of(result, task, pairing)
            self._add(number, pairing, task, result, fate, command)
        elif kind in _FATES:
            _, segment, path, attempt = command.attempts[0] if kind is c.ParkAttempts else _key_of(command)
            x = self.timeline.after(number - 1)
            for task in _under_way(x, pairing, segment, path):
                if task.attempt == attempt:
                    self._add(number, pairing, task, _NOTHING, _FATES[kind], command)
        elif kind is c.SkipStep:
            x = self.timeline.after(number - 1)
            for task in _under_way(x, pairing, pairing.program.segment_of(command.step), command.path):
                self._add(number, pairing, task, _NOTHING, "open", None)
        elif kind is c.Terminate or (kind is m.Image and self.timeline.after(number).status):
            self._note_open(number - 1, number)
        elif kind in (c.TimerFired, m.LetIn, m.TurnedAway, m.ChildEnded) and command.segment >= 0:
            kind = m.LetIn if kind is m.TurnedAway else kind
            self.lasts[kind, (pairing.anchors[command.segment], command.path)] = number

    def _go_on(self, number: int, turn: Turn, pairing: Pairing, kind: type) -> None:
        """A hold is no attempt, unless it is the last that is known of its task."""
        for each in turn.passed:
            if isinstance(each, Edited):
                name = pairing.names[pairing.program.plan.step_ids.index(each.step)]
                self._edits[name, each.path] = self.opener.value(each.value)
            elif isinstance(each, Redriven) and each.edited is not None:
                place = pairing.anchors[each.segment], each.path
                if self._edits.get(place) != self.opener.value(each.edited):
                    self._edits.pop(place, None)
        if kind not in (Continue, m.LetGo, c.SkipStep):
            return
        x, held, self._held = self.timeline.after(number), self._held, []
        for report in held:
            name = report.pairing.anchors[report.task.segment]  # it may have migrated since
            segment = pairing.program.segment_of(pairing.names.index(name)) if name in pairing.names else -1
            scope = scope_at(x, pairing.program, segment, report.task.path)
            attempt = scope.attempts.get(segment) if scope is not None else None
            if attempt is not None and attempt.stage == Stage.BREAKPOINT:
                self._held.append(report)
            elif attempt is not None:
                self.passed_over.add(number)
                for visit in report.visits:
                    visit.is_met = True
                    self.visits[report.pairing.names[visit.step], report.task.path].remove(visit)

    def _note_open(self, before: int, number: int) -> None:
        x, pairing = self.timeline.after(before), self.pairing_of(self.timeline.turns[before])
        for scope in () if x.status else scopes_of(x):
            for segment in scope.attempts:
                for task in _under_way(x, pairing, segment, scope.path):
                    self._add(number, pairing, task, _NOTHING, "open", None)

    def _add(
        self, number: int, pairing: Pairing, task: Task, result: SegmentResult, fate: Fate, move: Any
    ) -> Report:
        timeline, opener = self.timeline, self.opener
        turn = timeline.turns[min(number, len(timeline.turns) - 1)]
        task, result = opener.task(task), opener.result(result)
        report = Report(
            number, turn.move.at, min(turn.first, timeline.last), pairing, task, result, fate, move
        )
        if move is not None:
            self.reports[number] = report
        segment, ids = pairing.program.segments[task.segment], pairing.program.plan.step_ids
        for step in steps_to_run(task, segment.steps):
            visit, is_last = Visit(report, step, "skipped"), True
            if fate:
                visit.kind = "unknown"
                visit.is_fated = is_last = step == anchor_of(segment)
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
            if self.has_holds or task.stops is not None:
                self._note_given(visit)
            report.visits.append(visit)
            self.visits[pairing.names[step], task.path].append(visit)
            self.left[pairing.names[step], task.path].append(visit)
            if is_last:
                break
        return report

    def _note_given(self, visit: Visit) -> None:
        task, self.has_holds = visit.report.task, True
        edited = self._edits.get((visit.report.pairing.names[visit.step], task.path))
        if task.stops is not None and visit.step in task.stops.edited:
            visit.edited = task.inputs[given_key(visit.step)]
        elif edited is not None and (edited in task.inputs.values() or edited in (task.item or b"")):
            visit.edited = edited
        visit.is_given = task.stops is not None and visit.step in task.stops.skipped


def _key_of(command: c.Lost | c.Withdrawn | c.Held) -> tuple[str, int, Path, int]:
    return command.id, command.segment, command.path, command.attempt


def _under_way(x: Execution, pairing: Pairing, segment: int, path: Path) -> list[Task]:
    """None or one."""
    scope = scope_at(x, pairing.program, segment, path)
    attempt = scope.attempts.get(segment) if scope is not None else None
    if scope is None or attempt is None or attempt.stage != Stage.ACTIVE:
        return []
    return [task_for(Ready(x, scope, attempt, attempt.number, pairing.program), None)]


def _fate_of(result: SegmentResult, task: Task, pairing: Pairing) -> Fate:
    """An error that no step has raised."""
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
    if error.node != first.id and (pairing.old.level > 1 or result.timings or _is_passing(error)):
        return "failed"  # what the steps before it have given is lost
    return "failed" if _is_passing(error) and not (first.type == "sub_workflow" and task.resume) else ""


def _is_passing(error: StepError) -> bool:
    return error.code in _PASSING and error.retryable and error.type != "StepFailed"
