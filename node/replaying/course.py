"""The world of one execution's replay: the turns of its recording come in their order, each at its moment.

A task runs as soon as it is ready, and is reported in the turn that has reported its steps; at once, if there is none
or that is past. A timer that is set as it was then rings in its turn, any other when it is due.
"""

from __future__ import annotations

import heapq
from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from msgspec.structs import replace

from node.coordinator.inprocess import InProcess
from node.coordinator.run import children
from node.coordinator.run import commands as c
from node.coordinator.run import moves as m
from node.coordinator.run.transition import Transition
from node.coordinator.run.values import RECEIVED
from node.coordinator.state.commands import Command
from node.coordinator.state.effects import Effects, TimerSet
from node.coordinator.state.program import Program
from node.coordinator.state.recordings import Moved
from node.coordinator.state.state import (
    Attempt,
    AttemptKey,
    Execution,
    Scope,
    Stage,
    scope_at,
    scopes_of,
)
from node.replaying import cues, starting
from node.replaying.beyond import go_beyond
from node.replaying.findings import LATER, Position
from node.replaying.missed import tell_end, tell_missed
from node.replaying.outcomes import finished
from node.replaying.past import Path, Place, Report, Taken
from node.replaying.rule import Alone, Done
from node.replaying.scene import Scene
from node.replaying.tasks import Performed, perform
from workflow import codec
from workflow.messages import SegmentResult, Task

Found = tuple[Execution, Program, Scope, Attempt]


class Ended(NamedTuple):
    """How the replay of a child has, the first time."""

    outcome: bytes | None  # None: it has not
    at: float
    differs: bool
    last: tuple[bytes | None, float] = (
        None,
        0.0,
    )  # the outcome and time of its last end, after all its retries

    @property
    def is_by_itself(self) -> bool:
        """It has ended, and not because somebody has ended it."""
        return self.outcome is not None and codec.decode(self.outcome)["status"] in ("completed", "failed")


class Course:
    """Clock, world and shared tables of an `InProcess`. `child`: replays one; None if that cannot be done."""

    x: Execution

    def __init__(
        self, scene: Scene, start: int | None, child: Callable[[str, Position], Ended | None]
    ) -> None:
        self.scene = scene
        self.has_begun = True
        self.ended: dict[Place, Performed | None] = {}
        """Where branches have."""
        self._start, self._child = start, child
        self._turns = scene.past.timeline.turns
        self._next = (start or 0) + 1
        self._engine = InProcess(
            scene.edition.compiled,
            self._run_task,
            self,
            chance=_no_chance,
            rule=partial(Alone, self),
            world=self,
        )
        self._taken: Taken = {}
        self._is_on_time = True  # what is being done was done at this very moment
        self._performed: Performed | None = None
        self.out: dict[AttemptKey, Performed] = {}  # not reported yet
        self._waiting: dict[int, list[Performed]] = {}
        self._due: deque[Performed] = deque()
        self.stopped: dict[AttemptKey, None] = {}
        self._late: list[int] = []
        self.timers: dict[TimerSet, None] = {}
        self._own: list[tuple[float, int, TimerSet | Place]] = []  # or the end of a child
        self.children: dict[Place, Ended | None] = {}
        self._numbers = count(1 << 40)
        self.moves: list[Moved] = []
        self._rounds: set[Path] = set()
        self._read: Counter[str] = Counter()
        self._awaited: dict[Place, str] = {}
        self._first_end: tuple[bytes | None, float] = None, 0.0
        self._last_end: tuple[bytes | None, float] = None, 0.0
        self._replayed_children: dict[str, Ended | None] = {}

    def run(self) -> Ended:
        """Raises NotReplayed."""
        scene, findings = self.scene, self.scene.trying.findings
        told, start = len(findings), self._start or 0
        scene.now, scene.position = self._turns[start].move.at, (start, LATER)
        self._taken = scene.past.taken(start)
        self.has_begun = bool(self.do(Done(lambda t: starting.begin(t, scene, self._start))))
        for scope in list(scopes_of(self.x)) if self._start is not None else ():
            for segment, attempt in scope.attempts.items():
                self._note_wait(scene.place_of(segment, scope.path), attempt.name or "")
        finished(self._engine.follow())
        tell_missed(scene, self.ended, self._rounds, self._read)
        if not self.ended:
            tell_end(scene, self.x, is_explained=len(findings) > told)
        return Ended(*self._first_end, len(findings) > told, self._last_end)

    # --- what it is handed as

    def wall(self) -> float:
        """See Clock."""
        return self.scene.now

    monotonic = wall

    async def _run_task(self, task: Task) -> SegmentResult:
        self._performed = perform(self.scene, task)
        return self._performed.result

    def answer(self, about: m.About, segment: int, path: Path) -> Any:
        """See Tables."""
        if not self._taken and about not in (m.About.CHANCE, m.About.LETTER, m.About.SLOT, m.About.CHILD):
            return None
        place = self.scene.place_of(segment, path)
        if answers := self._taken.get((about, place)):
            return answers.pop()
        if about == m.About.SLOT:
            is_as_then = (
                self._is_on_time and segment in self.scene.pairing.same_policies and not self.scene.is_over
            )
            return (
                None if is_as_then or self.scene.past.lasts.get((m.LetIn, place), 0) >= self._next else True
            )
        if about == m.About.CHILD:
            return "not_recorded", "the recording has no child of this step", False
        return {m.About.CHANCE: 0.5, m.About.LETTER: next(self._numbers)}.get(about)

    def note(self, fx: Effects) -> None:
        """See World."""
        self.moves += fx.moves
        if fx.touched:
            self.x = fx.touched[-1]
        for timer in fx.timers_cleared:
            self.timers.pop(timer, None)
        for timer in fx.timers:
            segment = timer.key.segment
            is_own = segment >= 0 and not (self._is_on_time and segment in self.scene.pairing.same_policies)
            self.timers[timer] = None
            if is_own:
                self.ring_at(timer.due, timer)
        if fx.cancels or fx.ends:
            self.stopped |= dict.fromkeys([*fx.cancels, *fx.ends])
        if fx.finished:
            self._last_end = children.outcome_of(self.x, fx.finished[0].definition), self.scene.now
            if self._first_end[0] is None:
                self._first_end = self._last_end

    def take(self, task: Task, result: SegmentResult) -> None:
        """See World."""
        performed = self._performed
        assert performed is not None
        self.out[performed.key] = performed
        self._rounds.add(task.path)
        if task.resume is not None and task.resume.startswith(RECEIVED):
            self._read[self._awaited.pop(self.scene.place_of(task.segment, task.path), "")] += 1
        report = performed.report
        if performed.ends:
            self.ended[self.scene.place_of(task.segment, task.path)] = (
                performed if performed.is_told else None
            )
        elif report is None or (report.turn < self._next and report.fate != "open"):
            self._due.append(performed)
        elif report.fate != "open":
            self._waiting.setdefault(report.turn, []).append(performed)

    def move_on(self) -> bool:
        """See World."""
        scene = self.scene
        self._taken, self._is_on_time = {}, False
        if self._due:
            self._report(self._due.popleft())
        elif (self._late and self._catch_up()) or (self.stopped and self._withdraw()):
            pass
        elif self._own and (scene.is_over or self._own[0][0] <= self._coming()):
            self._ring(heapq.heappop(self._own))
        elif self._next < len(self._turns):
            self._next += 1
            self._take_turn(self._next - 1)
        else:
            scene.is_over = True
            return bool(self._own) or (bool(scene.record.status) and not self.x.status and go_beyond(self))
        return True

    def _coming(self) -> float:
        return self._turns[min(self._next, len(self._turns) - 1)].move.at

    # --- for the modules beside this one

    def do(self, command: Command) -> object:
        """Its answer."""
        return self._engine.do(command).answers[0]

    def find(self, place: Place, *stages: Stage) -> Found | None:
        """The attempt of a step, if it has one, and at one of these stages."""
        step, x, program = self.scene.numbers.get(place[0]), self.x, self.scene.edition.program
        if step is None or x.status:
            return None
        segment = program.segment_of(step)
        scope = scope_at(x, program, segment, place[1])
        attempt = scope.attempts.get(segment) if scope is not None else None
        if scope is None or attempt is None or (stages and attempt.stage not in stages):
            return None
        return x, program, scope, attempt

    def ring_at(self, due: float, what: TimerSet | Place) -> None:
        """No turn will: a timer, or the end of a step's child."""
        heapq.heappush(self._own, (due, next(self._numbers), what))

    def has_own_timer(self, segment: int, path: Path) -> bool:
        """One that is not set as it was then."""
        keys = [each.key for *_, each in self._own if isinstance(each, TimerSet)]
        return any((key.segment, key.path) == (segment, path) for key in keys)

    def end_branch(self, place: Place, text: str = "") -> None:
        """`text` "": it is told already."""
        self.ended.setdefault(place, None)
        if text:
            self.scene.tell(
                "asks_anew", self.scene.numbers[place[0]], place[1], self.scene.position, text=text
            )

    def end_child(self, place: Place, recorded: bytes | None) -> bool:
        """The step gets how its child has ended: as it did, unless the child's replay differs."""
        found = self.find(place, Stage.CHILD)
        if found is None:
            return place in self.children
        child = self.children[place]
        outcome = self.scene.trying.opener.value(recorded)
        if child is not None and (child.differs or outcome is None):
            outcome = child.outcome
        if outcome is None:
            self.end_branch(place)
            return True
        ended = m.ChildEnded(self.scene.now, None, found[3].segment, place[1], outcome)

        def go_on(t: Transition) -> None:
            t.touch(found[0], ended)
            children.go_on_with(t, *found, ended.outcome)

        self.do(Done(go_on))
        return True

    # --- what comes next

    def _take_turn(self, number: int) -> None:
        scene, at = self.scene, self._turns[number].move.at
        scene.now = max(scene.now, at)
        report = scene.past.reports.get(number)
        if report is not None:
            waiting = self._waiting.pop(number, None)
            if waiting:
                self._due.extend(waiting[1:])
                self._report(waiting[0])
            elif report.fate in ("stopped", "held"):
                self._pass_over(report)
            return
        scene.position, self._is_on_time = (number, LATER), scene.now == at
        self._taken = scene.past.taken(number)
        if not cues.take_up(self, number):
            self._late.append(number)

    def _pass_over(self, report: Report) -> None:
        """It was not handed out then; here it may have been ready for no time at all."""
        found = self.find((report.pairing.anchors[report.task.segment], report.task.path), Stage.ACTIVE)
        key = found and (self.x.id, found[3].segment, found[2].path, found[3].number)
        if key and key in self.stopped and key not in self.out:
            for visit in report.visits:
                visit.is_met = True
            self.do(c.Withdrawn(*key))

    def _catch_up(self) -> bool:
        for number in self._late:
            self._taken = self.scene.past.taken(number)
            if cues.take_up(self, number):
                self._late.remove(number)
                return True
        self._taken = {}
        return False

    def is_active(self, key: AttemptKey) -> bool:
        """Whether a report of this attempt would count."""
        found = self.find(self.scene.place_of(key[1], key[2]), Stage.ACTIVE)
        return found is not None and found[3].number == key[3]

    def _withdraw(self) -> bool:
        """An attempt that is to be stopped, and of which no turn will tell."""
        for key in list(self.stopped):
            if not self.is_active(key):
                del self.stopped[key]
            elif not self._is_told_later(key):
                del self.stopped[key]
                self.do(c.Withdrawn(*key))
                return True
        return False

    def _is_told_later(self, key: AttemptKey) -> bool:
        if key in self.out:
            report = self.out[key].report
            return report is not None and (report.fate != "open" or report.turn >= self._next)
        visit = self.scene.past.peek(self.scene.place_of(key[1], key[2]))
        return visit is not None and bool(visit.report.fate) and visit.report.turn >= self._next

    def _report(self, performed: Performed) -> None:
        scene, report, key = self.scene, performed.report, performed.key
        self.out.pop(key, None)
        if not self.is_active(key):
            return
        scene.position = performed.position
        move: Any = report.move if report is not None else None
        if report is not None and report.fate != "open":
            self._is_on_time = scene.now == report.at and not performed.waits_otherwise
            self._taken = scene.past.taken(report.turn)
        if report is not None and performed.is_fated and report.fate == "stopped" and key not in self.stopped:
            self.run_again(performed)
        elif performed.is_fated and isinstance(move, c.ParkAttempts):
            self.do(c.ParkAttempts(move.breaker, [key]))
        elif performed.is_fated and isinstance(move, c.Lost | c.Held | c.Withdrawn):
            self.do(replace(move, segment=key[1], attempt=key[3]))
        else:
            node, held_us = getattr(move, "node", None), getattr(move, "held_us", 0)
            heartbeat = scene.trying.opener.value(getattr(move, "heartbeat", None))
            self.do(c.Completed(*key, performed.result, heartbeat, node, held_us))
            if performed.result.wait is not None:
                self._note_wait(scene.place_of(key[1], key[2]), performed.result.wait.name or "")

    def run_again(self, performed: Performed) -> None:
        """It has not run then, or not to its end, and would."""
        self._performed = perform(self.scene, performed.task)
        self.take(performed.task, self._performed.result)

    def _note_wait(self, place: Place, name: str) -> None:
        self._awaited[place] = name
        found = self.find(place, Stage.CHILD)
        if found is None:
            return
        child = self.children[place] = self._replay_child(found[3].name or "")
        is_untold = self.scene.past.lasts.get((m.ChildEnded, place), 0) < self._next
        if child is not None and child.differs and child.outcome is None:
            self.end_branch(place)
        elif child is not None and child.differs and is_untold and child.is_by_itself:
            self.ring_at(child.at, place)

    def _replay_child(self, id: str) -> Ended | None:
        """Replay a child once, including its retries. A step that continues the child gets its last outcome."""
        if id not in self._replayed_children:
            child = self._replayed_children[id] = self._child(id, self.scene.within(self.scene.position))
            return child
        child = self._replayed_children[id]
        return child and Ended(*child.last, child.differs)

    def _ring(self, own: tuple[float, int, TimerSet | Place]) -> None:
        due, _, timer = own
        scene, x = self.scene, self.x
        if x.status or (isinstance(timer, TimerSet) and timer not in self.timers):
            return
        if isinstance(timer, TimerSet):
            place = scene.place_of(timer.key.segment, timer.key.path)
            found = self.find(place)
            if found is None or found[3].number != timer.key.attempt or place in self.ended:
                return
            is_open = found[3].stage in (Stage.SIGNAL, Stage.CHILD, Stage.DEAD, Stage.LOOP)
            if is_open and due > self._coming() and (c.TimerFired, place) not in scene.past.lasts:
                return  # what would have come by then, nobody knows
        if 0 < x.deadline <= due and not self.ended:
            scene.now = max(scene.now, x.deadline)
            self.do(c.TimerFired(x.id, -1, (), 0))
            return
        scene.now = max(scene.now, due)
        if isinstance(timer, TimerSet):
            del self.timers[timer]
            self.do(c.TimerFired(x.id, timer.key.segment, timer.key.path, timer.key.attempt))
        else:
            self.end_child(timer, None)


def _no_chance() -> float:
    return 0.0
