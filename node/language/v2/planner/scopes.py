"""Assigns each step to the loop body that contains it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from node.language.definition import FlowEdge
from node.language.v2.planner.handlers import describe_scope
from node.language.v2.planner.step_graph import (
    HANDLER,
    SHOWN_MAX,
    StepGraph,
    reachable_from,
    topological_sort,
)

LOOP_DEPTH_MAX: Final = 16
"""The maximum loop nesting. Each level adds an entry to the path of every attempt inside it."""


def find_scopes(graph: StepGraph) -> None:
    """Find the innermost loop of each step. Report cycles, and edges that cross a body's boundary.

    A body contains every step that is downstream of the loop's body port.
    """
    targets: dict[str, list[FlowEdge]] = {}
    sources: dict[str, list[FlowEdge]] = {}
    for edge in graph.flows:
        targets.setdefault(edge.source, []).append(edge)
        sources.setdefault(edge.target, []).append(edge)
    order, stuck = topological_sort(graph.steps, graph.dependencies())
    if stuck:
        _report_cycle(graph, stuck, targets)
        return
    depths = {"": 0}
    for step_id in order:
        incoming = sources.get(step_id, ())
        scopes: dict[str, FlowEdge | None] = {_target_scope(graph, edge): edge for edge in incoming}
        if (
            step_id in graph.handlers
        ):  # A compensation is nested in the scope of the step that it compensates.
            outer = graph.scope_of[HANDLER + step_id] = graph.scope_of.get(graph.handlers[step_id], "")
            depths[HANDLER + step_id] = depths[outer] + 1
            scopes = {HANDLER + step_id: None}
        scopes = scopes or {"": None}
        scope = max(scopes, key=lambda loop: (depths[loop], loop))
        graph.scope_of[step_id] = scope
        if len(scopes) > 1:
            fed = ", ".join(repr(edge.source) for edge in scopes.values() if edge is not None)
            text = (
                f"{step_id!r} has incoming edges from both inside and outside the loop {scope!r} ({fed}). An edge "
                "must not cross the boundary of a loop's body; connect the steps that follow the loop to its done port"
            )
            if graph.is_reminder(scope):
                text = (
                    f"{step_id!r} is downstream of the remind port of {scope!r}, but also has other incoming edges "
                    f"({fed}). A reminder runs independently, so read earlier results with node.ID instead"
                )
            if handler := next((each for each in scopes if each.startswith(HANDLER)), ""):
                text = (
                    f"{step_id!r} belongs to {describe_scope(graph, handler)}, but also has incoming edges from "
                    f"outside ({fed}). Remove those edges, and read earlier results with node.ID instead"
                )
            graph.problem(graph.path_of(step_id), text)
            return
        port = graph.body_port(graph.steps[step_id])
        if port is not None:
            depths[step_id] = depths[scope] + 1
            if depths[step_id] > LOOP_DEPTH_MAX:
                graph.problem(
                    graph.path_of(step_id), f"loops are nested more than {LOOP_DEPTH_MAX} levels deep"
                )
                return
            if not any(edge.handle == port for edge in targets.get(step_id, ())):
                graph.problem(
                    graph.path_of(step_id), f"no step is connected to the {port!r} port of {step_id!r}"
                )


def _target_scope(graph: StepGraph, edge: FlowEdge) -> str:
    """Return the scope that an edge leads into."""
    is_entry = edge.handle is not None and edge.handle == graph.body_port(graph.steps[edge.source])
    return edge.source if is_entry else graph.scope_of[edge.source]


def _report_cycle(graph: StepGraph, stuck: Sequence[str], targets: Mapping[str, Sequence[FlowEdge]]) -> None:
    for step_id in stuck[:SHOWN_MAX]:
        port = graph.body_port(graph.steps[step_id])
        entries = [edge.target for edge in targets.get(step_id, ()) if edge.handle == port]
        if port is not None and step_id in reachable_from(entries, targets):
            text = f"the body of {step_id!r} leads back to it; remove that edge, because a loop repeats automatically"
            if graph.is_reminder(step_id):
                text = (
                    f"the remind port of {step_id!r} leads back to it; remove that edge, because the approval stays "
                    "open after a reminder"
                )
            graph.problem(graph.path_of(step_id), text)
            return
    shown = ", ".join(map(repr, stuck[:SHOWN_MAX]))
    graph.problem(
        "edges",
        f"workflow contains cycles (circular dependencies): {shown} are in a cycle or downstream of one",
    )
