"""`policy.labels`, `region` and `prefer` beside `nodes`: on which nodes all steps of a workflow run.

Nodes with labels may have other Python modules than whoever plans the workflow, and both make its plan. So the segments
of such a workflow do not depend on the modules: they are cut as if each Python step wrote.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, NoReturn

from msgspec.structs import replace

from node.language.definition import Definition, ValidationIssue
from node.language.messages import SegmentPlan, StepPolicy
from node.language.mocks.provided_results import TEST_RUN_TYPES
from node.language.policies.placement import PREFERRED
from node.language.policies.policy import PolicyInvalid, code_labels, parse_labels, parse_placement
from node.language.policies.regions import REGION
from node.language.steps.base import Step, StepType
from node.language.steps.registry import LEVEL1
from node.language.v2.shapes import validate_step_data
from node.language.v2.step_types import LEVEL2, OVERRIDABLE_TYPES, SHAPES


def read_declared_labels(tree: Mapping[str, Any]) -> dict[str, str]:
    """What a parsed payload has in that place, if it has the form of labels."""
    policy = tree.get("policy")
    try:
        return parse_labels(policy.get("labels")) if isinstance(policy, dict) else {}
    except PolicyInvalid:
        return {}


def effective_labels(tree: Mapping[str, Any]) -> dict[str, str]:
    """Those that count. A payload without `language` may be the original's, which passes over any `policy`. Level 1
    passes over all of it but `labels`, so a `region` there may be somebody's own note."""
    if tree.get("language") is None:
        return {}
    labels, policy = read_declared_labels(tree), tree.get("policy")
    if str(tree["language"]) == "2" and isinstance(policy, dict):
        with suppress(PolicyInvalid):  # the loader says it
            labels |= parse_placement(policy)
    return labels


def find_label_conflicts(labels: Mapping[str, str], steps: Iterable[Step]) -> Iterator[ValidationIssue]:
    """Steps that require another value of a label than their workflow does, or ask for another region."""
    required, region = code_labels(labels), labels.get(REGION)
    for step in steps if labels else ():
        for name, value in step.policy.labels.items() if step.policy is not None else ():
            if region is not None and name in (REGION, PREFERRED) and value != region:
                text = (
                    f"the whole workflow runs in {region[:80]}, so no step of it runs elsewhere; leave this out, "
                    'or give the workflow "prefer" in place of "region"'
                )
                yield ValidationIssue(
                    f"nodes[{step.index}].policy.{'region' if name == REGION else 'prefer'}", text
                )
            elif required.get(name, value) != value:
                text = (
                    f"{name[:80]!r} is {value[:80]!r} here and {required[name][:80]!r} for the whole workflow, "
                    "and no node has both; leave one out"
                )
                yield ValidationIssue(f"nodes[{step.index}].policy.labels", text)


def with_labels(segments: tuple[SegmentPlan, ...], labels: Mapping[str, str]) -> tuple[SegmentPlan, ...]:
    """Each with the workflow's labels beside its own."""
    if not labels:
        return segments
    return tuple(
        replace(segment, policy=replace(policy, labels={**labels, **policy.labels}))
        for segment in segments
        for policy in [segment.policy or StepPolicy()]
    )


def python_name(step: Step, level: int) -> str:
    """Of the function that a step runs; "" for a built-in step."""
    if level == 2 and step.type == "task":
        return str((step.data or {}).get("step"))
    if step.overrides_builtin:
        return step.type
    return "" if step.type in (SHAPES if level == 2 else LEVEL1) or step.type in TEST_RUN_TYPES else step.type


def segmentation_effect(definition: Definition, step: Step, effect: str) -> str:
    """What a step with this effect counts as where segments end."""
    if definition.packages and definition.package_of(step):
        return "write"
    return "write" if definition.required_labels and python_name(step, definition.level) else effect


def placeholder_step_types(tree: Mapping[str, Any]) -> dict[str, StepType]:
    """The built-in types, and for every other name in a payload one that takes any data and any policy."""
    nodes, names = tree.get("nodes"), set()
    for node in nodes if isinstance(nodes, list) else ():
        name = node.get("type") if isinstance(node, dict) else None
        if name == "task" and isinstance(node.get("data"), dict):
            name = node["data"].get("step")
        if type(name) is not str or not name:
            continue
        if (name not in SHAPES and name not in LEVEL2) or (
            name in OVERRIDABLE_TYPES and not _is_built_in(tree, node)
        ):
            names.add(name)
    return {**{name: placeholder_step_type(name, "read") for name in names - TEST_RUN_TYPES.keys()}, **LEVEL1}


def _is_built_in(tree: Mapping[str, Any], node: Mapping[str, Any]) -> bool:
    """Of a type that gives way, where the modules are not known: its data tells."""
    name, data = node["type"], node.get("data")
    if str(tree.get("language")) != "2" or name == "task" or not isinstance(data, dict):
        return False
    return not validate_step_data(name, SHAPES[name], data)


def placeholder_step_type(name: str, effect: str) -> StepType:
    """For a Python step of other nodes."""
    return StepType(name, (), effect, _run_placeholder, needs_data=False)


def _run_placeholder(*_: object) -> NoReturn:
    raise AssertionError("whoever plans with stand-ins runs no step")
