"""Recomputes an execution's root scope under another plan, without changing anything.

The existing results determine which segments are done, skipped, ready or waiting. Results are matched by step, because
two versions may group steps into different segments.

In language version 2, skipped steps are evaluated again. In version 1, the order of steps is significant, so nothing
can be inserted before a step that has run.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from node.coordinator.run.sagas.races import decided_races, losers_of
from node.coordinator.state.executions.execution import LIVE, PHASE_MASK, Execution, SegmentPhase
from node.features.workflows.migrations.reasons import CannotMigrate
from node.features.workflows.migrations.version_diff import StepSources, VersionPair
from node.language import codec
from node.language.graph import is_satisfied
from node.language.messages import SegmentPlan
from node.language.v2.plan import ERROR_PORT
from node.language.v2.steps.control import caught_error
from node.values.encrypted_format import is_opaque


class SettledSteps:
    """The finished steps and results of an execution's root scope, numbered by the old plan.

    Values that a task computed before it failed are not results, because each retry computes them again.
    """

    def __init__(self, x: Execution, versions: VersionPair) -> None:
        self._x, self._old = x, versions.old
        self._chosen = frozenset(x.chosen or ())
        self.settled = set(x.migrated.given if x.migrated is not None else ())
        self.settled.update(*[each.given for each in (x.inherited or {}).values()])
        for segment in versions.old.root:
            if x.phases[versions.old.program.local[segment.index]] & PHASE_MASK in (
                SegmentPhase.DONE,
                SegmentPhase.SKIPPED,
            ):
                self.settled.update(segment.steps)
        self.results = {step: value for step, value in x.outputs.items() if step in self.settled}
        program = versions.old.program
        self.races = decided_races(program, x)
        self.cancelled = {
            versions.old.ids[step]
            for race in self.races
            for at in race.losers
            if x.phases[program.local[at]] & PHASE_MASK == SegmentPhase.SKIPPED
            for step in program.segments[at].steps
        }
        """The IDs of the steps that a race has cancelled. A write that finished late may have a result."""

    def has_failed(self, step: int) -> bool:
        """Return whether the step's result is a caught failure."""
        segment = self._old.program.segments[self._old.segment_of[step]]
        if step != segment.steps[-1] or not segment.error_edges:
            return False
        if ~segment.index in self._chosen:
            return True
        value: Any = self._read(step) if b"failed_step" in self.results[step] else None
        return caught_error(value) is not None and value["failed_step"] == self._old.ids[step]

    def takes_port(self, step: int, port: str | None) -> bool:
        """Return whether a successful step takes the port. Raises `CannotMigrate` if only a runner could tell."""
        if port is None or port == ERROR_PORT:
            return port is None
        old = self._old
        steps = old.program.segments[old.segment_of[step]].steps
        if step == steps[-1]:
            for edge in old.program.edges_out[old.segment_of[step]]:
                if old.ports.of_edges.get(edge.number) == port:
                    return edge.number in self._chosen
        if not is_opaque(self.results[step]):
            return is_satisfied(port, self._read(step))
        if step != steps[-1] and (following := steps[steps.index(step) + 1]) in self.settled:
            ports = old.ports.inside.get(following, [])
            if port in ports and (len(ports) == 1 or following not in self.results):
                return following in self.results
        raise CannotMigrate("port_unknown", old.ids[step], port)

    def active_sources(self, sources: StepSources) -> list[str]:
        """Return the sources that actually supply input to a step."""
        steps = [(self._old.numbers.get(id, -1), port) for id, port in sources]
        return [
            self._old.ids[step]
            for step, port in steps
            if step in self.results
            and (port == ERROR_PORT if self.has_failed(step) else self.takes_port(step, port))
        ]

    def _read(self, step: int) -> Any:
        try:
            return codec.decode(self.results[step])
        except codec.CodecError:
            return None


class MigrationLayout:
    """The state of the root scope, numbered by the new plan. Construction raises `CannotMigrate`.

    `started` maps each started step that has no result to the steps that share its task.
    """

    def __init__(
        self, versions: VersionPair, past: SettledSteps, started: Mapping[int, Collection[int]]
    ) -> None:
        self._new, self._past, self._started = versions.new, past, started
        self._done = {versions.steps[step]: step for step in past.results}
        program = versions.new.program
        self.phases = bytearray(program.scope_size[0])
        self.joins: dict[int, int] = {}
        self.chosen: list[int] = []
        self.ready: list[int] = []
        """Segments that may run."""
        self.given: list[int] = []
        """Steps of ready segments that already have a result. See `MigrationState`."""
        self.skipped: set[int] = set()
        """Steps that are skipped."""
        self._waits_for: dict[int, int] = {}  # Maps a segment to an upstream step that has yet to run.
        if program.language_version == 1:
            last = max([*self._done, *started], default=-1)
            settled = {versions.steps[step] for step in past.settled if step in versions.steps}
            self.skipped = {step for step in settled if step < last and step not in self._done}
        self._winners: dict[int, int] = {}  # The winner of each decided race.
        self._losers: set[int] = set()
        for race in past.races:
            self._map_race(versions, *race)
        for segment in versions.new.root:  # Segments are in topological order.
            self._place(segment)

    def _map_race(self, versions: VersionPair, race: int, winner: int, losers: list[int]) -> None:
        """Preserve the outcome of a race. The new version may only add losers, or remove those that never ran."""
        old, new = versions.old, versions.new
        name, ids = (
            old.program.first_steps[race],
            (old.program.first_steps[race], old.program.last_steps[winner]),
        )
        race, winner = [new.segment_of.get(new.numbers.get(id, -1), -1) for id in ids]
        edges = new.program.edges_out[winner] if winner >= 0 else ()
        if race not in new.program.races or not any(edge.flow and edge.target == race for edge in edges):
            raise CannotMigrate("race_changed", name)
        found = losers_of(new.program, race, winner)
        before = {old.ids[step] for at in losers for step in old.program.segments[at].steps}
        after = {new.ids[step] for at in found for step in new.program.segments[at].steps}
        if before & new.numbers.keys() != after & old.numbers.keys():
            raise CannotMigrate("race_changed", name)
        self._winners[race] = winner
        self._losers.update(found)

    def _place_loser(self, segment: SegmentPlan) -> None:
        has_results = any(step in self._done for step in segment.steps)
        is_done = has_results and self._past.cancelled.isdisjoint(
            self._new.ids[step] for step in segment.steps
        )
        self.phases[self._new.program.local[segment.index]] = (
            SegmentPhase.DONE if is_done else SegmentPhase.SKIPPED
        )
        self.skipped.update([step for step in segment.steps if step not in self._done])
        self.joins.pop(segment.index, None)
        self._follow_edges(segment, is_cancelled=not is_done)

    def _place(self, segment: SegmentPlan) -> None:
        program, at = self._new.program, segment.index
        if at in self._losers:
            self._place_loser(segment)
            return
        if at in program.races and bool(self.phases[program.local[at]] & LIVE) != (at in self._winners):
            raise CannotMigrate("race_changed", program.first_steps[at])
        before = self._waits_for.get(at)
        remaining = segment.steps if before is not None else self._remaining_steps(segment)
        if before is None:
            self.joins.pop(at, None)
        if not remaining:
            has_results = any(step in self._done for step in segment.steps)
            self.phases[program.local[at]] |= (
                SegmentPhase.DONE if has_results or program.language_version == 1 else SegmentPhase.SKIPPED
            )
            self._follow_edges(segment)
            return
        self._check_order(remaining, before)
        if before is None:
            self.ready.append(at)
            self.given += [step for step in segment.steps if step in self._done]
        for edge in program.edges_out[at]:
            self._waits_for.setdefault(edge.target, remaining[0] if before is None else before)

    def _remaining_steps(self, segment: SegmentPlan) -> tuple[int, ...]:
        """Return the steps of an unblocked segment, from the first one that still has to run."""
        for position, step in enumerate(segment.steps):
            if step in self._done:
                is_handled = step == segment.steps[-1] and segment.error_edges
                if not is_handled and self._past.has_failed(self._done[step]):
                    raise CannotMigrate("failure_unhandled", self._new.ids[step])
            elif self._is_reached(segment, position):
                return segment.steps[position:]
            elif step in self._started:
                raise CannotMigrate("not_reached", self._new.ids[step])
            else:
                self.skipped.add(step)
        return ()

    def _is_reached(self, segment: SegmentPlan, position: int) -> bool:
        program, step = self._new.program, segment.steps[position]
        if program.language_version == 1:
            return step not in self.skipped
        if position == 0:
            return (
                bool(self.phases[program.local[segment.index]] & LIVE) or not program.flow_in[segment.index]
            )
        source = self._done.get(segment.steps[position - 1])
        ports = self._new.ports.inside.get(step, [None])
        return source is not None and any(self._past.takes_port(source, port) for port in ports)

    def _check_order(self, remaining: tuple[int, ...], before: int | None) -> None:
        for position, step in enumerate(remaining):
            if step in self._done or step in self._started:
                earlier = (each for each in remaining[:position] if each not in self._started.get(step, ()))
                new = next(earlier, None) if before is None else before
                if new is not None:
                    raise CannotMigrate("step_before", self._new.ids[step], self._new.ids[new])

    def _follow_edges(self, segment: SegmentPlan, *, is_cancelled: bool = False) -> None:
        program, ports = self._new.program, self._new.ports.of_edges
        source = None if is_cancelled else self._done.get(segment.steps[-1])
        has_failed = source is not None and self._past.has_failed(source)
        if has_failed:
            self.chosen.append(~segment.index)
        for edge in program.edges_out[segment.index]:
            self.joins[edge.target] = self.joins.get(edge.target, program.in_degree[edge.target]) - 1
            if source is None:
                is_live = program.language_version == 1
            elif has_failed:
                is_live = edge.number in segment.error_edges
            else:
                is_live = edge.live_by_default or self._past.takes_port(
                    source, ports.get(edge.number, ERROR_PORT)
                )
            if is_live and edge.flow:
                self.phases[program.local[edge.target]] |= LIVE
                if has_failed or not edge.live_by_default:
                    self.chosen.append(edge.number)
