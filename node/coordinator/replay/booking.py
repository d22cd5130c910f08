"""Goes through the turns of a timeline once, and enters what each has brought in the ledger. Pure.

What the history tells stands at its event. What it does not tell, as of a loop that is summed up, stands at the next.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator
from typing import Final
from weakref import WeakKeyDictionary

from node.coordinator.engine import ExecutionEvent
from node.coordinator.replay.answers import RoundStatus
from node.coordinator.replay.ledger import Edit, Ledger, Path, Round, Run, Write
from node.coordinator.replay.player import Edited, LoopBegun, Passed, Ran, RoundBegun, RoundEnded
from node.coordinator.replay.timeline import Result, Timeline
from node.coordinator.run.moves import About, Image, Spawned
from node.coordinator.run.values import NIL
from node.coordinator.state.program import Program
from node.coordinator.state.state import Body, Execution, Scope, Stage, scopes_of
from node.values.references import fields_of, object_of
from workflow import codec
from workflow.level2.plan import ITEM
from workflow.messages import BREAKPOINT

_SHARING_TYPES: Final = frozenset(
    {"variable", "counter", "accumulator", "context_variable", "context_constant"}
)
_CHILD: Final = "child "
_OUTER: Final = codec.encode("outer")

_ledgers: Final[WeakKeyDictionary[Timeline, Ledger]] = WeakKeyDictionary()


def ledger_of(timeline: Timeline) -> Ledger:
    """Of one that is computed to its end. Made when it is first asked for."""
    if timeline not in _ledgers:
        _ledgers[timeline] = _Booking(timeline).ledger
    return _ledgers[timeline]


def loop_of_body(program: Program, body: int) -> str:
    """The step whose body it is; "" for the root."""
    return program.plan.step_ids[program.segments[program.loop_of[body]].steps[0]] if body else ""


def loops_of_steps(program: Program) -> dict[str, str]:
    """For each step the innermost loop around it; "" for none."""
    ids = program.plan.step_ids
    return {ids[step]: loop_of_body(program, each.scope) for each in program.segments for step in each.steps}


def depth_of(loops: dict[str, str], step: str) -> int:
    """How many loops are around it."""
    return 1 + depth_of(loops, loops[step]) if loops[step] else 0


def step_of(loops: dict[str, str], event: ExecutionEvent) -> str | None:
    """That which stands in the round of an event: the failure of a loop names the step inside that is to blame."""
    step = event.step if event.step in loops else None
    while step is not None and depth_of(loops, step) > len(event.path):
        step = loops[step]
    return step


def _half_done(scope: Scope) -> Iterator[Body]:
    """The rounds that a fork goes on with, once their loops do."""
    for kept in (scope.kept or {}).values():
        for body in (kept.begun or {}).values():
            yield body
            yield from _half_done(body)


class _Booking:
    """The state of that one pass."""

    def __init__(self, timeline: Timeline) -> None:
        self.ledger = Ledger()
        self._timeline = timeline
        self._rounds: dict[tuple[str, Path], dict[int, Round]] = defaultdict(dict)
        """Those that count, by loop and the path around it."""
        self._open: dict[Round | None, dict[Round, None]] = defaultdict(dict)  # by the round around
        self._steps: dict[Round | None, dict[str, None]] = defaultdict(dict)  # that have had a result
        self._failed: set[tuple[str, Path]] = set()
        """Rounds in which a step has failed for good. Others that do not end well were stopped."""
        self._write: Write | None = None
        self._undone: tuple[str, Write | None] | None = None
        """When this step is scheduled again, only the writes up to that one count."""
        results: dict[int, list[Result]] = defaultdict(list)
        for result in timeline.results:
            results[result.turn].append(result)
        program = None
        for self._number, self._turn in enumerate(timeline.turns):
            if self._turn.base.definition.program is not program:
                program = self._program = self._turn.base.definition.program
                self._ids, self._loops = program.plan.step_ids, loops_of_steps(program)
                self._types = dict(zip(self._ids, program.plan.step_types, strict=True))
            self._events = timeline.events[self._turn.first - 1 : self._turn.last]
            self._book(results.get(self._number, []))

    def _book(self, results: list[Result]) -> None:
        turn = self._turn
        self._firsts = {(event.step, event.path): event.seq for event in reversed(self._events)}
        self._spans: dict[tuple[str, Path], tuple[int, int]] = {}
        """The first and the last event of this turn in each round."""
        if turn.passed or isinstance(turn.move, Image):
            for event in self._events:
                self._note_span(event)
        for event in self._events:
            if event.type == "step_failed" and (step := step_of(self._loops, event)) is not None:
                self._failed.add((self._loops[step], event.path))
        if isinstance(turn.move, Image):
            self._book_image(self._timeline.after(self._number), results)
            if turn.move.inherited is not None:
                self._book_items(turn.move.inherited.spawned)
        else:
            if turn.ran is not None:
                self._book_report(turn.ran, results)
            for result in results:
                self._enter(self._round_of(result.step, result.path), result)
            for passed in turn.passed:
                self._book_passed(passed)
        for each in turn.move.taken or ():
            if each.about == About.CHILD and isinstance(each.answer, str):
                self._note_child(self._first_step(each.segment), each.path, turn.first, each.answer)
        for event in self._events:
            self._book_event(event)

    def _book_report(self, ran: Ran, results: list[Result]) -> None:
        task, report = ran.task, ran.result
        steps = self._program.segments[task.segment].steps
        round = self._round_of(self._ids[steps[0]], task.path)
        by_step = {result.step: result for result in results if result.how in ("ran", "failed")}
        blamed = report.error.node if report.error is not None else None
        is_stopped = report.wait is not None and report.wait.kind == BREAKPOINT
        self._undo([self._ids[steps[0]]], self._turn.first)  # a task runs again after a breakpoint
        before = self._write
        for number in steps:
            step = self._ids[number]
            if step in by_step or step == blamed or (number == steps[0] and not by_step and not is_stopped):
                seq = self._told(step, task.path)
                edit = self.ledger.edit(round, step, seq)
                self.ledger.runs[round, step].append(Run(seq, self._number, task, report, edit, self._write))
            if step in by_step:
                self._note_write(by_step[step])
        if (report.error is not None or is_stopped) and self._write is not before:
            self._undone = self._ids[steps[0]], before

    def _undo(self, steps: Collection[str], seq: int) -> None:
        """These begin anew."""
        if self._undone is not None and self._undone[0] in steps:
            self._write, self._undone = self._undone[1], None
            self.ledger.writes.append((seq, self._write))

    def _book_passed(self, passed: Passed) -> None:
        turn = self._turn
        if isinstance(passed, LoopBegun):
            rounds = self._rounds[self._first_step(passed.segment), passed.path]
            for index in rounds.keys() - passed.kept if passed.kept is not None else ():
                rounds.pop(index).gone = turn.first
        elif isinstance(passed, RoundBegun):
            self._begin(passed)
        elif isinstance(passed, RoundEnded):
            round = self._round(loop_of_body(self._program, passed.body), passed.path)
            seq = self._spans.get((round.loop, round.path), (0, turn.first))[1]
            self._end(round, seq, "completed" if passed.is_well else self._ill_end(round))
            self._failed.discard((round.loop, round.path))
        elif isinstance(passed, Edited):
            self._note_input(passed.step, passed.path, passed.value)
        else:
            self._note_edit(passed.segment, passed.path, passed.edited)

    def _ill_end(self, round: Round) -> RoundStatus:
        """A history that is nearly full does not tell each failure of a loop that is summed up: its report does."""
        ran = self._turn.ran
        is_reported = (
            ran is not None
            and ran.result.error is not None
            and ran.task.path[: len(round.path)] == round.path
        )
        return "failed" if is_reported or (round.loop, round.path) in self._failed else "cancelled"

    def _book_image(self, x: Execution, results: list[Result]) -> None:
        """Nobody has seen how it came to be so: it is held against what the ledger has."""
        was_open = {round for rounds in self._open.values() for round in rounds}
        for loop, path in self._spans:
            self._round(loop, path)
        rounds = {}
        scopes = [*scopes_of(x), *(_half_done(x) if self._number == 0 else ())]
        for scope in sorted(scopes, key=lambda scope: len(scope.path)):
            round = None
            if isinstance(scope, Body):
                round = self._round(loop_of_body(self._program, scope.body), scope.path)
                round.item = round.item or scope.item
                self._go_on(round, self._turn.first)
            rounds[round] = scope
        for result in sorted(results):
            self._enter(self._round_of(result.step, result.path), result)
            if self._number == 0:
                self._note_write(result)
        if self._number == 0 and x.shared is not None:
            self._write = Write(self._write, None, brought=x.shared)
            self.ledger.writes.append((max([1, *[result.seq for result in results]]), self._write))
        for round, scope in rounds.items():
            self._align(round, scope.outputs, self._turn.first)
            self._book_attempts(scope)
        for round in [round for each in self._open.values() for round in each if round not in rounds]:
            seq = self._spans.get((round.loop, round.path), (0, self._turn.first))[1]
            self._end(round, seq, "cancelled" if round in was_open else "completed")

    def _book_items(self, spawns: list[Spawned]) -> None:
        """Of the rounds that a fork has brought."""
        for each in sorted(spawns, key=lambda each: len(each.path)):
            rounds = self._rounds[each.step, each.path]
            for index, item in enumerate(each.spawn.items, each.first):
                if (round := rounds.get(index)) is not None:
                    outer = _OUTER, (None if round.outer is None else round.outer.item) or NIL
                    round.item = object_of([*(fields_of(item) or ()), outer]) if each.spawn.is_bare else item

    def _book_attempts(self, scope: Scope) -> None:
        for segment, attempt in scope.attempts.items():
            self._note_edit(segment, scope.path, attempt.edited)
            given = attempt.stop.inputs if attempt.stop is not None else {}
            for step in self._edited_in_task(segment):
                self._note_input(step, scope.path, given.get(step))
            if attempt.stage == Stage.CHILD and attempt.name:
                self._note_child(self._first_step(segment), scope.path, self._turn.last, attempt.name)

    def _book_event(self, event: ExecutionEvent) -> None:
        if event.type == "step_scheduled":
            self._undo(event.detail["steps"], event.seq)
        elif event.type == "step_waiting":
            if event.step in self._loops and str(event.detail["waits_for"]).startswith(_CHILD):
                self._note_child(event.step, event.path, event.seq, event.detail["waits_for"][len(_CHILD) :])
        elif event.type in ("execution_failed", "execution_cancelled", "execution_terminated"):
            for round in list(self._open[None]):
                self._end(round, event.seq, "cancelled")

    # ---- rounds

    def _note_span(self, event: ExecutionEvent) -> None:
        loop, path = self._loops.get(step_of(self._loops, event) or "", ""), event.path
        while loop and path:
            self._spans[loop, path] = self._spans.get((loop, path), (event.seq,))[0], event.seq
            loop, path = self._loops[loop], path[:-1]

    def _round_of(self, step: str, path: Path) -> Round | None:
        return self._round(self._loops[step], path) if path else None

    def _round(self, loop: str, path: Path) -> Round:
        """That which counts; it begins in this turn if there is none."""
        outer = self._round_of(loop, path[:-1])
        rounds = self._rounds[loop, path[:-1]]
        round = rounds.get(path[-1])
        if round is None or round.outer is not outer:
            began = self._began(loop, path)
            round = rounds[path[-1]] = Round(loop, path, outer, None, began=began, turn=self._number)
            self.ledger.rounds.append(round)
            self.ledger.by_path[path].append(round)
            self._open[outer][round] = None
        return round

    def _began(self, loop: str, path: Path) -> int:
        return self._spans.get((loop, path), (max(self._turn.first, self._turn.last),))[0]

    def _begin(self, begun: RoundBegun) -> None:
        loop, path = loop_of_body(self._program, begun.body), begun.path
        seq = self._began(loop, path)
        if begun.outputs is None and (earlier := self._rounds[loop, path[:-1]].pop(path[-1], None)):
            earlier.gone = seq
        round = self._round(loop, path)
        round.item = begun.item
        if begun.outputs is not None:
            self._go_on(round, seq)
            self._align(round, begun.outputs, seq)
            for segment in self._program.bodies[begun.body].segments:
                self._note_edit(segment, path, None)
                for step in self._edited_in_task(segment):
                    self._note_input(step, path, None)

    def _go_on(self, round: Round, seq: int) -> None:
        if round.statuses[-1][1] != "running":
            round.statuses.append((max(seq, round.statuses[-1][0]), "running"))
            self._open[round.outer][round] = None

    def _end(self, round: Round, seq: int, status: RoundStatus) -> None:
        if round not in self._open[round.outer]:
            return
        del self._open[round.outer][round]
        round.statuses.append((max(seq, round.statuses[-1][0]), status))
        for inner in list(self._open.get(round, ())):
            self._end(inner, seq, status if status == "completed" else "cancelled")

    # ---- values

    def _enter(self, round: Round | None, result: Result) -> None:
        self.ledger.results[round, result.step].append(result)
        self.ledger.news[result.seq].append((round, result))
        self._steps[round][result.step] = None

    def _align(self, round: Round | None, outputs: dict[int, bytes], seq: int) -> None:
        """These are all the results that the round has."""
        values = {self._ids[step]: value for step, value in outputs.items()}
        path = () if round is None else round.path
        for step in [*self._steps[round], *sorted(values.keys() - self._steps[round].keys())]:
            known, value = self.ledger.results[round, step], values.get(step, b"")
            if not known or known[-1].value != value:
                since = max(seq, known[-1].seq if known else self._told(step, path))
                self._enter(round, Result(since, self._number, step, path, value, "kept"))

    def _note_write(self, result: Result) -> None:
        if not result.path and self._types[result.step] in _SHARING_TYPES:
            self._write = Write(self._write, result, self._types[result.step])
            self.ledger.writes.append((result.seq, self._write))

    def _note_edit(self, segment: int, path: Path, edited: bytes | None) -> None:
        if isinstance(self._program.edit_place(segment), int):
            self._note_input(self._first_step(segment), path, edited)

    def _edited_in_task(self, segment: int) -> list[str]:
        """The steps whose edits an attempt has in its `stop`."""
        steps = (
            ()
            if isinstance(self._program.edit_place(segment), int)
            else self._program.segments[segment].steps
        )
        return [self._ids[step] for step in steps]

    def _note_input(self, step: str, path: Path, edited: bytes | None) -> None:
        round, seq = self._round_of(step, path), self._told(step, path)
        known = self.ledger.edit(round, step, seq)
        if (known and known.value) == edited:
            return
        place = self._program.input_place(self._ids.index(step))
        if isinstance(place, int):
            source = ITEM if place < 0 else self._ids[place]
            self.ledger.edits[round, step].append(Edit(seq, source, edited or b""))

    def _note_child(self, step: str, path: Path, seq: int, id: str) -> None:
        known = self.ledger.children[self._round_of(step, path), step]
        if not known or known[-1][1] != id:
            known.append((seq, id))

    def _told(self, step: str, path: Path) -> int:
        """The first event of this turn that is about the step, or else its first."""
        return self._firsts.get((step, path), self._turn.first)

    def _first_step(self, segment: int) -> str:
        return self._ids[self._program.segments[segment].steps[0]]
