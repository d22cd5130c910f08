"""Applies the workflow-level `policy.labels`, `region` and `prefer`, which select nodes for all steps.

A labeled node may have different Python modules than the node that plans the workflow, and both compile the plan. The
segments of such a workflow therefore must not depend on the modules, so every Python step is treated as a write.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, NoReturn

from msgspec.structs import replace

from node.language.definition import ValidationIssue
from node.language.messages import SegmentPlan, StepPolicy
from node.language.mocks.provided_results import TEST_RUN_TYPES
from node.language.policies.placement import PREFERRED
from node.language.policies.policy import PolicyInvalid, code_labels, parse_labels, parse_placement
from node.language.policies.regions import REGION
from node.language.steps.base import Step, StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.shapes import validate_step_data
from node.language.v2.step_types import OVERRIDABLE_TYPES, SHAPES, V2_STEP_TYPES
from node.language.v2.steps.code import function_type_name, is_code_step
from node.language.v2.steps.lifecycle import RACE, RESTART


def read_declared_labels(tree: Mapping[str, Any]) -> dict[str, str]:
    """Return the `policy.labels` of a parsed payload, or {} if they are missing or invalid."""
    policy = tree.get("policy")
    try:
        return parse_labels(policy.get("labels")) if isinstance(policy, dict) else {}
    except PolicyInvalid:
        return {}


def effective_labels(tree: Mapping[str, Any]) -> dict[str, str]:
    """Return the workflow-level labels that take effect.

    A payload without `language` has none: it may be written for the original Go engine, which ignores `policy`.
    Language version 1 reads only `labels`, so a `region` there may be the author's own note.
    """
    if tree.get("language") is None:
        return {}
    labels, policy = read_declared_labels(tree), tree.get("policy")
    if str(tree["language"]) == "2" and isinstance(policy, dict):
        with suppress(PolicyInvalid):  # The loader reports it.
            labels |= parse_placement(policy)
    return labels


def find_label_conflicts(labels: Mapping[str, str], steps: Iterable[Step]) -> Iterator[ValidationIssue]:
    """Yield a problem for each step label or region that conflicts with the workflow's."""
    required, region = code_labels(labels), labels.get(REGION)
    for step in steps if labels else ():
        for name, value in step.policy.labels.items() if step.policy is not None else ():
            if region is not None and name in (REGION, PREFERRED) and value != region:
                text = (
                    f"the whole workflow runs in {region[:80]}, so its steps cannot run elsewhere; remove this field, "
                    'or give the workflow "prefer" instead of "region"'
                )
                yield ValidationIssue(
                    f"nodes[{step.index}].policy.{'region' if name == REGION else 'prefer'}", text
                )
            elif required.get(name, value) != value:
                text = (
                    f"{name[:80]!r} is {value[:80]!r} here but {required[name][:80]!r} for the whole workflow, and no "
                    "node can match both; remove one"
                )
                yield ValidationIssue(f"nodes[{step.index}].policy.labels", text)


def with_labels(segments: tuple[SegmentPlan, ...], labels: Mapping[str, str]) -> tuple[SegmentPlan, ...]:
    """Return the segments with the workflow's labels added to their own."""
    if not labels:
        return segments
    return tuple(
        replace(segment, policy=replace(policy, labels={**labels, **policy.labels}))
        for segment in segments
        for policy in [segment.policy or StepPolicy()]
    )


def python_name(step: Step, language_version: int) -> str:
    """Return the name of the function that a step runs, or "" for a built-in step."""
    if language_version == 2 and step.type == "task":
        return str((step.data or {}).get("step"))
    if step.overrides_builtin:
        return step.type
    if is_code_step(step, language_version):
        return function_type_name(step.data)
    return (
        ""
        if step.type in (SHAPES if language_version == 2 else V1_STEP_TYPES) or step.type in TEST_RUN_TYPES
        else step.type
    )


def placeholder_step_types(tree: Mapping[str, Any], own: Container[str] = ()) -> dict[str, StepType]:
    """Return the built-in step types, plus a placeholder for every other type name in the payload.

    A placeholder accepts any data and any policy. The custom types in `own` override built-in ones.
    """
    nodes, names = tree.get("nodes"), set()
    for node in nodes if isinstance(nodes, list) else ():
        name = node.get("type") if isinstance(node, dict) else None
        if name == "task" and isinstance(node.get("data"), dict):
            name = node["data"].get("step")
        if type(name) is not str or not name:
            continue
        if (name not in SHAPES and name not in V2_STEP_TYPES) or (
            name in OVERRIDABLE_TYPES and (name in own or not _is_built_in(tree, node))
        ):
            names.add(name)
    return {
        **{name: placeholder_step_type(name, "read") for name in names - TEST_RUN_TYPES.keys()},
        **V1_STEP_TYPES,
    }


def _is_built_in(tree: Mapping[str, Any], node: Mapping[str, Any]) -> bool:
    """Infer from its data and edges whether a step of an overridable type is the built-in one, without the modules."""
    name, data = node["type"], node.get("data") or {}
    if str(tree.get("language")) != "2" or name == "task" or not isinstance(data, dict):
        return False
    given = tree.get("edges") if name in (RACE, RESTART) else None
    edges = [each for each in given if isinstance(each, dict)] if isinstance(given, list) else []
    outgoing = [each for each in edges if each.get("source") == node.get("id")]
    if name == RESTART and any(
        (each.get("sourceHandle") or each.get("condition")) != "error" for each in outgoing
    ):
        return False
    if name == RACE and sum(each.get("target") == node.get("id") for each in edges) < 2:
        return False
    return not validate_step_data(name, SHAPES[name], data)


def placeholder_step_type(name: str, effect: str) -> StepType:
    """Return a placeholder for a Python step type that runs on other nodes."""
    return StepType(name, (), effect, _run_placeholder, needs_data=False)


def _run_placeholder(*_: object) -> NoReturn:
    raise AssertionError("a plan with placeholder step types must not be run")
