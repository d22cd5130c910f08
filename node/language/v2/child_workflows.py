"""Determines which workflow a `sub_workflow` step starts, without rendering its templates."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from node.language.definition import Definition, ValidationIssue
from node.language.steps.base import Step
from node.language.v2.shapes import has_template
from thaiyyal.api.workflows.names import VersionPin, split_name


def static_workflow_id(name: str) -> str | None:
    """Return `order` for `order`, `order@8` and `order@{{ … }}`. Return None if the ID is computed."""
    id = name.partition("@")[0]
    return None if has_template(id) else id


def static_child_target(data: Mapping[str, Any]) -> tuple[str, VersionPin] | None:
    """Return the child's (workflow ID, pin), or None if either uses a template. Raises `ValueError`."""
    name, version = data["workflow_id"], data.get("version")
    if has_template(name) or has_template(version):
        return None
    return split_name(name, int(version) if type(version) is float else version)


def check_child_names(definition: Definition) -> Iterator[ValidationIssue]:
    """Warn about invalid child workflow names. They load, but make the step fail."""
    for step in _sub_workflow_steps(definition):
        try:
            static_child_target(step.raw or {})
        except ValueError as error:
            yield ValidationIssue(f"nodes[{step.index}].data.workflow_id", str(error))


def _sub_workflow_steps(definition: Definition) -> list[Step]:
    return [
        step for step in definition.steps if step.type == "sub_workflow" and definition.language_version > 1
    ]
