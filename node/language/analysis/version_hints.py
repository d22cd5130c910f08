"""Finds features of language version 2 in a workflow that does not declare a version, and so is read as version 1."""

from __future__ import annotations

import re
from collections.abc import Container, Iterator, Mapping
from typing import Any, Final

from node.language.definition import ValidationIssue
from node.language.policies.policy import V2_FIELDS
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.step_types import SHAPES
lazy from node.language.analysis.version_1_expressions import STRING_LITERAL

_EXPRESSION_SYNTAX: Final = (
    (re.compile(r"(?<![\w.])inputs\.\w"), "`inputs` in an expression"),
    (re.compile(r"[\w)]\s*=>"), "an arrow function"),
    (re.compile(r"\A\s*(?:\[|\{(?!\{))"), "an array or object in an expression"),
)
_TEMPLATE: Final = re.compile(r"\{\{\s*(?:inputs|secrets)\.\w")


def needs_version_2(feature: str) -> str:
    """Return the message for a feature that language version 1 does not have."""
    return f'{feature} needs language version 2: add "language": 2 to the workflow'


def is_version_2_type(name: str) -> bool:
    """Return whether the name is a built-in step type that only language version 2 has."""
    return name in SHAPES and name not in V1_STEP_TYPES


def version_2_features(
    tree: Mapping[str, Any], step_types: Container[str], *, with_fields: bool = True
) -> Iterator[ValidationIssue]:
    """Yield the first version 2 feature of each step, unless the workflow declares its version.

    A name in `step_types` is a known type at version 1. `with_fields` includes fields that version 1 ignores.
    """
    nodes = tree.get("nodes")
    if tree.get("language") is not None or not isinstance(nodes, list):
        return
    for index, node in enumerate(nodes):
        if isinstance(node, dict) and (found := next(_features(node, step_types, with_fields), None)):
            yield ValidationIssue(f"nodes[{index}].{found[0]}", needs_version_2(found[1]))


def _features(
    node: Mapping[str, Any], step_types: Container[str], with_fields: bool
) -> Iterator[tuple[str, str]]:
    kind, data, policy = node.get("type"), node.get("data"), node.get("policy")
    if type(kind) is not str:
        return
    if kind not in step_types and is_version_2_type(kind):
        yield "type", f"the step type {kind!r}"
    if isinstance(policy, dict):
        used = (name for name in V2_FIELDS if policy.get(name) not in (None, False))
        yield from ((f"policy.{name}", f"the policy {name!r}") for name in used)
    if kind not in V1_STEP_TYPES or kind not in SHAPES or not isinstance(data, dict):
        return
    version_1_fields = {field.name for field in V1_STEP_TYPES[kind].fields}
    for field in SHAPES[kind].fields:
        value, path = data.get(field.name), f"data.{field.name}"
        is_ignored = field.name not in version_1_fields and value is not None
        if with_fields and is_ignored and (field.name, value) != ("method", "GET"):
            yield path, f"the field {field.name!r} of {kind!r} steps"
        elif type(value) is str and field.kind == "expression":
            code = STRING_LITERAL.sub("''", value)
            yield from ((path, feature) for syntax, feature in _EXPRESSION_SYNTAX if syntax.search(code))
        elif type(value) is str and _TEMPLATE.search(value):
            yield path, "this template"
