"""What can be told of the workflow that a `sub_workflow` step starts, before its templates are filled in."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from thaiyyal.names import Pin, split_name
from workflow.definition import Definition, Problem
from workflow.level2.shapes import has_template
from workflow.steps.base import Step


def id_in(name: str) -> str | None:
    """`order` of `order`, `order@8` and `order@{{ … }}`. None: it is computed."""
    id = name.partition("@")[0]
    return None if has_template(id) else id


def called_by(data: Mapping[str, Any]) -> tuple[str, Pin] | None:
    """(id, pin); None: a template has a part in them. Raises ValueError."""
    name, version = data["workflow_id"], data.get("version")
    if has_template(name) or has_template(version):
        return None
    return split_name(name, int(version) if type(version) is float else version)


def places_of_labels(definition: Definition) -> Iterator[str]:
    """Where `@` or a label is written out: releases without labels would not start these."""
    for step in _starting(definition):
        data, path = step.raw or {}, f"nodes[{step.index}].data"
        name, version = str(data["workflow_id"]), data.get("version")
        if "@" in name.partition("{{")[0] + name.rpartition("}}")[2]:
            yield f"{path}.workflow_id"
        elif type(version) is str and not has_template(version):
            yield f"{path}.version"


def odd_names(definition: Definition) -> Iterator[Problem]:
    """Warnings: any text loads as a name, and fails its step."""
    for step in _starting(definition):
        try:
            called_by(step.raw or {})
        except ValueError as error:
            yield Problem(f"nodes[{step.index}].data.workflow_id", str(error))


def _starting(definition: Definition) -> list[Step]:
    return [step for step in definition.steps if step.type == "sub_workflow" and definition.level > 1]
