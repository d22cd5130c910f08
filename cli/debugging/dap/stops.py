"""Lists the points in a recording at which an editor can stop, in stepping order. Pure.

The steps of one round are in the order in which they reported. Loop rounds and child executions follow their step as
nested frames, one after another even if they ran concurrently. Parallel branches become lanes, which are shown as
threads.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, Literal

from node.coordinator.state.state import StoredDefinition
from node.errors import NotFound, TooLarge
from node.features.debugging.recordings.inspector import ExecutionInspector, ExecutionPosition
from node.features.debugging.recordings.jobs import RecordingReader
from node.features.debugging.recordings.ledger import LoopRound, Path, RecordedStepRun
from node.features.debugging.recordings.ledger_builder import step_of
from node.language.messages import BREAKPOINT

stops_max: Final = 500_000
depth_max: Final = 100
"""The maximum nesting depth of rounds and children."""

REPLAY_ENDS: Final = "replay_ends"
"""The error code with which a replay's recording shows that a branch ended early."""
_FAILURES: Final = ("attempt_failed", "step_failed", "step_dead_lettered")

StopKind = Literal["before", "failed", "end"]
Lane = tuple[tuple[int, str], ...]
"""A parallel branch, as the depth and first step of each branching that leads to it. `()` is the main lane."""
StopOrder = tuple[int, int]
"""A (turn, step number) pair within one execution. Smaller values happened earlier."""
StopKey = tuple[str, str, Path, StopKind, int]
"""Identifies a stop across replays: execution, step, round, kind and attempt number."""


@dataclass(slots=True, eq=False)
class DebugStop:
    """A point before a step's attempt, after a failed attempt, or at the end of the execution."""

    execution: str
    kind: StopKind
    position: ExecutionPosition
    order: StopOrder
    definition: StoredDefinition
    error: str = ""
    is_final: bool = False  # this failure is not retried automatically
    ends_replay: bool = False  # not a real failure: the recording has no response for the step
    nth: int = 1
    index: int = 0
    after: int = 0  # index of the first later stop that is not nested in this one
    outer: DebugStop | None = None  # the loop, or the step that has started this execution
    depth: int = 0
    lane: Lane = ()
    since: int = 0  # the index at which its lane starts

    @property
    def step(self) -> str:
        """The step ID, or "" for the end."""
        return self.position.step or ""

    @property
    def key(self) -> StopKey:
        return self.execution, self.step, self.position.path, self.kind, self.nth

    @property
    def is_function(self) -> bool:
        """Whether the step is the function of a code workflow."""
        plan = self.definition.plan
        return plan.code_step is not None and plan.step_ids[plan.code_step] == self.step

    def frames(self) -> list[DebugStop]:
        """Return this stop and its enclosing stops, innermost first."""
        found = [self]
        while found[-1].outer is not None:
            found.append(found[-1].outer)
        return found


def stops_of(reader: RecordingReader, id: str) -> list[DebugStop]:
    """Return the stops of an execution and its children, with its end last. Raises `NotRecorded` or `TooLarge`."""
    sequencer, inspector = _StopSequencer(reader), ExecutionInspector(reader, id)
    last = inspector.resolve_event(None)
    sequencer.execution(id, None)
    count, turns = len(sequencer.stops), inspector.timeline.turns
    end = DebugStop(id, "end", ExecutionPosition(last, None), (len(turns) + 1, 0), turns[-1].base.definition)
    end.index, end.after = count, count + 1
    return [*sequencer.stops, end]


def _is_attempt(run: RecordedStepRun) -> bool:
    """Return whether a run counts as an attempt. One that paused at a breakpoint does not, since it runs again."""
    return run.result.wait is None or run.result.wait.kind != BREAKPOINT


class _ExecutionStops:
    """The stops of one execution by round, before they are numbered."""

    def __init__(self, reader: RecordingReader, id: str) -> None:
        self.id = id
        self.inspector = ExecutionInspector(reader, id)
        self.stops: dict[LoopRound | None, list[DebugStop]] = defaultdict(list)
        self.rounds: dict[DebugStop, list[LoopRound]] = defaultdict(list)
        self.children: dict[DebugStop, list[str]] = defaultdict(list)
        self._attempts: dict[tuple[LoopRound | None, str], list[DebugStop]] = defaultdict(list)
        self._failures: dict[tuple[LoopRound | None, str, int], DebugStop] = {}
        self._numbers: dict[bytes, dict[str, int]] = {}
        ledger, timeline = self.inspector.ledger, self.inspector.timeline
        for (round, step), runs in ledger.runs.items():
            for run in filter(_is_attempt, runs):
                self._note_run(
                    ExecutionPosition(min(run.seq, timeline.last), round, step, run), run, run is runs[-1]
                )
        self._note_events()
        for round in [each for each in ledger.rounds if not each.is_handler]:
            self.rounds[self._owning_stop(round.outer, round.loop, round.turn)].append(round)
        for (round, step), children in ledger.children.items():
            for seq, child in children:
                turn = timeline.turn_of(min(seq, timeline.last))
                self.children[self._owning_stop(round, step, turn)].append(child)
        for stops in self.stops.values():
            stops.sort(key=lambda stop: (stop.order, stop.kind))

    def _note_run(self, position: ExecutionPosition, run: RecordedStepRun, is_last: bool) -> None:
        result, number = run.result, self._number(position.step, run.turn)
        has_failed = result.error is not None and number not in result.outputs
        has_started = number in result.outputs or has_failed or (result.wait or result.spawn) is not None
        program, at = self._definition(run.turn).program, run.task.segment
        # Otherwise it is only resuming from a wait. A race receives its winner in the same way.
        is_first_turn = at == program.function_segment and not self._attempts[None, position.step or ""]
        if is_first_turn or (
            has_started
            and (run.task.resume is None or at in program.races or program.segments[at].steps[0] != number)
        ):
            self._add("before", position, (run.turn, number))
        if has_failed and result.error is not None:
            stop = self._fail(position, run.turn, result.error.message)
            stop.is_final, stop.ends_replay = is_last, result.error.code == REPLAY_ENDS

    def _note_events(self) -> None:
        """Add stops for steps that never reported, and for failures that no runner reported."""
        inspector, timeline = self.inspector, self.inspector.timeline
        for event in timeline.events[: timeline.last]:
            if event.type not in (*_FAILURES, "step_scheduled") or event.step is None:
                continue
            if step_of(inspector.loops(event.seq), event) != event.step:
                continue  # the inner step that failed the loop has its own stop
            position, turn = inspector.find(event.seq, event.path, event.step), timeline.turn_of(event.seq)
            if position is None:
                continue
            key = position.round, event.step
            if event.type in _FAILURES:
                stop = self._fail(position, turn, str(event.detail.get("message", "")))
                stop.is_final = event.type != "attempt_failed"
            elif not any(map(_is_attempt, inspector.ledger.runs.get(key, ()))) and not self._attempts.get(
                key
            ):
                self._add("before", position, (turn + 1, -1), turn)

    def _fail(self, position: ExecutionPosition, turn: int, error: str) -> DebugStop:
        key = position.round, position.step or "", turn
        if key not in self._failures:
            self._failures[key] = self._add("failed", position, (turn, self._number(position.step, turn)))
            self._failures[key].error = self.inspector.reader.decrypt_text(error)
        return self._failures[key]

    def _owning_stop(self, round: LoopRound | None, step: str, turn: int) -> DebugStop:
        """Return the attempt that started a round or child in this turn. One is added for rounds that a
        fork inherited.
        """
        attempts = self._attempts[round, step]
        if not attempts:
            timeline = self.inspector.timeline
            seq = max(1, min(timeline.turns[turn].first, timeline.last))
            self._add("before", ExecutionPosition(seq, round, step), (turn, self._number(step, turn)))
        return next((stop for stop in reversed(attempts) if stop.order[0] <= turn), attempts[0])

    def _add(
        self, kind: StopKind, position: ExecutionPosition, order: StopOrder, turn: int | None = None
    ) -> DebugStop:
        stop = DebugStop(self.id, kind, position, order, self._definition(order[0] if turn is None else turn))
        round = position.round  # No step encloses a handler, so its steps are listed at the top level.
        self.stops[None if round is not None and round.is_handler else round].append(stop)
        if kind == "before":
            self._attempts[position.round, stop.step].append(stop)
        return stop

    def _definition(self, turn: int) -> StoredDefinition:
        return self.inspector.timeline.turns[turn].base.definition

    def _number(self, step: str | None, turn: int) -> int:
        plan = self._definition(turn).plan
        if plan.hash not in self._numbers:
            self._numbers[plan.hash] = {id: number for number, id in enumerate(plan.step_ids)}
        return self._numbers[plan.hash].get(step or "", -1)


class _StopSequencer:
    """Numbers the stops, and gives them their frames and lanes."""

    def __init__(self, reader: RecordingReader) -> None:
        self.stops: list[DebugStop] = []
        self._reader = reader
        self._seen: set[str] = set()
        # counts continue when a round restarts
        self._counts: dict[tuple[str, str, Path, StopKind], int] = defaultdict(int)
        self._graphs: dict[bytes, dict[str, list[str]]] = {}

    def execution(self, id: str, outer: DebugStop | None) -> None:
        if id in self._seen:
            return
        self._seen.add(id)
        try:
            if self._reader.timeline(id).last:
                self._round(_ExecutionStops(self._reader, id), None, outer)
        except NotFound:
            pass  # a child that its exporter could not read is stepped over

    def _round(self, execution: _ExecutionStops, round: LoopRound | None, outer: DebugStop | None) -> None:
        depth, began = 0 if outer is None else outer.depth + 1, len(self.stops)
        main = () if outer is None else outer.lane
        latest: dict[str, DebugStop] = {}  # by step
        tails: dict[Lane, DebugStop] = {}
        for stop in execution.stops.get(round, ()):
            if len(self.stops) >= stops_max or depth > depth_max:
                raise TooLarge(
                    f"an editor can step through {stops_max} steps (stops_max), {depth_max} deep (depth_max); this"
                    " execution has more: use `thaiyyal-node debug inspect`"
                )
            before = [latest[stop.step]] if stop.step in latest else list(self._predecessors(stop, latest))
            free = [each for each in before if tails[each.lane] is each]
            if free:
                continued = min(free, key=lambda each: (len(each.lane), each.since, each.index))
                stop.lane, stop.since = continued.lane, continued.since
            elif stop.step in latest:
                stop.lane, stop.since = before[0].lane, before[0].since
            elif not tails:
                stop.lane, stop.since = main, 0 if outer is None else outer.since
            else:
                stop.lane = (*main, (depth, stop.step))
                stop.since = max([each.after for each in before], default=began)
            self._counts[stop.key[:4]] += 1
            stop.nth, stop.index = self._counts[stop.key[:4]], len(self.stops)
            stop.outer, stop.depth = outer, depth
            latest[stop.step] = tails[stop.lane] = stop
            self.stops.append(stop)
            for inner in execution.rounds.get(stop, ()):
                self._round(execution, inner, stop)
            for child in execution.children.get(stop, ()):
                self.execution(child, stop)
            stop.after = len(self.stops)

    def _predecessors(self, stop: DebugStop, latest: dict[str, DebugStop]) -> Iterator[DebugStop]:
        """Yield the stops of the nearest upstream steps that have run."""
        graph = self._graph(stop.definition)
        waiting, seen = list(graph.get(stop.step, ())), set()
        while waiting:
            step = waiting.pop()
            if step in seen:
                continue
            seen.add(step)
            if step in latest:
                yield latest[step]
            else:
                waiting += graph[step]

    def _graph(self, definition: StoredDefinition) -> dict[str, list[str]]:
        """Map each step to its direct predecessors."""
        plan = definition.plan
        if plan.hash not in self._graphs:
            ids, segments = plan.step_ids, plan.segments
            graph = self._graphs[plan.hash] = {id: [] for id in ids}
            for segment in segments:
                for earlier, later in zip(segment.steps, segment.steps[1:], strict=False):
                    graph[ids[later]].append(ids[earlier])
            for edge in plan.edges:
                source, target = segments[edge.source_segment], segments[edge.target_segment]
                if source.scope == target.scope:
                    graph[ids[target.steps[0]]].append(ids[source.steps[-1]])
        return self._graphs[plan.hash]
