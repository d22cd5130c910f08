"""Finds unknown, misplaced and repeated keys of a workflow, its steps and its edges. The loader ignores them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from difflib import get_close_matches
from typing import Any, Final

from node.language.catalogue.structure import EDGE, STEP, WORKFLOW
from node.language.definition import Definition, ValidationIssue
from node.language.loading.go_json import DuplicateKeyDict, pairs_of
from node.language.policies.policy import STEP_FIELDS, WORKFLOW_FIELDS
from node.language.steps.base import Step
from node.language.v2.step_types import shape_of

WORKFLOW_METADATA: Final = frozenset({"$schema", "name", "label", "description", "source", "viewport"})
STEP_METADATA: Final = frozenset(
    {
        "name", "label", "description", "location", "position",
        "width", "height", "measured", "selected", "dragging", "dragHandle", "positionAbsolute",
    }
)  # fmt: skip
EDGE_METADATA: Final = frozenset({"label", "type", "animated", "selected", "style", "markerEnd"})
"""The keys that editors and `deploy` write, and that never change what a workflow does."""

_IN_POLICY: Final = "it belongs in `policy`"
_IN_STEP_POLICY: Final = "it belongs in the `policy` of a step"
_WORKFLOW_ADVICE: Final = {
    **dict.fromkeys(STEP_FIELDS, _IN_STEP_POLICY),
    **dict.fromkeys(WORKFLOW_FIELDS, _IN_POLICY),
    "class": "it belongs on a declared input or on a step",
    "id": "did you mean 'workflow_id'?",
    "steps": "did you mean 'nodes'?",
    "timeout": "set `deadline` in `policy`",
}
_STEP_ADVICE: Final = {
    **dict.fromkeys(WORKFLOW_FIELDS, "it belongs in the workflow's top-level `policy`"),
    **dict.fromkeys(STEP_FIELDS, _IN_POLICY),
    **dict.fromkeys(("if", "when", "condition"), "put a condition step before this step"),
    **dict.fromkeys(("next", "needs", "after", "depends_on"), "connect steps in `edges`"),
    "timeout": "set `timeout_s` in `policy`",
    "retries": "set `retry` in `policy`",
}
_EDGE_ADVICE: Final = {
    **dict.fromkeys(("port", "handle", "branch", "on", "output"), "did you mean 'sourceHandle'?"),
    **dict.fromkeys(("if", "when"), "put a condition step between the two steps"),
}
_ELEMENT_KEYS: Final = {
    "cases": ("when", "output_path", "is_default"),
    "context_values": ("name", "value", "type"),
}
"""The keys of the objects in fields that are arrays of objects."""


def check_keys(definition: Definition, tree: Mapping[str, Any]) -> Iterator[ValidationIssue]:
    """Report the keys that would be ignored. `tree` is the parsed payload."""
    metadata = WORKFLOW_METADATA if definition.types is None else WORKFLOW_METADATA | {"types"}
    yield from _unknown("", tree, WORKFLOW, metadata, _WORKFLOW_ADVICE)
    for step, node in zip(definition.steps, tree.get("nodes") or (), strict=False):
        if not isinstance(node, dict):
            continue
        path, data = f"nodes[{step.index}].", step.raw or {}
        in_data = {name: "it belongs in `data`" for name in _fields(definition, step) if name not in data}
        yield from _unknown(path, node, STEP, STEP_METADATA - in_data.keys(), _STEP_ADVICE | in_data)
        for field, known in _ELEMENT_KEYS.items() if shape_of(step) is not None else ():
            for at, element in enumerate(data[field] if isinstance(data.get(field), list) else ()):
                yield from _unknown(f"{path}data.{field}[{at}].", element, known, ("id", "label"), {})
    for index, edge in enumerate(tree.get("edges") or ()):
        yield from _unknown(f"edges[{index}].", edge, EDGE, EDGE_METADATA, _EDGE_ADVICE)
        port, old_port = (edge.get("sourceHandle"), edge.get("condition")) if edge else (None, None)
        if port is not None and old_port not in (None, port):
            text = "is ignored, because `sourceHandle` is set; put a condition step between the two steps"
            yield ValidationIssue(f"edges[{index}].condition", text)
    yield from _repeated("", tree)


def _fields(definition: Definition, step: Step) -> list[str]:
    if (shape := shape_of(step)) is not None:
        return [field.name for field in shape.fields]
    own = definition.parameters_of(step)
    return [] if own is None else list(own[1].fields)


def _unknown(
    path: str, given: Any, known: Collection[str], metadata: Collection[str], advice: Mapping[str, str]
) -> Iterator[ValidationIssue]:
    for key in given if isinstance(given, dict) else ():
        if key in known or key in metadata or key.startswith("_"):
            continue
        shown = key[:200]
        names = {name.lower(): name for name in (*advice, *known) if name not in given}
        if key in advice:
            hint = advice[key]
        elif similar := get_close_matches(shown.lower(), names, n=1, cutoff=0.7):
            name = names[similar[0]]
            hint = f"did you mean {name!r}?" if name in known else f"if you meant {name!r}, {advice[name]}"
        else:
            hint = f"the keys here are {', '.join(known)}. For a note of your own, write {'_' + shown!r}"
        yield ValidationIssue(path + shown, f"unknown key {shown!r}; {hint}")


def _repeated(path: str, value: Any) -> Iterator[ValidationIssue]:
    if isinstance(value, list):
        for at, item in enumerate(value):
            if isinstance(item, dict | list):
                yield from _repeated(f"{path}[{at}]", item)
        return
    prefix = f"{path}." if path else ""
    if type(value) is DuplicateKeyDict:
        for key, count in Counter(key for key, _ in pairs_of(value)).items():
            if count > 1 and not key.startswith("_"):
                text = f"the key {key[:200]!r} is set {count} times, and only the last would count; keep one"
                yield ValidationIssue(prefix + key[:200], text)
    for key, item in value.items():
        if isinstance(item, dict | list) and not key.startswith("_"):
            yield from _repeated(prefix + key[:200], item)
