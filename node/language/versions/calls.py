"""Which registered workflows a definition starts, and which of these calls another version of them breaks.

It reads parsed payloads, and passes over what is wrong in them: that is the loader's to say.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, NamedTuple

from node.language.inputs import is_input_declaration
from thaiyyal.api.workflows.names import VersionPin, split_name


class SubWorkflowCall(NamedTuple):
    """A start of a registered workflow. `inputs`: the names that it gives; None: they are computed."""

    step: str
    workflow_id: str
    pin: VersionPin
    inputs: frozenset[str] | None


class InputChanges(NamedTuple):
    """Inputs that a caller has to give and did not have to, and those that are not declared any more."""

    required: tuple[str, ...] = ()
    gone: tuple[str, ...] = ()


def find_sub_workflow_calls(tree: Any) -> list[SubWorkflowCall]:
    """Of its `sub_workflow` steps, where the name and the version are written out."""
    calls = []
    edge_targets = {str(edge.get("target")) for edge in _objects(tree, "edges")}
    for step in _objects(tree, "nodes"):
        data, id = step.get("data"), str(step.get("id"))
        if step.get("type") != "sub_workflow" or not isinstance(data, dict):
            continue
        name, version, given = data.get("workflow_id"), data.get("version"), data.get("inputs")
        if not isinstance(name, str) or "{{" in name:
            continue
        if given is None and id not in edge_targets:  # else it hands on what it gets
            given = {}
        with suppress(ValueError):
            called = split_name(name, version if type(version) is str else _version_text(version))
            calls.append(SubWorkflowCall(id, *called, frozenset(given) if isinstance(given, dict) else None))
    return calls


def input_changes(before: Any, after: Any) -> InputChanges:
    """Between two definitions, sorted."""
    old, new = declared_inputs(before), declared_inputs(after)
    required = [name for name, is_needed in new.items() if is_needed and not old.get(name)]
    return InputChanges(tuple(sorted(required)), tuple(sorted(old.keys() - new.keys())))


def describe_breakage(call: SubWorkflowCall, changes: InputChanges) -> str:
    """Empty where it is not, and cannot be."""
    if call.inputs is None:
        return (
            f"its inputs are computed, and have to have {_format_names(changes.required)}"
            if changes.required
            else ""
        )
    missing = tuple(name for name in changes.required if name not in call.inputs)
    obsolete = tuple(name for name in changes.gone if name in call.inputs)
    reasons = [f"does not give {_format_names(missing)}"] if missing else []
    reasons += [f"still gives {_format_names(obsolete)}"] if obsolete else []
    return " and ".join(reasons)


def surely_fails(call: SubWorkflowCall, changes: InputChanges) -> bool:
    """Only such a call stops anybody. An input that is gone is passed over, and computed ones may be right."""
    return call.inputs is not None and not call.inputs.issuperset(changes.required)


def declared_inputs(tree: Any) -> dict[str, bool]:
    """By name: does a start have to give it?"""
    inputs = tree.get("inputs") if isinstance(tree, dict) else None
    if not isinstance(inputs, dict) or not (str(tree.get("language")) == "2" or is_input_declaration(inputs)):
        return {}
    return {
        name: spec.get("required") is True and "default" not in spec
        for name, spec in inputs.items()
        if isinstance(spec, dict)
    }


def _version_text(number: Any) -> str | None:
    return None if number is None else str(number).removesuffix(".0")


def _objects(tree: Any, key: str) -> list[dict[str, Any]]:
    items = tree.get(key) if isinstance(tree, dict) else None
    return [each for each in items if isinstance(each, dict)] if isinstance(items, list) else []


def _format_names(names: tuple[str, ...]) -> str:
    return ", ".join([name[:100] for name in names[:10]]) + (" …" if len(names) > 10 else "")
