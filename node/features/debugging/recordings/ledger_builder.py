"""Builds the `ExecutionLedger` of a timeline in a single pass over its turns. Pure.

A change that appears in the history is recorded at its own event. A change that does not, such as one inside a
summarized loop, is recorded at the next event.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator
from typing import Final
from weakref import WeakKeyDictionary

from node.coordinator.engine import ExecutionEvent
from node.coordinator.run.encoded_values import NIL
from node.coordinator.run.recordings.recorded_events import LookupKind, RecordSnapshot, SpawnedLoop
from node.coordinator.state.executions.execution import Execution, LoopBody, Scope, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scopes_of
from node.features.debugging.recordings.ledger import (
    FINALLY,
    UNDO,
    ExecutionLedger,
    InputEdit,
    LoopRound,
    Path,
    RecordedStepRun,
    SharedStateWrite,
    enclosing_rounds,
)
from node.features.debugging.recordings.player import (
    AcceptedReport,
    InputEdited,
    LoopStarted,
    RoundEnded,
    RoundStarted,
    ScopeChange,
)
from node.features.debugging.recordings.responses import RoundStatus
from node.features.debugging.recordings.timeline import Timeline, TimelineResult
from node.language import codec
from node.language.messages import BREAKPOINT
from node.language.v2.plan import ITEM
from node.values.references import fields_of, object_of

_SHARED_STATE_STEP_TYPES: Final = frozenset(
    {"variable", "counter", "accumulator", "context_variable", "context_constant"}
)
_CHILD: Final = "child "
_OUTER: Final = codec.encode("outer")

_ledgers: Final[WeakKeyDictionary[Timeline, ExecutionLedger]] = WeakKeyDictionary()


def ledger_of(timeline: Timeline) -> ExecutionLedger:
    """Return the ledger of a fully computed timeline. It is built on first use and cached."""
    if timeline not in _ledgers:
        _ledgers[timeline] = _LedgerBuilder(timeline).ledger
    return _ledgers[timeline]


def loop_of_body(program: Program, body: int) -> str:
    """Return the ID of the step that owns `body`, or "" for the root scope. A handler has a pseudo-loop."""
    if body in program.handlers:
        return (
            FINALLY if program.bodies[body].is_finally else program.first_steps[program.loop_of[body]] + UNDO
        )
    return program.plan.step_ids[program.segments[program.loop_of[body]].steps[0]] if body else ""


def loops_of_steps(program: Program) -> dict[str, str]:
    """Map each step and each pseudo-loop to its innermost enclosing loop, or to "" if it has none."""
    ids, scope_of = program.plan.step_ids, program.scope_of
    loops = {ids[step]: loop_of_body(program, each.scope) for each in program.segments for step in each.steps}
    for body, at in program.handlers.items():
        loops[loop_of_body(program, body)] = loop_of_body(program, scope_of[at])
    return loops


def depth_of(loops: dict[str, str], step: str) -> int:
    """Return the number of loops that enclose the step."""
    return 1 + depth_of(loops, loops[step]) if loops[step] else 0


def step_of(loops: dict[str, str], event: ExecutionEvent) -> str | None:
    """Return the step that the event refers to at the depth of the event's own round.

    The failure event of a loop names the inner step that caused it. In that case the loop is returned.
    """
    step = event.step if event.step in loops else None
    while step is not None and depth_of(loops, step) > len(event.path):
        step = loops[step]
    return step


def _unfinished_rounds(scope: Scope) -> Iterator[LoopBody]:
    """Yield the partly completed rounds that a fork resumes when their loops resume."""
    for saved in (scope.kept or {}).values():
        for body in (saved.begun or {}).values():
            yield body
            yield from _unfinished_rounds(body)


class _LedgerBuilder:
    """Holds the state of the pass that fills a ledger."""

    def __init__(self, timeline: Timeline) -> None:
        self.ledger = ExecutionLedger()
        self._timeline = timeline
        self._rounds: dict[tuple[str, Path], dict[int, LoopRound]] = defaultdict(dict)
        """The current rounds, by loop and enclosing path."""
        self._open: dict[LoopRound | None, dict[LoopRound, None]] = defaultdict(dict)  # by enclosing round
        # steps that have had a result
        self._steps: dict[LoopRound | None, dict[str, None]] = defaultdict(dict)
        self._failed: set[tuple[str, Path]] = set()
        """Rounds in which a step failed permanently. Any other unsuccessful round was cancelled."""
        self._write: SharedStateWrite | None = None
        self._pending_undo: tuple[str, SharedStateWrite | None] | None = None
        """A step and a write. When the step is scheduled again, all later writes are rolled back."""
        results: dict[int, list[TimelineResult]] = defaultdict(list)
        for result in timeline.results:
            results[result.turn].append(result)
        program = None
        for self._number, self._turn in enumerate(timeline.turns):
            if self._turn.base.definition.program is not program:
                program = self._program = self._turn.base.definition.program
                self._ids, self._loops = program.plan.step_ids, loops_of_steps(program)
                self._types = dict(zip(self._ids, program.plan.step_types, strict=True))
            self._events = timeline.events[self._turn.first - 1 : self._turn.last]
            self._record_turn(results.get(self._number, []))

    def _record_turn(self, results: list[TimelineResult]) -> None:
        turn = self._turn
        self._first_events = {(event.step, event.path): event.seq for event in reversed(self._events)}
        self._spans: dict[tuple[str, Path], tuple[int, int]] = {}
        """The first and the last event of this turn in each round."""
        if turn.scope_changes or isinstance(turn.move, RecordSnapshot):
            for event in self._events:
                self._note_span(event)
        for event in self._events:
            if event.type == "step_failed" and (step := step_of(self._loops, event)) is not None:
                self._failed.add((self._loops[step], event.path))
        if isinstance(turn.move, RecordSnapshot):
            self._record_image(self._timeline.after(self._number), results)
            if turn.move.inherited is not None:
                self._record_items(turn.move.inherited.spawned)
        else:
            if turn.ran is not None:
                self._record_report(turn.ran, results)
            for result in results:
                self._add_result(self._round_of(result.step, result.path), result)
            for change in turn.scope_changes:
                self._record_scope_change(change)
        for each in turn.move.taken or ():
            if each.about == LookupKind.CHILD and isinstance(each.answer, str):
                self._note_child(self._first_step(each.segment), each.path, turn.first, each.answer)
        for event in self._events:
            self._record_event(event)

    def _record_report(self, ran: AcceptedReport, results: list[TimelineResult]) -> None:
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
                seq = self._first_event_of(step, task.path)
                edit = self.ledger.edit(round, step, seq)
                self.ledger.runs[round, step].append(
                    RecordedStepRun(seq, self._number, task, report, edit, self._write)
                )
            if step in by_step:
                self._note_write(by_step[step])
        if (report.error is not None or is_stopped) and self._write is not before:
            self._pending_undo = self._ids[steps[0]], before

    def _undo(self, steps: Collection[str], seq: int) -> None:
        """Roll back the shared-state writes of the previous attempt if its task restarts with `steps`."""
        if self._pending_undo is not None and self._pending_undo[0] in steps:
            self._write, self._pending_undo = self._pending_undo[1], None
            self.ledger.writes.append((seq, self._write))

    def _record_scope_change(self, change: ScopeChange) -> None:
        turn = self._turn
        if isinstance(change, LoopStarted):
            rounds = self._rounds[self._first_step(change.segment), change.path]
            for index in rounds.keys() - change.kept if change.kept is not None else ():
                rounds.pop(index).discarded_at = turn.first
        elif isinstance(change, RoundStarted):
            self._start_round(change)
        elif isinstance(change, RoundEnded):
            round = self._round(loop_of_body(self._program, change.body), change.path)
            seq = self._spans.get((round.loop, round.path), (0, turn.first))[1]
            self._end(round, seq, "completed" if change.succeeded else self._unsuccessful_status(round))
            self._failed.discard((round.loop, round.path))
        elif isinstance(change, InputEdited):
            self._note_input(change.step, change.path, change.value)
        else:
            self._note_edit(change.segment, change.path, change.edited)

    def _unsuccessful_status(self, round: LoopRound) -> RoundStatus:
        """Return whether an unsuccessful round is "failed" or "cancelled".

        A nearly full history omits some failures of a summarized loop, so the task report is checked too.
        """
        ran = self._turn.ran
        is_reported = (
            ran is not None
            and ran.result.error is not None
            and ran.task.path[: len(round.path)] == round.path
        )
        return "failed" if is_reported or (round.loop, round.path) in self._failed else "cancelled"

    def _record_image(self, x: Execution, results: list[TimelineResult]) -> None:
        """Record a snapshot by comparing it with the ledger, because the moves that led to it are unknown."""
        was_open = {round for rounds in self._open.values() for round in rounds}
        for loop, path in self._spans:
            self._round(loop, path)
        rounds = {}
        scopes = [*scopes_of(x), *(_unfinished_rounds(x) if self._number == 0 else ())]
        for scope in sorted(scopes, key=lambda scope: len(scope.path)):
            round = None
            if isinstance(scope, LoopBody):
                round = self._round(loop_of_body(self._program, scope.body), scope.path)
                round.item = round.item or scope.item
                self._resume_round(round, self._turn.first)
            rounds[round] = scope
        for result in sorted(results):
            self._add_result(self._round_of(result.step, result.path), result)
            if self._number == 0:
                self._note_write(result)
        if self._number == 0 and x.shared is not None:
            self._write = SharedStateWrite(self._write, None, inherited=x.shared)
            self.ledger.writes.append((max([1, *[result.seq for result in results]]), self._write))
        for round, scope in rounds.items():
            self._align(round, scope.outputs, self._turn.first)
            self._record_attempts(scope)
        for round in [round for each in self._open.values() for round in each if round not in rounds]:
            seq = self._spans.get((round.loop, round.path), (0, self._turn.first))[1]
            self._end(round, seq, "cancelled" if round in was_open else "completed")

    def _record_items(self, spawns: list[SpawnedLoop]) -> None:
        """Record the items of the rounds that a fork inherited."""
        for each in sorted(spawns, key=lambda each: len(each.path)):
            rounds = self._rounds[each.step, each.path]
            for index, item in enumerate(each.spawn.items, each.first):
                if (round := rounds.get(index)) is not None:
                    outer = _OUTER, (None if round.outer is None else round.outer.item) or NIL
                    round.item = object_of([*(fields_of(item) or ()), outer]) if each.spawn.is_bare else item

    def _record_attempts(self, scope: Scope) -> None:
        for segment, attempt in scope.attempts.items():
            self._note_edit(segment, scope.path, attempt.edited)
            given = attempt.stop.inputs if attempt.stop is not None else {}
            for step in self._edited_in_task(segment):
                self._note_input(step, scope.path, given.get(step))
            if attempt.stage == Stage.CHILD and attempt.name:
                self._note_child(self._first_step(segment), scope.path, self._turn.last, attempt.name)

    def _record_event(self, event: ExecutionEvent) -> None:
        if event.type == "step_scheduled":
            self._undo(event.detail["steps"], event.seq)
        elif event.type == "step_waiting":
            if event.step in self._loops and str(event.detail["waits_for"]).startswith(_CHILD):
                self._note_child(event.step, event.path, event.seq, event.detail["waits_for"][len(_CHILD) :])
        elif event.type in ("execution_failed", "execution_cancelled", "execution_terminated"):
            for round in [round for rounds in self._open.values() for round in rounds]:
                self._end(round, event.seq, "cancelled")
        elif event.type == "child_started" and event.step in self._loops:
            self._note_child(event.step, event.path, event.seq, event.detail["child"])

    # ---- rounds

    def _note_span(self, event: ExecutionEvent) -> None:
        loop, path = self._loops.get(step_of(self._loops, event) or "", ""), event.path
        while loop and path:
            self._spans[loop, path] = self._spans.get((loop, path), (event.seq,))[0], event.seq
            loop, path = self._loops[loop], path[:-1]

    def _round_of(self, step: str, path: Path) -> LoopRound | None:
        return self._round(self._loops[step], path) if path else None

    def _round(self, loop: str, path: Path) -> LoopRound:
        """Return the current round at `path`, starting one in this turn if there is none."""
        outer = self._round_of(loop, path[:-1])
        rounds = self._rounds[loop, path[:-1]]
        round = rounds.get(path[-1])
        if round is None or round.outer is not outer:
            began = self._start_event(loop, path)
            round = rounds[path[-1]] = LoopRound(loop, path, outer, None, began=began, turn=self._number)
            self.ledger.rounds.append(round)
            self.ledger.by_path[path].append(round)
            self._open[outer][round] = None
        return round

    def _start_event(self, loop: str, path: Path) -> int:
        return self._spans.get((loop, path), (max(self._turn.first, self._turn.last),))[0]

    def _start_round(self, started: RoundStarted) -> None:
        loop, path = loop_of_body(self._program, started.body), started.path
        seq = self._start_event(loop, path)
        if started.outputs is None and (earlier := self._rounds[loop, path[:-1]].pop(path[-1], None)):
            earlier.discarded_at = seq
        round = self._round(loop, path)
        round.item = started.item
        if round.is_handler:
            self._align(round, started.outputs or {}, seq)
        elif started.outputs is not None:
            self._resume_round(round, seq)
            self._align(round, started.outputs, seq)
            for segment in self._program.bodies[started.body].segments:
                self._note_edit(segment, path, None)
                for step in self._edited_in_task(segment):
                    self._note_input(step, path, None)

    def _resume_round(self, round: LoopRound, seq: int) -> None:
        if round.statuses[-1][1] != "running":
            round.statuses.append((max(seq, round.statuses[-1][0]), "running"))
            self._open[round.outer][round] = None

    def _end(self, round: LoopRound, seq: int, status: RoundStatus) -> None:
        if round not in self._open[round.outer]:
            return
        del self._open[round.outer][round]
        round.statuses.append((max(seq, round.statuses[-1][0]), status))
        for inner in [each for each in self._open.get(round, ()) if not each.is_handler]:
            self._end(inner, seq, status if status == "completed" else "cancelled")

    # ---- values

    def _add_result(self, round: LoopRound | None, result: TimelineResult) -> None:
        self.ledger.results[round, result.step].append(result)
        self.ledger.results_by_event[result.seq].append((round, result))
        self._steps[round][result.step] = None

    def _align(self, round: LoopRound | None, outputs: dict[int, bytes], seq: int) -> None:
        """Update the ledger so that the round's results are exactly `outputs`."""
        values = {self._ids[step]: value for step, value in outputs.items()}
        path = () if round is None else round.path
        # A compensation has copies of results. Only those that differ from the original belong to its round.
        for outer in enclosing_rounds(round.outer) if round is not None and round.is_handler else ():
            originals = {step: self.ledger.result(outer, step, seq) for step in values}
            values = {
                id: each for id, each in values.items() if (was := originals[id]) is None or was.value != each
            }
        for step in [*self._steps[round], *sorted(values.keys() - self._steps[round].keys())]:
            known, value = self.ledger.results[round, step], values.get(step, b"")
            if not known or known[-1].value != value:
                since = max(seq, known[-1].seq if known else self._first_event_of(step, path))
                self._add_result(round, TimelineResult(since, self._number, step, path, value, "kept"))

    def _note_write(self, result: TimelineResult) -> None:
        if not result.path and self._types[result.step] in _SHARED_STATE_STEP_TYPES:
            self._write = SharedStateWrite(self._write, result, self._types[result.step])
            self.ledger.writes.append((result.seq, self._write))

    def _note_edit(self, segment: int, path: Path, edited: bytes | None) -> None:
        if isinstance(self._program.editable_input_source(segment), int):
            self._note_input(self._first_step(segment), path, edited)

    def _edited_in_task(self, segment: int) -> list[str]:
        """Return the steps whose edited inputs are stored in the attempt's `stop`."""
        steps = (
            ()
            if isinstance(self._program.editable_input_source(segment), int)
            else self._program.segments[segment].steps
        )
        return [self._ids[step] for step in steps]

    def _note_input(self, step: str, path: Path, edited: bytes | None) -> None:
        round, seq = self._round_of(step, path), self._first_event_of(step, path)
        known = self.ledger.edit(round, step, seq)
        if (known and known.value) == edited:
            return
        place = self._program.paused_input_source(self._ids.index(step))
        if isinstance(place, int):
            source = ITEM if place < 0 else self._ids[place]
            self.ledger.edits[round, step].append(InputEdit(seq, source, edited or b""))

    def _note_child(self, step: str, path: Path, seq: int, id: str) -> None:
        known = self.ledger.children[self._round_of(step, path), step]
        if not known or known[-1][1] != id:
            known.append((seq, id))

    def _first_event_of(self, step: str, path: Path) -> int:
        """Return this turn's first event about the step, or the turn's first event if there is none."""
        return self._first_events.get((step, path), self._turn.first)

    def _first_step(self, segment: int) -> str:
        return self._ids[self._program.segments[segment].steps[0]]
