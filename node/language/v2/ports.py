"""Determines the named ports of a step."""

from __future__ import annotations

from node.language.steps.base import Step
from node.language.v2.step_types import shape_of
from node.language.v2.steps.approval_forms import ports_of


def named_ports(step: Step) -> tuple[str, ...] | None:
    """Return the step's named ports, or None if its result can select any port through `path`."""
    shape = shape_of(step)
    if shape is None or step.type in ("task", "http", "set", "visualization", "renderer", "sub_workflow"):
        return None
    if step.type == "switch":
        cases = (step.data or {}).get("cases") or ()
        return tuple(
            case.get("output_path") or "default"
            for case in cases
            if case.get("output_path") or case.get("is_default")
        )
    if step.type == "approval":
        return ports_of(step.data or {})
    if step.type == "try_catch":
        path = (step.data or {}).get("error_output_path")
        return (path,) if path else ()
    return shape.ports
