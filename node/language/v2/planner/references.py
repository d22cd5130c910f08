"""Resolves `node.<id>` references, and sorts the steps by their edges and references."""

from __future__ import annotations

from collections.abc import Iterator

from node.language.definition import FlowEdge
from node.language.steps.base import Step
from node.language.v2.expressions.grammar import CompiledExpression
from node.language.v2.expressions.missing_fields import field_hint
from node.language.v2.expressions.templates import StepData
from node.language.v2.planner.handlers import describe_scope
from node.language.v2.planner.step_graph import (
    HANDLER,
    SHOWN_MAX,
    StepGraph,
    reachable_from,
    topological_sort,
)


class References:
    """Finds the results that each step reads, and reports invalid references to the graph."""

    def __init__(self, graph: StepGraph) -> None:
        self._graph = graph
        self.reads: dict[str, set[str]] = {}
        self.pairs = self._find_references()

    def _find_references(self) -> list[tuple[str, str]]:
        """Return the (source, target) pairs of same-scope steps in which the target references the source."""
        pairs: set[tuple[str, str]] = set()
        for step in self._graph.definition.steps:
            data = step.data
            if not isinstance(data, StepData):
                continue
            for expression in data.expressions:
                for name in sorted(expression.nodes):
                    intended = next(self._intended_step_ids(name, expression), None)
                    if intended is not None:
                        text = (
                            f"node.{intended}: an ID that contains a hyphen or starts with a digit must be written "
                            f'node["{intended}"]'
                        )
                        self._graph.problem(f"{self._graph.path_of(step.id)}.data", text)
                    else:
                        self._reference(step, name, pairs)
        return sorted(pairs)

    def _intended_step_ids(self, name: str, expression: CompiledExpression) -> Iterator[str]:
        """Yield the step IDs that a reference such as `node.my-step` or `node.1` was probably meant to name."""
        for root, word in sorted(expression.non_identifier_fields):
            if root == "node" and (
                word == name or (name not in self._graph.steps and word.startswith(f"{name}-"))
            ):
                parts = word.split("-")
                ids = ("-".join(parts[:count]) for count in range(len(parts), 0, -1))
                yield from (id for id in ids if id in self._graph.steps)

    def _reference(self, step: Step, name: str, pairs: set[tuple[str, str]]) -> None:
        path = f"{self._graph.path_of(step.id)}.data"
        if name not in self._graph.steps:
            others = (id for id in self._graph.steps if id != step.id)
            hint = field_hint(name, others) if len(self._graph.problems) < SHOWN_MAX else ""
            self._graph.problem(path, f"node.{name}: there is no step with this id{hint}")
            return
        if name == step.id:
            self._graph.problem(path, f"node.{name}: a step cannot read its own result")
            return
        enclosing = self._graph.enclosing_loops(step.id)
        scope = self._graph.scope_of[name]
        if scope not in enclosing:
            where = f"inside the loop {scope!r}; read the loop's results from its done port"
            if self._graph.is_reminder(scope):
                where = f"downstream of the remind port of {scope!r}, and may run many times or not at all"
            if scope.startswith(HANDLER):
                where = f"part of {describe_scope(self._graph, scope)}, and its result can be read only there"
            self._graph.problem(path, f"node.{name}: that step is {where}")
            return
        if name in enclosing:
            what = (
                "the approval that this reminder belongs to"
                if self._graph.is_reminder(name)
                else "the loop around this step"
            )
            self._graph.problem(path, f"node.{name}: {what} has no result yet")
            return
        self.reads.setdefault(step.id, set()).add(name)
        depth = enclosing.index(scope)
        reader = step.id if depth == 0 else enclosing[depth - 1]
        if not scope and self._graph.handler_of(step.id):
            return  # A handler reads the top-level results that exist when it runs, and delays no step.
        if reader.startswith(HANDLER):  # The values of an iteration are saved when the compensated step ends.
            reader = self._graph.handlers[reader.removeprefix(HANDLER)]
        if reader != name:
            pairs.add((name, reader))

    def execution_order(self) -> list[str]:
        """Return the step IDs in dependency order. A body comes after its loop, and handlers come last."""
        order, stuck = topological_sort(self._graph.steps, self._graph.dependencies() + self.pairs)
        if stuck:
            self._report_late(set(stuck))
        return sorted(order, key=lambda step_id: bool(self._graph.handler_of(step_id)))

    def _report_late(self, stuck: set[str]) -> None:
        """Report references to steps that run later. The edges alone are known to have no cycle."""
        targets: dict[str, list[FlowEdge]] = {}
        for edge in self._graph.flows:
            targets.setdefault(edge.source, []).append(edge)
        for reader in sorted(stuck & self.reads.keys(), key=lambda step_id: self._graph.steps[step_id].index)[
            :SHOWN_MAX
        ]:
            owner = self._graph.handlers.get(self._graph.handler_of(reader))
            after = reachable_from([reader, owner or reader], targets) - {owner}
            for name in sorted(self.reads[reader] & after):
                text = f"node.{name}: it runs after this step, and has no result yet"
                if owner and not self._graph.handler_of(name):
                    if not self._graph.scope_of[name]:
                        continue
                    text = f"node.{name}: in a loop, a compensation can read only {owner!r} and the steps before it"
                self._graph.problem(f"{self._graph.path_of(reader)}.data", text)
        if not self._graph.problems:
            shown = ", ".join(map(repr, sorted(stuck)[:SHOWN_MAX]))
            self._graph.problem("nodes", f"these steps wait for each other's results: {shown}")
