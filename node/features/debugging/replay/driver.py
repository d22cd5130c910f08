"""Drives the replay of one execution by applying the recorded turns in order, each at its recorded time.

A task runs as soon as it is ready. It is reported in the turn that originally reported its steps, or immediately if
there is no such turn or it has passed. A timer that matches the recording fires in its recorded turn. Any other timer
fires when it is due.
"""

from __future__ import annotations

import heapq
from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from msgspec.structs import replace

from node.coordinator.inprocess import InProcessEngine
from node.coordinator.run import commands as c
from node.coordinator.run.encoded_values import RECEIVED
from node.coordinator.run.lifecycle.children import (
    compensation_problem,
    has_compensations,
    may_be_in_doubt,
    outcome_of,
    resume_with_child_outcome,
)
from node.coordinator.run.recordings import recorded_events as m
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command
from node.coordinator.state.effects import Effects
from node.coordinator.state.executions.execution import Attempt, AttemptKey, Execution, Scope, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.recordings import NumberedEvent
from node.coordinator.state.executions.scopes import scope_at, scopes_of
from node.coordinator.state.timers import TimerSet
from node.features import schema
from node.features.debugging.replay import external_events, startup
from node.features.debugging.replay.context import ReplayContext
from node.features.debugging.replay.continuation import continue_past_recording
from node.features.debugging.replay.findings import LATER, Position
from node.features.debugging.replay.function_turns import match_turn, run_turn
from node.features.debugging.replay.missed_steps import report_different_end, report_missed_steps
from node.features.debugging.replay.outcomes import run_synchronously
from node.features.debugging.replay.recording_index import Path, RecordedAttempt, StepInRound, TableResponses
from node.features.debugging.replay.rule import CallbackCommand, IsolatedTransition
from node.features.debugging.replay.tasks import ReplayedTask, replay_task
from node.language import codec
from node.language.messages import SegmentResult, Task

LocatedAttempt = tuple[Execution, Program, Scope, Attempt]


class ReplayEnd(NamedTuple):
    """How a replayed execution first ended, before any retry."""

    event: m.ChildEnded | None  # as a parent would record it; None if it has not ended
    differs: bool
    last: m.ChildEnded | None = None  # its last end, after all its retries

    @property
    def ended_naturally(self) -> bool:
        """Whether it completed or failed, as opposed to being cancelled or terminated."""
        return self.event is not None and codec.decode(self.event.outcome)["status"] in (
            "completed",
            "failed",
        )


class ReplayDriver:
    """Acts as the clock, world and shared tables of an `InProcessEngine` engine.

    The callback `child` replays a child execution, and returns None if that is not possible.
    """

    x: Execution

    def __init__(
        self, context: ReplayContext, start: int | None, child: Callable[[str, Position], ReplayEnd | None]
    ) -> None:
        self.context = context
        self.has_started = True
        self.ended_branches: dict[StepInRound, ReplayedTask | None] = {}
        """The steps at which branches of the replay have ended."""
        self._start, self._child = start, child
        self._turns = context.recording.timeline.turns
        self._next = (start or 0) + 1
        self._engine = InProcessEngine(
            schema(),
            context.definition.compiled,
            self._run_task,
            self,
            chance=_no_chance,
            rule=partial(IsolatedTransition, self),
            world=self,
        )
        self._table_responses: TableResponses = {}
        self._is_on_time = True  # the current action happens at its recorded time
        self._last_replayed: ReplayedTask | None = None
        self.unreported: dict[AttemptKey, ReplayedTask] = {}
        self._waiting: dict[int, list[ReplayedTask]] = {}
        self._due: deque[ReplayedTask] = deque()
        self.stopped: dict[AttemptKey, None] = {}
        self._deferred_turns: list[int] = []
        self.timers: dict[TimerSet, None] = {}
        # also holds the ends of children
        self._own_timers: list[tuple[float, int, TimerSet | StepInRound]] = []
        self.children: dict[StepInRound, ReplayEnd | None] = {}
        self._numbers = count(1 << 40)
        self.moves: list[NumberedEvent] = []
        self._rounds: set[Path] = set()
        self._signals_read: Counter[str] = Counter()
        self._awaited: dict[StepInRound, str] = {}
        self._first_end: m.ChildEnded | None = None
        self._last_end: m.ChildEnded | None = None
        self._replayed_children: dict[str, ReplayEnd | None] = {}

    def run(self) -> ReplayEnd:
        """Run the replay. Raises `NotReplayed`."""
        context, findings = self.context, self.context.session.findings
        findings_before, start = len(findings), self._start or 0
        context.now, context.position = self._turns[start].move.at, (start, LATER)
        self._table_responses = context.recording.table_responses(start)
        self.has_started = bool(
            self.apply_command(CallbackCommand(lambda t: startup.start_execution(t, context, self._start)))
        )
        for scope in list(scopes_of(self.x)) if self._start is not None else ():
            for segment, attempt in scope.attempts.items():
                self._note_wait(context.place_of(segment, scope.path), attempt.name or "")
        try:
            run_synchronously(self._engine.follow())
        finally:
            context.turns.discard_idle(0)
        report_missed_steps(context, self.ended_branches, self._rounds, self._signals_read)
        if not self.ended_branches:
            report_different_end(context, self.x, is_explained=len(findings) > findings_before)
        return ReplayEnd(self._first_end, len(findings) > findings_before, self._last_end)

    # --- interfaces used by the engine

    def wall(self) -> float:
        """Return the simulated time (see `Clock`)."""
        return self.context.now

    monotonic = wall

    async def _run_task(self, task: Task) -> SegmentResult:
        self._last_replayed = self._replay(task)
        return self._last_replayed.result

    def _replay(self, task: Task) -> ReplayedTask:
        is_turn = task.segment == self.context.definition.program.function_segment
        return (match_turn if is_turn else replay_task)(self.context, task)

    def answer(self, about: m.LookupKind, segment: int, path: Path) -> Any:
        """Return a shared table's recorded response, or a default (see `SharedTables`)."""
        if not self._table_responses and about not in (
            m.LookupKind.CHANCE,
            m.LookupKind.LETTER,
            m.LookupKind.SLOT,
            m.LookupKind.CHILD,
        ):
            return None
        place = self.context.place_of(segment, path)
        if answers := self._table_responses.get((about, place)):
            return answers.pop()
        if about == m.LookupKind.SLOT:
            is_as_recorded = (
                self._is_on_time
                and segment in self.context.pairing.same_policies
                and not self.context.is_over
            )
            return (
                None
                if is_as_recorded
                or self.context.recording.last_turns.get((m.SlotAcquired, place), 0) >= self._next
                else True
            )
        if about == m.LookupKind.CHILD:
            return "not_recorded", "the recording has no child execution for this step", False
        return {m.LookupKind.CHANCE: 0.5, m.LookupKind.LETTER: next(self._numbers)}.get(about)

    def note(self, fx: Effects) -> None:
        """Track the moves, timers, cancellations and ends in the engine's effects (see `SimulatedWorld`)."""
        self.moves += fx.moves
        if fx.touched:
            self.x = fx.touched[-1]
        for timer in fx.timers_cleared:
            self.timers.pop(timer, None)
        for timer in fx.timers:
            segment = timer.key.segment
            is_own = segment >= 0 and not (self._is_on_time and segment in self.context.pairing.same_policies)
            self.timers[timer] = None
            if is_own:
                self.schedule_at(timer.due, timer)
        if fx.cancels or fx.ends:
            self.stopped |= dict.fromkeys([*fx.cancels, *fx.ends])
        if fx.finished and not (
            self.x.saga and self.x.saga.restarted_as
        ):  # Otherwise its successor ends later.
            x, outcome = self.x, outcome_of(self.x, fx.finished[0].definition, schema().extensions)
            facts = may_be_in_doubt(x), x.status == "completed", has_compensations(x), compensation_problem(x)
            self._last_end = m.ChildEnded(self.context.now, None, -1, (), outcome, *facts)
            self._first_end = self._first_end or self._last_end

    def take(self, task: Task, result: SegmentResult) -> None:
        """Queue a finished task until the turn in which it is reported (see `SimulatedWorld`)."""
        replayed = self._last_replayed
        assert replayed is not None
        self.unreported[replayed.key] = replayed
        self._rounds.add(task.path)
        if task.resume is not None and task.resume.startswith(RECEIVED):
            self._signals_read[self._awaited.pop(self.context.place_of(task.segment, task.path), "")] += 1
        report = replayed.report
        if replayed.ends_branch:
            self.ended_branches[self.context.place_of(task.segment, task.path)] = (
                replayed if replayed.has_reported else None
            )
        elif report is None or (report.turn < self._next and report.interruption != "open"):
            self._due.append(replayed)
        elif report.interruption != "open":
            self._waiting.setdefault(report.turn, []).append(replayed)

    def move_on(self) -> bool:
        """Perform the next action, and return False if there is none (see `SimulatedWorld`)."""
        context = self.context
        self._table_responses, self._is_on_time = {}, False
        if self._due:
            self._report(self._due.popleft())
        elif (self._deferred_turns and self._catch_up()) or (self.stopped and self._withdraw()):
            pass
        elif self._own_timers and (context.is_over or self._own_timers[0][0] <= self._next_turn_time()):
            self._fire(heapq.heappop(self._own_timers))
        elif (
            self.x.timeout_s != context.record.timeout_s
            and 0 < self.x.deadline <= self._next_turn_time()
            and not (self.x.status or self.ended_branches)
        ):
            context.now = max(context.now, self.x.deadline)  # The deadline has changed, so no turn fires it.
            self.apply_command(c.TimerFired(self.x.id, -1, (), 0))
        elif self._next < len(self._turns):
            self._next += 1
            self._take_turn(self._next - 1)
        else:
            context.is_over = True
            return bool(self._own_timers) or (
                bool(context.record.status) and not self.x.status and continue_past_recording(self)
            )
        return True

    def _next_turn_time(self) -> float:
        return self._turns[min(self._next, len(self._turns) - 1)].move.at

    # --- used by the other replay modules

    def apply_command(self, command: Command) -> object:
        """Apply a command to the engine and return its response."""
        return self._engine.apply_commands(command).answers[0]

    def find(self, place: StepInRound, *stages: Stage) -> LocatedAttempt | None:
        """Return the step's current attempt, if it has one. If `stages` are given, it must be in one of them."""
        step, x, program = self.context.numbers.get(place[0]), self.x, self.context.definition.program
        if step is None or x.status:
            return None
        segment = program.segment_of(step)
        scope = scope_at(x, program, segment, place[1])
        attempt = scope.attempts.get(segment) if scope is not None else None
        if scope is None or attempt is None or (stages and attempt.stage not in stages):
            return None
        return x, program, scope, attempt

    def schedule_at(self, due: float, what: TimerSet | StepInRound) -> None:
        """Schedule a timer, or the end of a step's child, that no recorded turn will trigger."""
        heapq.heappush(self._own_timers, (due, next(self._numbers), what))

    def has_own_timer(self, segment: int, path: Path) -> bool:
        """Return whether the segment has a timer that differs from the recording."""
        keys = [each.key for *_, each in self._own_timers if isinstance(each, TimerSet)]
        return any((key.segment, key.path) == (segment, path) for key in keys)

    def end_branch(self, place: StepInRound, text: str = "") -> None:
        """End a branch, and report `text` as a difference. An empty `text` means that it is already reported."""
        self.ended_branches.setdefault(place, None)
        if text:
            self.context.report_difference(
                "asks_anew", self.context.numbers[place[0]], place[1], self.context.position, text=text
            )

    def end_child(self, place: StepInRound, recorded: m.ChildEnded | None) -> bool:
        """Give the step its child's outcome: the recorded one, unless the child's replay differs."""
        found = self.find(place, Stage.CHILD)
        if found is None:
            return place in self.children
        child = self.children[place]
        ended = recorded and replace(recorded, outcome=self.context.session.decryptor.value(recorded.outcome))
        if child is not None and (child.differs or ended is None):
            ended = child.event
        if ended is None:
            self.end_branch(place)
            return True
        ended = replace(ended, at=self.context.now, taken=None, segment=found[3].segment, path=place[1])

        def go_on(t: Transition) -> None:
            t.touch(found[0], ended)
            resume_with_child_outcome(t, *found, ended)

        self.apply_command(CallbackCommand(go_on))
        return True

    # --- next action

    def _take_turn(self, number: int) -> None:
        context, at = self.context, self._turns[number].move.at
        context.now = max(context.now, at)
        report = context.recording.reports.get(number)
        if report is not None:
            waiting = self._waiting.pop(number, None)
            if waiting:
                self._due.extend(waiting[1:])
                self._report(waiting[0])
            elif report.interruption in ("stopped", "held"):
                self._skip_undispatched(report)
            return
        context.position, self._is_on_time = (number, LATER), context.now == at
        self._table_responses = context.recording.table_responses(number)
        if not external_events.apply_external_event(self, number):
            self._deferred_turns.append(number)

    def _skip_undispatched(self, report: RecordedAttempt) -> None:
        """Withdraw a task that was never dispatched originally. In the replay it may have been ready for an
        instant.
        """
        found = self.find((report.pairing.anchors[report.task.segment], report.task.path), Stage.ACTIVE)
        key = found and (self.x.id, found[3].segment, found[2].path, found[3].number)
        if key and key in self.stopped and key not in self.unreported:
            for visit in report.visits:
                visit.is_matched = True
            self.apply_command(c.Withdrawn(*key))

    def _catch_up(self) -> bool:
        for number in self._deferred_turns:
            self._table_responses = self.context.recording.table_responses(number)
            if external_events.apply_external_event(self, number):
                self._deferred_turns.remove(number)
                return True
        self._table_responses = {}
        return False

    def is_active(self, key: AttemptKey) -> bool:
        """Return whether the engine would accept a report of this attempt."""
        found = self.find(self.context.place_of(key[1], key[2]), Stage.ACTIVE)
        return found is not None and found[3].number == key[3]

    def _withdraw(self) -> bool:
        """Withdraw one attempt that must stop and that no later turn reports. Return whether there was one."""
        for key in list(self.stopped):
            if not self.is_active(key):
                del self.stopped[key]
            elif not self._is_reported_later(key):
                del self.stopped[key]
                self.apply_command(c.Withdrawn(*key))
                return True
        return False

    def _is_reported_later(self, key: AttemptKey) -> bool:
        if key in self.unreported:
            report = self.unreported[key].report
            return report is not None and (report.interruption != "open" or report.turn >= self._next)
        visit = self.context.recording.peek(self.context.place_of(key[1], key[2]))
        return visit is not None and bool(visit.report.interruption) and visit.report.turn >= self._next

    def _report(self, replayed: ReplayedTask) -> None:
        context, report, key = self.context, replayed.report, replayed.key
        self.unreported.pop(key, None)
        if not self.is_active(key):
            return
        context.position = replayed.position
        move: Any = report.move if report is not None else None
        if report is not None and report.interruption != "open":
            self._is_on_time = context.now == report.at and not replayed.waits_differently
            self._table_responses = context.recording.table_responses(report.turn)
        if (
            report is not None
            and replayed.is_interrupted
            and report.interruption == "stopped"
            and key not in self.stopped
        ):
            self.run_again(replayed)
        elif replayed.is_interrupted and isinstance(move, c.ParkAttempts):
            self.apply_command(c.ParkAttempts(move.breaker, [key]))
        elif replayed.is_interrupted and isinstance(move, c.Lost | c.AttemptWithheld | c.Withdrawn):
            self.apply_command(replace(move, segment=key[1], attempt=key[3]))
        else:
            node, held_us = getattr(move, "node", None), getattr(move, "held_us", 0)
            heartbeat = context.session.decryptor.value(getattr(move, "heartbeat", None))
            if key[1] == context.definition.program.function_segment and not replayed.is_interrupted:
                replayed.result = run_turn(context, replayed, self.x)
            event_at = getattr(move, "event_at", None) if self._is_on_time else None
            self.apply_command(c.Completed(*key, replayed.result, heartbeat, node, held_us, event_at))
            if replayed.result.wait is not None:
                self._note_wait(context.place_of(key[1], key[2]), replayed.result.wait.name or "")

    def run_again(self, replayed: ReplayedTask) -> None:
        """Run a task that originally did not start or finish, but now would."""
        self._last_replayed = self._replay(replayed.task)
        self.take(replayed.task, self._last_replayed.result)

    def _note_wait(self, place: StepInRound, name: str) -> None:
        self._awaited[place] = name
        found = self.find(place, Stage.CHILD)
        if found is None:
            return
        child = self.children[place] = self._replay_child(found[3].name or "")
        is_unrecorded = self.context.recording.last_turns.get((m.ChildEnded, place), 0) < self._next
        if child is not None and child.differs and child.event is None:
            self.end_branch(place)
        elif child is not None and child.event and child.differs and is_unrecorded and child.ended_naturally:
            self.schedule_at(child.event.at, place)

    def _replay_child(self, id: str) -> ReplayEnd | None:
        """Replay a child once, including its retries. A step that continues the child gets its last outcome."""
        if id not in self._replayed_children:
            child = self._replayed_children[id] = self._child(
                id, self.context.global_position(self.context.position)
            )
            return child
        child = self._replayed_children[id]
        return child and ReplayEnd(child.last, child.differs)

    def _fire(self, own: tuple[float, int, TimerSet | StepInRound]) -> None:
        due, _, timer = own
        context, x = self.context, self.x
        if x.status or (isinstance(timer, TimerSet) and timer not in self.timers):
            return
        if isinstance(timer, TimerSet):
            place = context.place_of(timer.key.segment, timer.key.path)
            found = self.find(place)
            if found is None or found[3].number != timer.key.attempt or place in self.ended_branches:
                return
            is_open = found[3].stage in (Stage.SIGNAL, Stage.CHILD, Stage.DEAD, Stage.LOOP)
            if (
                is_open
                and due > self._next_turn_time()
                and (c.TimerFired, place) not in context.recording.last_turns
            ):
                return  # it is unknown what would have arrived by then
        if 0 < x.deadline <= due and not self.ended_branches:
            context.now = max(context.now, x.deadline)
            self.apply_command(c.TimerFired(x.id, -1, (), 0))
            return
        context.now = max(context.now, due)
        if isinstance(timer, TimerSet):
            del self.timers[timer]
            self.apply_command(c.TimerFired(x.id, timer.key.segment, timer.key.path, timer.key.attempt))
        else:
            self.end_child(timer, None)


def _no_chance() -> float:
    return 0.0
