"""Orders the steps that use shared state: variables, context values, the counter and the accumulator."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import reduce
from itertools import pairwise
from operator import and_
from typing import Final

from node.language.analysis.state_uses import StateUse
from node.language.definition import FlowEdge
from node.language.steps.base import Step
from node.language.v2.expressions.templates import StepData
from node.language.v2.planner.guards import Guards
from node.language.v2.planner.references import References
from node.language.v2.planner.step_graph import StepGraph

_ADDING_TYPES: Final = ("accumulator", "counter")
CONTEXT_TYPES: Final = frozenset({"context_variable", "context_constant"})


def context_names(step: Step) -> list[str | None]:
    """Return the names that a `context_variable` or `context_constant` step sets."""
    data = step.data or {}
    return [value.get("name") for value in data.get("context_values") or ()] or [data.get("context_name")]


def fields_read(text: str, root: str) -> set[str] | None:
    """Return the fields of `root` that an expression reads by name, or None if it may read any."""
    fields = re.findall(rf"\b{root}\s*\??\.\s*([A-Za-z_$][A-Za-z0-9_$]*)", text)
    return set(fields) if len(fields) == len(re.findall(rf"\b{root}\b", text)) else None


class SharedStateOrder:
    """Finds the uses of shared state and the order edges that they need. Reports conflicts to the graph."""

    def __init__(
        self,
        graph: StepGraph,
        guards: Guards,
        references: References,
        order: Sequence[str],
        number: Mapping[str, int],
    ) -> None:
        self._graph = graph
        self._guards = guards
        self._references = references
        self._number = number
        self.step_ids: set[str] = set()
        self.uses: list[StateUse] = []
        self.pairs = self._order_shared_state(order)

    def _touches(self, step: Step) -> dict[str, bool]:
        """Map the name of each piece of shared state that the step uses to whether the step writes it."""
        data = step.data or {}
        if step.type == "variable":
            return {f"variable {data.get('var_name')!r}": data.get("var_op") != "get"}
        if step.type in _ADDING_TYPES:
            return {f"the {step.type}": True}
        if step.type in CONTEXT_TYPES:
            return dict.fromkeys([f"context {name!r}" for name in context_names(step)], True)
        return {}

    def _order_shared_state(self, order: Sequence[str]) -> list[tuple[str, str]]:
        """Return order edges that serialize the steps with shared state. Report unordered conflicting accesses.

        A step in a body counts as its outermost loop, because it runs while that loop runs.
        """
        writers = {
            name
            for step in self._graph.definition.steps
            for name, writes in self._touches(step).items()
            if writes
        }
        touching: list[tuple[str, dict[str, bool]]] = []
        for step_id in order:
            touches = self._reads_of_state(self._graph.steps[step_id], writers) | self._touches(
                self._graph.steps[step_id]
            )
            if touches and self._graph.handler_of(step_id):
                self.step_ids.add(step_id)  # It reads the latest state, whenever it runs.
            elif touches:
                touching.append((step_id, touches))
            if self._graph.scope_of[step_id] and any(touches.values()):
                name = next(name for name, writes in touches.items() if writes)
                text = f"{name} would be changed by concurrent iterations of a loop; use the loop's results instead"
                if self._graph.is_reminder(self._graph.scope_of[step_id]):
                    text = (
                        f"{name} would be changed by a reminder, which runs concurrently with all other steps"
                    )
                if self._graph.handler_of(step_id):
                    text = f"{name} can be read, but not changed, by compensations and finally steps"
                self._graph.problem(self._graph.path_of(step_id), text)
        if not touching or not writers or self._graph.problems:
            self.step_ids.clear()
            return []
        self._check_paths(order, touching)
        self.step_ids.update(step_id for step_id, _ in touching)
        rooted = sorted(
            {self._graph.root_step(step_id) for step_id, _ in touching}, key=self._number.__getitem__
        )
        self.step_ids.update(rooted)
        self._record_state_uses([step_id for step_id in order if not self._graph.handler_of(step_id)])
        return list(pairwise(rooted))

    def _record_state_uses(self, order: Sequence[str]) -> None:
        predecessors = self._guaranteed_predecessors(order)
        hiding = {
            name
            for step in self._graph.steps.values()
            if step.type == "context_variable"
            for name in self._touches(step)
        }
        for step_id in order:
            step, rooted = self._graph.steps[step_id], self._graph.root_step(step_id)
            touches = self._touches(step)
            reads = set(self._reads_of_state(step, None)) | {
                name
                for name, writes in touches.items()
                if not writes or _accumulates(step) or (step.type == "context_constant" and name in hiding)
            }
            changes = frozenset(name for name, writes in touches.items() if writes)
            if reads or changes:
                self.uses.append(
                    StateUse(self._number[rooted], frozenset(reads), changes, predecessors[rooted])
                )

    def _guaranteed_predecessors(self, order: Sequence[str]) -> dict[str, int]:
        """Map each step to a bit set of the steps that succeed on every path to it, or in every execution that
        continues.
        """
        incoming: dict[str, list[FlowEdge]] = {}
        for edge in self._graph.flows:
            incoming.setdefault(edge.target, []).append(edge)
        caught = {edge.source for edge in self._graph.flows if self._guards.is_error_edge(edge)}
        always, found = 0, dict.fromkeys(order, 0)
        for step_id in order:
            edges = incoming.get(step_id, ())
            per_edge = [
                found[e.source] | (not self._guards.is_error_edge(e)) << self._number[e.source] for e in edges
            ]
            found[step_id] = reduce(and_, per_edge) if per_edge else 0
            runs = not edges or any(e.handle is None and always >> self._number[e.source] & 1 for e in edges)
            if runs and step_id not in caught:
                always |= 1 << self._number[step_id]
        return {step_id: steps | always for step_id, steps in found.items()}

    def _reads_of_state(self, step: Step, writers: set[str] | None) -> dict[str, bool]:
        """Return the shared state that the step's expressions may read, limited to `writers` if given.

        The name "any variable" means that they may read every variable.
        """
        touches: dict[str, bool] = {}
        for expression in step.data.expressions if isinstance(step.data, StepData) else ():
            for kind, root in (("variable", "variables"), ("context", "context")):
                if root not in expression.names:
                    continue
                fields = fields_read(expression.text, root)
                names = [f"any {kind}"] if fields is None else [f"{kind} {field!r}" for field in fields]
                if fields is not None and writers is not None:
                    names = [name for name in names if name in writers]
                touches |= dict.fromkeys(names, False)
        return touches

    def _check_paths(self, order: Sequence[str], touching: Sequence[tuple[str, dict[str, bool]]]) -> None:
        """Report two unordered steps that use the same state, if at least one of them writes it."""
        before = self._ancestors(order)
        wrote: dict[str, int] = {}  # name -> bit set of the steps that changed it so far
        touched: dict[str, int] = {}
        for step_id, touches in sorted(
            touching, key=lambda entry: self._number[self._graph.root_step(entry[0])]
        ):
            rooted = self._graph.root_step(step_id)
            bit = 1 << self._number[rooted]
            for name, writes in touches.items():
                every = f"any {name.split(' ', 1)[0]}"
                conflicts = touched.get(name, 0) | touched.get(every, 0) if writes else wrote.get(name, 0)
                conflicts &= ~before[rooted] & ~bit
                if conflicts:
                    earlier = order[conflicts.bit_length() - 1]
                    text = (
                        f"{name} is also used by {earlier!r}, and the two steps may run in any order; connect them "
                        "with an edge"
                    )
                    self._graph.problem(self._graph.path_of(step_id), text)
                touched[name] = touched.get(name, 0) | bit
                if writes:
                    wrote[name] = wrote.get(name, 0) | bit
                    wrote[every] = wrote.get(every, 0) | bit

    def _ancestors(self, order: Sequence[str]) -> dict[str, int]:
        """Map each step to a bit set of its ancestors, indexed by step number."""
        before = dict.fromkeys(order, 0)
        incoming: dict[str, list[str]] = {}
        for edge in self._graph.flows:
            incoming.setdefault(edge.target, []).append(edge.source)
        for source, target in self._references.pairs:
            incoming.setdefault(target, []).append(source)
        for step_id in order:
            for source in incoming.get(step_id, ()):
                before[step_id] |= before[source] | (1 << self._number[source])
        return before


def _accumulates(step: Step) -> bool:
    """Return whether the step builds on the current value of the counter or accumulator."""
    data = step.data or {}
    resets = data.get("counter_op") == "reset" or type(data.get("initial_value")) in (int, float)
    return step.type == "accumulator" or (step.type == "counter" and not resets)
