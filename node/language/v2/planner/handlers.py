"""Finds and validates the handlers: the steps that `policy.undo` and `policy.finally` name, and their successors."""

from __future__ import annotations

from difflib import get_close_matches
from graphlib import CycleError, TopologicalSorter

from node.language.v2.planner.step_graph import HANDLER, StepGraph
from node.language.v2.step_types import shape_of


def find_handlers(graph: StepGraph) -> None:
    """Fill in `graph.handlers`. Call this before `find_scopes`."""
    named = [
        (f"{graph.path_of(step.id)}.policy.undo", step.policy.undo, step.id)
        for step in graph.steps.values()
        if step.policy is not None and step.policy.undo
    ]
    if graph.definition.limits.finally_step:
        named.append(("policy.finally", graph.definition.limits.finally_step, ""))
    sources = {edge.target: edge.source for edge in graph.flows} if named else {}
    for path, first, owner in named:
        if problem := _problem(graph, first, owner, sources.get(first)):
            graph.problem(path, problem)
        else:
            graph.handlers[first] = owner
    if graph.handlers:
        _check_cycles(graph)


def _check_cycles(graph: StepGraph) -> None:
    """Report a compensation that leads to its own step. `find_scopes` reports cycles of edges alone."""
    sources: dict[str, list[str]] = {}
    for source, target in graph.dependencies():
        sources.setdefault(target, []).append(source)
    try:
        TopologicalSorter(sources).prepare()
    except CycleError as error:
        for first in [step for step in error.args[1] if step in graph.handlers][:1]:
            owner = graph.handlers[first]
            text = f"{first!r} leads to {owner!r}, so it cannot compensate it; name a step outside the normal flow"
            graph.problem(f"{graph.path_of(owner)}.policy.undo", text)
            graph.fail_if_problems()


def _problem(graph: StepGraph, first: str, owner: str, source: str | None) -> str:
    if first not in graph.steps:
        similar = get_close_matches(first, graph.steps, n=1) if not graph.problems else []
        return f"no step has the id {first!r}" + "".join(f"; did you mean {each!r}?" for each in similar)
    if first == owner:
        return "a step cannot compensate itself; name another step"
    if first in graph.handlers:
        return f"{first!r} already compensates {graph.handlers[first]!r}; give each use a step of its own"
    if source is not None:
        return (
            f"{first!r} runs only as {'a compensation' if owner else 'a finally step'}, so it cannot have an incoming "
            f"edge; remove the edge from {source!r}"
        )
    shape = shape_of(graph.steps[owner]) if owner else None
    if shape is not None and shape.loop:
        return "a loop is compensated item by item; set undo on the steps in its body"
    if shape is not None and shape.guard:
        return f"{owner!r} only wraps the previous step; set undo on that step"
    return ""


def check_handlers(graph: StepGraph) -> None:
    """Report handlers that have compensations of their own. Call this after `find_scopes`."""
    if graph.handlers and all(map(graph.handler_of, graph.steps)):
        graph.problem("policy.finally", "the workflow has only finally steps; add the steps that they follow")
    for owner in graph.handlers.values():
        if owner and (handler := graph.handler_of(owner)):
            text = (
                f"{owner!r} belongs to {describe_scope(graph, HANDLER + handler)}, and is never compensated"
            )
            graph.problem(f"{graph.path_of(owner)}.policy.undo", f"{text}; remove undo")


def describe_scope(graph: StepGraph, scope: str) -> str:
    """Return a phrase for a loop or a handler, for error messages."""
    if not scope.startswith(HANDLER):
        return f"the loop {scope!r}"
    owner = graph.handlers[scope.removeprefix(HANDLER)]
    return f"the compensation of {owner!r}" if owner else "the finally steps"
