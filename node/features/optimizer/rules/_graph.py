"""Dependency analysis for rules that change edges: which steps wait for which, and which gives the result."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import combinations
from typing import Any, Final, NamedTuple

from node.features.optimizer.outline import GUARDS, WorkflowOutline
from node.features.optimizer.patches import PatchInvalid, apply_edits
from node.features.optimizer.suggestion import AddEdge, AddStep, DefinitionEdit, DropEdge
from node.language.definition import ALWAYS_PORT, LoadError
from node.language.runtime.input_digest import EdgeInputUsage
from node.language.v2.expressions.grammar import CompiledExpression
from node.language.v2.expressions.templates import EXPECTS_NULL, split_template
from node.language.v2.plan import ERROR_PORT

steps_reshaped_max: Final = 500
"""The most steps of a workflow that rules will restructure. The limit exists because each patch is compiled."""
_BRANCHING_TYPES: Final = frozenset({"condition", "switch", "approval", "wait_signal"})
_ENDS_MAX: Final = 50


class GraphEdge(NamedTuple):
    """An edge as written in the definition. `port` is empty for the default port."""

    source: str
    target: str
    port: str = ""


class DependencyGraph:
    """The steps and edges of a definition.

    `takes` describes the inputs of the Python steps whose function is known, by step ID.
    """

    def __init__(self, outline: WorkflowOutline, takes: Mapping[str, EdgeInputUsage]) -> None:
        self.outline, self.steps, self.takes = outline, outline.steps, takes
        self._planned = {step.id: step for step in outline.plan.steps}
        self.incoming: dict[str, list[GraphEdge]] = {id: [] for id in self.steps}
        self.outgoing: dict[str, list[GraphEdge]] = {id: [] for id in self.steps}
        for edge in outline.plan.definition.edges:
            if edge.source in self.steps and edge.target in self.steps:
                graph_edge = GraphEdge(
                    edge.source, edge.target, ALWAYS_PORT if edge.is_always else edge.handle or ""
                )
                self.incoming[graph_edge.target].append(graph_edge)
                self.outgoing[graph_edge.source].append(graph_edge)

    def with_edits(self, edits: Sequence[DefinitionEdit]) -> DependencyGraph | None:
        """Return the graph after the edits, or None if the result is invalid, such as an overlong expression."""
        try:
            return DependencyGraph(
                self.outline.with_payload(apply_edits(self.outline.payload, edits)), self.takes
            )
        except PatchInvalid, LoadError:
            return None

    # ---- step inputs

    def expressions(self, id: str) -> tuple[CompiledExpression, ...]:
        """Return all expressions in the step's data."""
        return tuple(getattr(self._planned[id].step.data, "expressions", ()))

    def referenced_steps(self, id: str) -> set[str]:
        """Return the steps whose results this step reads as `node.x`."""
        return {name for each in self.expressions(id) for name in each.nodes}

    def uses_edge_input(self, id: str) -> bool:
        """Return whether the step may depend on the values of its incoming edges."""
        step, takes = self._planned[id], self.takes.get(id)
        if self.steps[id].python:
            if takes is None or takes.inputs != "none":
                return True
        elif step.type not in ("http", "analytics"):
            return True
        own = {"inputs", "context", "variables", "execution"}
        own |= {"item", "index", "loop"} if self.steps[id].loops else set()
        return any(
            each.begins_with_sign or (each.names | each.unfilled) - own for each in self.expressions(id)
        )

    # ---- dependencies

    @cached_property
    def upstream(self) -> dict[str, frozenset[str]]:
        """The steps that have ended when each step starts, plus its enclosing loops, by step ID."""
        plan, found = self.outline.plan, dict[str, frozenset[str]]()
        for id, step in self.steps.items():
            at = step.task_steps.index(id)
            sources = [plan.segments[plan.edges[edge].source_segment] for edge in step.segment.edges_in]
            near = [step.task_steps[at - 1]] if at else [plan.steps[each.steps[-1]].id for each in sources]
            near += step.loops[-1:]
            found[id] = frozenset(near).union(*[found[each] for each in near])
        return found

    def parallel_steps(self, ids: Sequence[str]) -> list[str]:
        """Return the steps in the same loop that are neither upstream nor downstream of the given steps."""
        loops, own = self.steps[ids[0]].loops, set(ids)
        waited_for = own.union(*[self.upstream[id] for id in ids])
        return [
            id
            for id, step in self.steps.items()
            if step.loops == loops
            and not step.is_handler
            and id not in waited_for
            and own.isdisjoint(self.upstream[id])
        ]

    def with_guards(self, id: str) -> list[str] | None:
        """Return the step and its guards, or None unless they form a chain that only error edges leave early."""
        chain = [id]
        while any(self.steps[edge.target].type in GUARDS for edge in self.outgoing[chain[-1]]):
            onward = [edge for edge in self.outgoing[chain[-1]] if edge.port != ERROR_PORT]
            if len(onward) != 1:
                return None
            chain.append(onward[0].target)
        return chain

    # ---- results

    def has_same_results(self, after: DependencyGraph, substitutes: Mapping[str, str]) -> bool:
        """Return whether the workflow and each loop body still take their result from the same step.

        `substitutes` maps steps of `after` to the steps whose result they provide.
        """
        ends = self._result_steps()
        for loop, some in after._result_steps().items():
            old, new = ends.get(loop, []), [substitutes.get(id, id) for id in some]
            common = [id for id in new if id in old]
            if sorted(common) != sorted(old) or (common != old and len(old) > _ENDS_MAX):
                return False
            swapped = (
                []
                if common == old
                else [(a, b) for a, b in combinations(common, 2) if old.index(a) > old.index(b)]
            )
            if not all(self._exclude_each_other(*pair) for pair in swapped):
                return False
            for at, id in enumerate(new):
                if id not in old and self._certain_successors(id).intersection(old).isdisjoint(new[:at]):
                    return False
        return True

    def _result_steps(self) -> dict[str, list[str]]:
        """Return the terminal steps by loop. In each list, the first step that ran gives the result."""
        plan, found = self.outline.plan, dict[str, list[str]]()
        for index in (*plan.terminals, *(index for body in plan.bodies for index in body.terminals)):
            step = self.steps[plan.steps[index].id]
            found.setdefault(step.loops[-1] if step.loops else "", []).append(step.id)
        return found

    def _certain_successors(self, id: str) -> set[str]:
        """Return the steps that always run after this one in a successful execution."""
        found, stack = set[str](), [id]
        while stack and (edges := self.outgoing.get(stack.pop())) is not None:
            if all(edge.port != ERROR_PORT for edge in edges):
                onward = {edge.target for edge in edges if not edge.port} - found
                found |= onward
                stack += onward
        return found

    @cached_property
    def required_ports(self) -> dict[str, frozenset[tuple[str, str]]]:
        """The (step, port) pairs that are taken on every path to each step, by step ID."""
        found: dict[str, frozenset[tuple[str, str]]] = {}
        for id, step in self.steps.items():
            is_guard = step.type in GUARDS  # A guard also receives failures.
            paths = [
                found[edge.source].union([] if is_guard else [(edge.source, edge.port)])
                for edge in self.incoming[id]
            ]
            found[id] = frozenset.intersection(*paths) if paths else frozenset()
        return found

    def _exclude_each_other(self, a: str, b: str) -> bool:
        return any(
            ERROR_PORT in (port, other)
            or ({port, other}.isdisjoint(("", ALWAYS_PORT)) and self.steps[id].type in _BRANCHING_TYPES)
            for id, port in self.required_ports[a]
            for of, other in self.required_ports[b]
            if of == id and other != port
        )

    # ---- edits

    def unused_id(self, id: str, suffix: str) -> str:
        """Return an unused ID for a helper of this step, which is valid in dot notation."""
        stem = re.sub(r"\W", "_", id[:60], flags=re.ASCII)
        name = f"{'_' * stem[0].isdigit()}{stem}_{suffix}"
        return next(
            each for n in range(1, len(self.steps) + 2) if (each := name + f"{n}" * (n > 1)) not in self.steps
        )

    def rerouted(
        self, edges: Iterable[GraphEdge], source: str, *, port: str | None = None
    ) -> Iterator[DefinitionEdit]:
        """Yield edits that give these edges another source or port, and preserve their order at each target."""
        moved = set(edges)
        for target in sorted({edge.target for edge in moved}):
            incoming = self.incoming[target]
            first = min(at for at, edge in enumerate(incoming) if edge in moved)
            again = incoming[first:] if set(incoming[:first]).isdisjoint(incoming[first:]) else incoming
            yield from (DropEdge(*edge) for edge in dict.fromkeys(again))
            for edge in again:
                elsewhere = GraphEdge(source, target, edge.port if port is None else port)
                yield AddEdge(*(elsewhere if edge in moved else edge))


def new_step(id: str, type: str, beside: str, **data: Any) -> AddStep:
    """Return an edit that adds a step without edges."""
    return AddStep(json.dumps({"id": id, "type": type, "data": data}, ensure_ascii=False), beside)


def as_expression(value: Any) -> str | None:
    """Return an expression that equals the data with its templates filled in, or None if there is none."""
    if isinstance(value, list | dict):
        names = [f"{json.dumps(name)}: " for name in value] if isinstance(value, dict) else [""] * len(value)
        parts = [as_expression(each) for each in (value.values() if isinstance(value, dict) else value)]
        if None in parts or any(name.startswith('"$') for name in names):
            return None
        inside = ", ".join(f"{name}{part}" for name, part in zip(names, parts, strict=True))
        return f"{{{inside}}}" if isinstance(value, dict) else f"[{inside}]"
    if not isinstance(value, str) or "{{" not in value:
        return json.dumps(value, ensure_ascii=False)
    pieces = split_template(value)
    if any(isinstance(piece, CompiledExpression) and piece.begins_with_sign for piece in pieces):
        return None
    if len(pieces) == 1 and isinstance(pieces[0], CompiledExpression):
        return pieces[0].text
    return " + ".join(
        json.dumps(piece, ensure_ascii=False) if isinstance(piece, str) else _as_text(piece.text)
        for piece in pieces
    )


def _as_text(expression: str) -> str:
    """Return an expression that equals a template within other text. Like it, `+` fails for an unexpected null."""
    for_null = '""' if EXPECTS_NULL.search(expression) else f'"" + ({expression})'
    return f"(({expression}) == null ? {for_null} : text({expression}))"
