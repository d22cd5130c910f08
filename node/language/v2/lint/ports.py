"""Finds edges that would be followed, or never be followed, against their author's intention."""

from __future__ import annotations

from collections.abc import Iterable
from difflib import get_close_matches

from node.language.definition import ALWAYS_PORT, ValidationIssue
from node.language.plan import Plan
from node.language.steps.base import Step
from node.language.v2.plan import ERROR_PORT
from node.language.v2.ports import named_ports
from node.language.v2.step_types import shape_of
from node.language.v2.steps.approval_forms import REMIND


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
    values = data.get("values") if step.type == "set" and shape_of(step) is not None else None
    if isinstance(values, dict) and values.keys().isdisjoint(_PORT_FIELDS):
        return ", because its values have no `path`; branch with a condition step, or remove the port"
    return ""


_PORT_FIELDS = ("path", "output_path", "true_path", "false_path", "condition_met")
"""The fields of a result that select a port."""
