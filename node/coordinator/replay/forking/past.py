"""What an execution had behind it at one event, by the ids of its steps: read from the turns up to there, and from the
state that they left."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.coordinator.engine import ExecutionEvent
from node.coordinator.replay.forking.flows import Flow, Path, Place
from node.coordinator.replay.player import Ran
from node.coordinator.replay.timeline import Timeline, Turn
from node.coordinator.run.moves import About, Before, Image, Settled, Shared, Spawned
from node.coordinator.run.values import NIL
from node.coordinator.state.state import (
    PHASE_MASK,
    Attempt,
    Brought,
    Definition,
    Execution,
    Phase,
    Scope,
    Stage,
    scopes_of,
    spawn_of,
    steps_given,
)
from node.values.references import items_of
from node.values.sealed import is_opaque
from workflow import codec
from workflow.messages import SegmentPlan, Spawn, StepError

FlowOf = Callable[[Definition], Flow]
_OUTCOMES: Final = frozenset(
    {"step_completed", "step_failed", "attempt_failed", "step_dead_lettered", "dead_letter_resolved"}
)
_SOONEST_S: Final = 1e-3


class Ended(NamedTuple):
    """Of the rounds that a loop has asked for last. `results`: b"" where there is none. `failed` None: it is not known
    which those are."""

    first: int
    results: list[bytes]
    failed: Collection[int] | None
    last_error: StepError | None


class Past:
    """Owner of its tables; `at_event` and `of_record` fill them."""

    def __init__(self, flow: Flow, time: float) -> None:
        self.flow, self.time = flow, time
        """Its definition then, and the cluster time."""
        self.settled: dict[Place, Settled] = {}
        self.midway: dict[Place, bytes] = {}
        """Results of steps that only compute, in tasks that had not ended well."""
        self.failed: set[Place] = set()
        self.spawned: dict[Place, list[Spawned]] = {}
        self.ended: dict[Place, Ended] = {}
        self.under_way: dict[Place, Brought] = {}
        """By the step that an attempt stands for."""
        self.states: list[Shared] = []
        self.signals: dict[str, list[bytes]] = {}
        self.completed: dict[Place, ExecutionEvent] = {}

    @classmethod
    def of_record(cls, x: Execution, flow: Flow) -> Past:
        """Of one without attempts."""
        past = cls(flow, x.created_at)
        past._read_settled(x, x, flow)
        return past

    @classmethod
    def at_event(cls, timeline: Timeline, at: int, flow_of: FlowOf) -> Past:
        """`at` is from 1 to `timeline.last`."""
        number = timeline.turn_of(at)
        turn = timeline.turns[number]
        past = cls(flow_of(turn.base.definition), turn.move.at)
        past.completed = {
            (event.step, event.path): event
            for event in timeline.events[:at]
            if event.type == "step_completed" and event.step is not None
        }
        is_whole = at >= _decisive(timeline, number)
        last = number if is_whole or number == 0 else number - 1
        past._read_beginning(timeline, flow_of)
        for each in timeline.turns[1 : last + 1]:
            past._read_turn(each, flow_of)
        if not is_whole and number == 0:
            past.signals = _signals_of(timeline.after(0))
            past._cut_beginning(timeline.events[: turn.last], at)
            return past
        if not is_whole and turn.ran is not None:
            told = timeline.events[turn.first - 1 : at]
            past._read_unended(
                turn.ran, past.flow, {each.step for each in told if each.type == "step_completed"}
            )
        past._read_state(timeline, last, flow_of)
        return past

    # ---- turns ------------------------------------------------------------------------------------------------

    def _read_beginning(self, timeline: Timeline, flow_of: FlowOf) -> None:
        """A fork has what it was given."""
        turn = timeline.turns[0]
        if not isinstance(turn.move, Image):
            return
        x, inherited = timeline.after(0), turn.move.inherited
        self._read_settled(x, x, flow_of(turn.base.definition))
        if inherited is None:
            if x.shared is not None:
                self.states.append(Shared(x.shared, [id for id, path in self.settled if not path]))
            return
        for each in inherited.settled:
            known = self.settled.get((each.step, each.path))
            self.settled[each.step, each.path] = replace(each, value=known.value) if known else each
        for loop in inherited.spawned:
            self.spawned.setdefault((loop.step, loop.path), []).append(loop)
        self.states += inherited.states

    def _cut_beginning(self, events: list[ExecutionEvent], at: int) -> None:
        """Without what the history of a fork tells after this event."""
        self.ended.clear()
        self.under_way.clear()
        for event in reversed(events[at:]):
            place = event.step or "", event.path
            if event.type in ("step_completed", "step_failed", "step_skipped"):
                self.settled.pop(place, None)
            elif event.type == "step_waiting" and self.spawned.get(place):
                self.spawned[place].pop()

    def _read_turn(self, turn: Turn, flow_of: FlowOf) -> None:
        ran = turn.ran
        if ran is None and not turn.closed:
            return
        flow = flow_of(turn.base.definition)
        if ran is not None and all(each.about != About.PROBLEM for each in turn.move.taken or ()):
            self._read_report(ran, flow)
        for closed in turn.closed:
            if closed.phase != Phase.DONE:
                continue
            segment, live = flow.program.segments[closed.segment], closed.live
            if ran is not None and (ran.task.segment, ran.task.path) == closed[:2]:
                live = frozenset(ran.result.live)
                if ran.result.state is not None and not closed.path:
                    self.states.append(Shared(ran.result.state, [flow.ids[step] for step in segment.steps]))
            self._settle(flow, segment, closed.path, segment.steps, closed.outputs, live)

    def _read_report(self, ran: Ran, flow: Flow) -> None:
        task, result = ran.task, ran.result
        segment = flow.program.segments[task.segment]
        place = flow.ids[segment.steps[0]], task.path
        if flow.loop_in(segment) is not None and task.resume is not None:
            self._read_outcome(place, task.resume)
        if result.spawn is not None and flow.loop_in(segment) is not None:
            self._read_spawn(flow, place, result.spawn, goes_on=task.resume is not None)
        elif result.error is not None:
            self.failed.add((result.error.node or "", task.path))
            self._read_unended(ran, flow, flow.numbers)

    def _read_spawn(self, flow: Flow, place: Place, spawn: Spawn, *, goes_on: bool) -> None:
        known = self.spawned.get(place)
        self.ended.pop(place, None)
        self.settled.pop(place, None)
        if known and goes_on:
            known.append(Spawned(*place, known[-1].first + len(known[-1].spawn.items), spawn))
            return
        is_continued = bool(known and spawn.digest and spawn.digest == known[0].spawn.digest)
        if known and is_continued:  # A retry of a finished loop may have computed items that never ran.
            spawn = replace(spawn, items=known[0].spawn.items)
        self.spawned[place] = [Spawned(*place, 0, spawn)]
        if known and not is_continued:  # its rounds begin anew
            inside = frozenset(flow.program.steps_in(flow.segment_of[place[0]].body or 0))
            for table in (self.settled, self.midway, self.spawned, self.ended):
                for each in [each for each in table if each[0] in inside and is_within(each[1], place[1])]:
                    del table[each]

    def _read_outcome(self, place: Place, outcome: bytes) -> None:
        """All rounds have ended: see run/loops.py."""
        parts, known = items_of(outcome) or [], self.spawned.get(place)
        if len(parts) == 4 and known:
            error = None if parts[3] == NIL else StepError("", str(codec.decode(parts[3])), None)
            self.ended[place] = Ended(known[-1].first, items_of(parts[1]) or [], None if error else (), error)

    def _read_unended(self, ran: Ran, flow: Flow, completed: Collection[str | None]) -> None:
        """A wait that was over is not waited for again."""
        for step, value in ran.result.outputs.items():
            if value and step < len(flow.ids) and (id := flow.ids[step]) in completed:
                if flow.effect_of(id) == "pure":
                    self.midway[id, ran.task.path] = value
                else:
                    self.settled[id, ran.task.path] = Settled(id, ran.task.path, value)

    def _settle(
        self,
        flow: Flow,
        segment: SegmentPlan,
        path: Path,
        steps: Iterable[int],
        outputs: dict[int, bytes],
        live: Collection[int] | None,
    ) -> None:
        """`live` None: the segment is not done."""
        for step in steps:
            id, value = flow.ids[step], outputs.get(step)
            known = self.settled.get((id, path))
            if known is None or known.value != value or known.ports is None:
                has_ports = value is not None and live is not None and is_opaque(value)
                ports = _ports_taken(flow, segment, step, outputs, live or ()) if has_ports else None
                self.settled[id, path] = Settled(id, path, value, ports or None)

    # ---- the state --------------------------------------------------------------------------------------------

    def _read_state(self, timeline: Timeline, last: int, flow_of: FlowOf) -> None:
        """An execution that ends stops its waits, and lets go of its signals: these are as they were before."""
        since = max([at + 1 for at in range(last) if isinstance(timeline.turns[at].move, Before)], default=0)
        number, now = last, self.time
        if _is_ending(timeline.after(last)):
            end = bisect_left(range(last + 1), True, lo=since, key=lambda at: _is_ending(timeline.after(at)))
            number, now = max(end - 1, since), timeline.turns[end].move.at
        x, flow = timeline.after(number), flow_of(timeline.turns[number].base.definition)
        self.signals = _signals_of(x)
        for scope in scopes_of(x):
            self._read_settled(x, scope, flow)
            for segment, attempt in scope.attempts.items():
                self._read_attempt(flow, flow.program.segments[segment], scope.path, attempt, now)
        for turn in timeline.turns[number + 1 : last + 1]:
            if turn.ran is not None and turn.ran.result.error is not None:  # it gets all its tries again
                place = flow.main_step(flow.program.segments[turn.ran.task.segment]), turn.ran.task.path
                if place in self.under_way:
                    self.under_way[place] = Brought(edited=self.under_way[place].edited)

    def _read_settled(self, x: Execution, scope: Scope, flow: Flow) -> None:
        """With what is kept in it of loops, and of its origin."""
        chosen = frozenset(scope.chosen or ())
        for segment in flow.scopes.get(scope.body, ()):
            at = segment.index
            if scope.phases[flow.program.local[at]] & PHASE_MASK == Phase.DONE:
                self._settle(flow, segment, scope.path, segment.steps, scope.outputs, chosen)
                continue
            given = [step for step in steps_given(x, scope, at) if step in segment.steps]
            self._settle(flow, segment, scope.path, given, scope.outputs, None)
            place = flow.main_step(segment), scope.path
            if scope.brought and at in scope.brought:
                self.under_way[place] = scope.brought[at]
            attempt, kept = scope.attempts.get(at), (scope.kept or {}).get(at)
            if kept is not None and kept.spawn is not None:
                self._note_spawn(place, kept.items_before, kept.spawn)
            if kept is not None and kept.results:
                results = list(kept.results)
                self.ended[place] = Ended(
                    kept.items_before, results, set(kept.failed_at or ()), kept.last_error
                )
            for holder in (kept, attempt.loop if attempt is not None else None):
                for body in (holder.begun or {}).values() if holder is not None else ():
                    self._read_settled(x, body, flow)

    def _note_spawn(self, place: Place, first: int, spawn: Spawn) -> None:
        """Of a fork that has too much for its recording to begin with."""
        if not self.spawned.get(place):
            self.spawned[place] = [Spawned(*place, first, spawn)]

    def _read_attempt(
        self, flow: Flow, segment: SegmentPlan, path: Path, attempt: Attempt, now: float
    ) -> None:
        place, stage, loop = (flow.main_step(segment), path), attempt.stage, attempt.loop
        found = replace(self.under_way.get(place, Brought()), edited=attempt.edited)
        if stage != Stage.DEAD:
            found = replace(found, failures=attempt.failures)
        left_s = max(attempt.due - now, _SOONEST_S)
        if stage == Stage.BACKOFF:
            found = replace(found, backoff_s=left_s)
        elif stage in (Stage.TIMER, Stage.SIGNAL) and attempt.due:
            if attempt.expires:
                found = replace(found, expires_s=max(attempt.expires - now, _SOONEST_S))
            if attempt.wall:
                found = replace(found, until=attempt.due)
            elif attempt.due != attempt.expires:
                found = replace(found, left_s=left_s)
        if loop is not None:
            spawn = replace(spawn_of(loop), step=segment.steps[0])
            self._note_spawn(place, attempt.items_before, spawn)
            failed, results = set(loop.failed_at or ()), list(loop.results)
            if loop.broken is not None:  # they were not tolerated
                failed, results = set(), [b"" if at in failed else each for at, each in enumerate(results)]
            self.ended[place] = Ended(attempt.items_before, results, failed, loop.last_error)
        elif attempt.resume is not None and flow.loop_in(segment) is not None:
            self._read_outcome(place, attempt.resume)
        elif attempt.resume is not None:
            found = replace(found, resume=attempt.resume, items_before=attempt.items_before)
        self.under_way[place] = found


def is_within(path: Path, around: Path) -> bool:
    """Is it that round, or one inside it?"""
    return path[: len(around)] == around


def _decisive(timeline: Timeline, number: int) -> int:
    """The event from which a turn counts whole: what it tells after that, the run rule derives."""
    turn = timeline.turns[number]
    for event in reversed(timeline.events[turn.first - 1 : turn.last]):
        if (
            event.type in _OUTCOMES
            or event.detail.get("given") is True
            or (number, event.type) == (0, "step_waiting")
        ):
            return event.seq
    return turn.first


def _is_ending(x: Execution) -> bool:
    return bool(x.ending or x.status)


def _signals_of(x: Execution) -> dict[str, list[bytes]]:
    """Return the buffered signals that a fork inherits. Surplus decisions for a round that has ended are left out."""
    ended = {asked.signal for asked in x.closed or ()}
    return {name: list(values) for name, values in (x.signals or {}).items() if name not in ended}


def _ports_taken(
    flow: Flow, segment: SegmentPlan, step: int, outputs: dict[int, bytes], live: Collection[int]
) -> dict[str, bool]:
    """As its runner has found."""
    if flow.program.level == 1:
        return {}
    if step == segment.steps[-1]:
        edges = [edge.number for edge in flow.program.edges_out[segment.index]]
        return {port: edge in live for edge in edges if (port := flow.ports.get(edge))}
    following = segment.steps[segment.steps.index(step) + 1]
    ports = flow.ports_between(flow.ids[step], flow.ids[following])
    return {port: following in outputs for port in ports if port and None not in ports}
