"""Two versions side by side. The leader compiles both, and says in a `Bridge` what their control plans do not;
`Versions` is that with both programs, ready to be looked up. Pure."""

from __future__ import annotations

from functools import cached_property
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.executions.program import Program
from node.language.analysis.step_equivalence import step_fingerprint
from node.language.messages import Edge, StepPolicy
from node.language.plan import Plan

StepSources = tuple[tuple[str, str | None], ...]
"""(step, port) of the edges into a step."""


class PlanPorts(Struct, frozen=True, array_like=True):
    """By which ports the steps of a plan at language level 2 are fed; None is the unnamed one."""

    of_edges: dict[int, str | None]  # those that a runner tells to be live
    inside: dict[
        int, list[str | None]
    ]  # by step: of the one before it in its segment, unless just the unnamed


class MigrationDiff(Struct, frozen=True, array_like=True):
    """From one plan to another."""

    changed: list[str]  # steps of both with other settings, or another policy
    rewired: dict[
        str, tuple[StepSources, StepSources]
    ]  # those with other edges into them: the old ones, the new ones
    old_ports: PlanPorts
    new_ports: PlanPorts
    state_writers: list[int]  # steps of the old plan
    context_read: list[str]  # names that the new plan reads as `context`; "*": any


def diff_plans(old: Plan, new: Plan) -> MigrationDiff:
    """Its time grows with the size of both."""
    before, after = _step_semantics(old), _step_semantics(new)
    old_sources = {step.id: step.sources for step in old.steps}
    reads = {name for use in new.state_uses for name in use.reads}
    named = [name for name in new.definition.inputs if f"context {name!r}" in reads]
    return MigrationDiff(
        [id for id, meaning in after.items() if before.get(id, meaning) != meaning],
        {
            s.id: (old_sources[s.id], s.sources)
            for s in new.steps
            if old_sources.get(s.id, s.sources) != s.sources
        },
        _ports(old),
        _ports(new),
        [use.step for use in old.state_uses if use.changes],
        ["*"] if new.level == 1 or "any context" in reads else named,
    )


def _step_semantics(plan: Plan) -> dict[str, object]:
    """What each step does; not on which nodes, nor what its box is called."""
    found: dict[str, object] = {}
    for segment in plan.segments:
        for step in [plan.steps[index] for index in segment.steps]:
            policy = step.step.policy if plan.level == 1 else segment.policy  # that has those of guards
            found[step.id] = step_fingerprint(plan, step), replace(policy or StepPolicy(), labels={})
    return found


def _ports(plan: Plan) -> PlanPorts:
    later = [step for segment in plan.segments for step in segment.steps[1:] if plan.level > 1]
    inside = {step: [port for _, port in plan.steps[step].sources] for step in later}
    return PlanPorts(
        {edge: port for exits in plan.exits.values() for edge, _, port in exits},
        {step: ports for step, ports in inside.items() if ports != [None]},
    )


class IndexedPlan:
    """One of the two plans."""

    def __init__(self, program: Program, ports: PlanPorts) -> None:
        self.program, self.ports = program, ports
        self.ids, self.types = program.plan.step_ids, program.plan.step_types
        self.numbers = {id: step for step, id in enumerate(self.ids)}
        self.segment_of = {step: segment.index for segment in program.segments for step in segment.steps}
        self.root = [segment for segment in program.segments if not segment.scope]

    def first_id(self, segment: int) -> str:
        """A step that waits is the first of its segment."""
        return self.ids[self.program.segments[segment].steps[0]]

    def edge_key(self, edge: Edge) -> tuple[Any, ...]:
        """The same in every plan that has it."""
        program, source = self.program, edge.source_segment
        how = edge.kind, edge.live_by_default, edge.index in program.segments[source].error_edges
        port = repr(self.ports.of_edges.get(edge.index, 0))
        return program.last_steps[source], self.first_id(edge.target_segment), port, *how

    def shape(self, body: int | None) -> list[Any]:
        """Of a loop's body, without numbers: equal where rounds under way can go on."""
        if body is None:
            return []
        program, plan = self.program, self.program.bodies[body]
        segments = [
            (
                [self.ids[step] for step in program.segments[at].steps],
                sorted([self.edge_key(program.plan.edges[edge.number]) for edge in program.edges_out[at]]),
                self.shape(program.segments[at].body),
            )
            for at in plan.segments
        ]
        return [[self.ids[step] for step in plan.terminals], *sorted(segments)]


class VersionPair:
    """Where an execution is, and where it is to go."""

    def __init__(self, old: Program, new: Program, diff: MigrationDiff) -> None:
        self.old, self.new = IndexedPlan(old, diff.old_ports), IndexedPlan(new, diff.new_ports)
        self.diff = diff
        self.changed = frozenset(diff.changed)
        self.steps = {
            at: self.new.numbers[id] for at, id in enumerate(self.old.ids) if id in self.new.numbers
        }
        """Old number -> new number."""
        self._same_bodies: dict[int, bool] = {}

    def segment(self, old: int) -> int:
        """The new one with the first step of this."""
        return self.new.segment_of[self.steps[self.old.program.segments[old].steps[0]]]

    @cached_property
    def edges(self) -> dict[int, int]:
        """Old number -> new number, of those that both have."""
        new = {self.new.edge_key(edge): edge.index for edge in self.new.program.plan.edges}
        old = {edge.index: self.old.edge_key(edge) for edge in self.old.program.plan.edges}
        return {number: new[name] for number, name in old.items() if name in new}

    def has_same_body(self, old: int) -> bool:
        """Of the segment of a loop, or of an approval with reminders, that both have."""
        if old not in self._same_bodies:
            body = self.old.program.segments[old].body
            inside = () if body is None else self.old.program.steps_in(body)
            shape = self.new.shape(self.new.program.segments[self.segment(old)].body)
            is_same = self.changed.isdisjoint(inside) and self.diff.rewired.keys().isdisjoint(inside)
            self._same_bodies[old] = is_same and self.old.shape(body) == shape
        return self._same_bodies[old]
