"""Finds edges that would be followed, or never be followed, against their author's intention."""

from __future__ import annotations

import re
from collections.abc import Iterable
from difflib import get_close_matches
from typing import Final

from node.language.definition import ALWAYS_PORT, FlowEdge, ValidationIssue
from node.language.plan import Plan
from node.language.steps.base import Step
from node.language.v2.plan import ERROR_PORT
from node.language.v2.planner.step_graph import reachable_from
from node.language.v2.ports import named_ports
from node.language.v2.step_types import shape_of
from node.language.v2.steps.approval_forms import REMIND

_READS_ERROR = re.compile(r"(?<![\w.])input\??\.error\b")
_SEARCHES_MAX = 100

_PORT_FIELDS: Final = ("path", "output_path", "true_path", "false_path", "condition_met")
"""The fields of a result that select a port."""
_EXPRESSION: Final = re.compile(r"[=!]=|\w\s*[<>]=?\s*\S|\{\{|\b(?:inputs?|node)\.")
_OUTCOMES: Final = frozenset({"success", "ok", "done", "completed", "default", "failure", "failed", "fail"})


def check_edge_ports(plan: Plan) -> Iterable[ValidationIssue]:
    """Report edges that name no port although their source chooses one, and edges from ports that are never taken."""
    definition = plan.definition
    steps = {step.id: step for step in definition.steps}
    used: dict[str, dict[str, None]] = {}
    for edge in definition.edges:
        if edge.handle not in (None, ERROR_PORT):
            used.setdefault(edge.source, {})[str(edge.handle)] = None
    for index, edge in enumerate(definition.edges):
        step = steps[edge.source]
        if edge.handle is not None:
            if reason := _why_never_taken(step, edge.handle):
                text = f"{step.type} step {step.id!r} never takes the port {edge.handle!r}{reason}"
                yield ValidationIssue(f"edges[{index}].sourceHandle", text)
        elif not edge.is_always and (ports := _choices(step, used.get(step.id, ()))):
            text = (
                f"the edge from {step.id!r} to {edge.target!r} names no port, so it would be followed whichever port "
                f'the {step.type} step chooses; set "sourceHandle" to {" or ".join(map(repr, ports[:10]))}, or to '
                f"{ALWAYS_PORT!r} if {edge.target!r} must run in every case"
            )
            yield ValidationIssue(f"edges[{index}]", text)


def check_lost_error_ports(plan: Plan) -> Iterable[ValidationIssue]:
    """Report an edge without a port that leads to an error handler, from a step that also continues elsewhere.

    A handler is a step whose other edges all name a port, of which one is `error`. It must also read `input.error`, or
    handle a step after the edge's source. Otherwise, it may well be the point where success and failure meet.
    """
    edges, steps = plan.definition.edges, {step.id: step for step in plan.definition.steps}
    outgoing: dict[str, list[FlowEdge]] = {}
    incoming: dict[str, list[int]] = {}
    for index, edge in enumerate(edges):
        outgoing.setdefault(edge.source, []).append(edge)
        incoming.setdefault(edge.target, []).append(index)
    searches_left = _SEARCHES_MAX
    for target, indexes in incoming.items():
        failing = {edges[index].source for index in indexes if edges[index].handle == ERROR_PORT}
        portless = [index for index in indexes if edges[index].handle is None]
        if not failing or len(portless) != 1 or (edge := edges[portless[0]]).is_always:
            continue
        others = [each for each in outgoing[edge.source] if each is not edge]
        if (
            not others
            or any(each.handle == ERROR_PORT for each in others)
            or (searches_left := searches_left - 1) < 0
        ):
            continue
        reads_error = any(
            _READS_ERROR.search(each.text) for each in getattr(steps[target].data, "expressions", ())
        )
        if reads_error or not failing.isdisjoint(reachable_from([each.target for each in others], outgoing)):
            text = (
                f"{target!r} handles errors, but the edge from {edge.source!r} names no port, so it would be followed "
                f'after a success; set "sourceHandle" to {ERROR_PORT!r}, or to {ALWAYS_PORT!r} if that is meant'
            )
            yield ValidationIssue(f"edges[{portless[0]}]", text)


def check_port_names(plan: Plan) -> Iterable[ValidationIssue]:
    """Report branches that have the name of a reserved port."""
    for step in plan.definition.steps:
        for name in sorted({ERROR_PORT, ALWAYS_PORT}.intersection(named_ports(step) or ())):
            text = f"a branch cannot be named {name!r}, because every step already has that port; use another name"
            yield ValidationIssue(f"nodes[{step.index}].data", text)


def _choices(step: Step, used: Iterable[str]) -> list[str]:
    """Return the ports between which a step chooses. If its result names the port, these are the `used` ones."""
    ports = named_ports(step)
    if ports is None:
        return list(used)
    if step.type not in ("condition", "switch", "approval", "wait_signal"):
        return []
    choices = [port for port in dict.fromkeys(ports) if not _why_never_taken(step, port)]
    if step.type == "approval":
        return [port for port in choices if port != REMIND]
    return choices if len(choices) > 1 or step.type == "switch" else []


def _why_never_taken(step: Step, port: str) -> str:
    data = step.data or {}
    if port == "timeout" and step.type in ("approval", "wait_signal") and data.get("timeout") is None:
        return ", because it has no timeout; set `timeout` in its data, or remove the edge"
    if port == ERROR_PORT or named_ports(step) is not None:
        return ""
    for similar in get_close_matches(port[:20].lower(), (ERROR_PORT, ALWAYS_PORT), n=1, cutoff=0.8):
        return f"; did you mean {similar!r}?"
    if _EXPRESSION.search(port):
        return ", because an edge cannot evaluate an expression; put a condition step between the two steps"
    if step.type in ("http", "sub_workflow") and port in _OUTCOMES:
        return "; an edge without a port is followed after a success, and the port 'error' after a failure"
    values = data.get("values") if step.type == "set" and shape_of(step) is not None else None
    if isinstance(values, dict) and values.keys().isdisjoint(_PORT_FIELDS):
        return ", because its values have no `path`; branch with a condition step, or remove the port"
    return ""
