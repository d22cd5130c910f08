"""`policy.labels`, `region` and `prefer` beside `nodes`: on which nodes all steps of a workflow run.

Nodes with labels may have other Python modules than whoever plans the workflow, and both make its plan. So the segments
of such a workflow do not depend on the modules: they are cut as if each Python step wrote.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, NoReturn

from msgspec.structs import replace

from workflow.definition import Definition, Problem
from workflow.level2.shapes import problems_of
from workflow.level2.types import GIVE_WAY, LEVEL2, SHAPES
from workflow.messages import SegmentPlan, StepPolicy
from workflow.placing import PREFERRED
from workflow.policy import PolicyInvalid, code_labels, parse_labels, parse_place
from workflow.regions import REGION
from workflow.steps.base import Step, StepType
from workflow.steps.registry import LEVEL1
from workflow.trials.given import TRIAL_TYPES


def written_labels(tree: Mapping[str, Any]) -> dict[str, str]:
    """What a parsed payload has in that place, if it has the form of labels."""
    policy = tree.get("policy")
    try:
        return parse_labels(policy.get("labels")) if isinstance(policy, dict) else {}
    except PolicyInvalid:
        return {}


def labels_in(tree: Mapping[str, Any]) -> dict[str, str]:
    """Those that count. A payload without `language` may be the original's, which passes over any `policy`. Level 1
    passes over all of it but `labels`, so a `region` there may be somebody's own note."""
    if tree.get("language") is None:
        return {}
    labels, policy = written_labels(tree), tree.get("policy")
    if str(tree["language"]) == "2" and isinstance(policy, dict):
        with suppress(PolicyInvalid):  # the loader says it
            labels |= parse_place(policy)
    return labels


def contradictions(labels: Mapping[str, str], steps: Iterable[Step]) -> Iterator[Problem]:
    """Steps that require another value of a label than their workflow does, or ask for another region."""
    required, region = code_labels(labels), labels.get(REGION)
    for step in steps if labels else ():
        for name, value in step.policy.labels.items() if step.policy is not None else ():
            if region is not None and name in (REGION, PREFERRED) and value != region:
                text = (
                    f"the whole workflow runs in {region[:80]}, so no step of it runs elsewhere; leave this out, "
                    'or give the workflow "prefer" in place of "region"'
                )
                yield Problem(f"nodes[{step.index}].policy.{'region' if name == REGION else 'prefer'}", text)
            elif required.get(name, value) != value:
                text = (
                    f"{name[:80]!r} is {value[:80]!r} here and {required[name][:80]!r} for the whole workflow, "
                    "and no node has both; leave one out"
                )
                yield Problem(f"nodes[{step.index}].policy.labels", text)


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
    if step.is_users:
        return step.type
    return "" if step.type in (SHAPES if level == 2 else LEVEL1) or step.type in TRIAL_TYPES else step.type


def effect_to_cut_by(definition: Definition, step: Step, effect: str) -> str:
    """What a step with this effect counts as where segments end."""
    if definition.packages and definition.package_of(step):
        return "write"
    return "write" if definition.required_labels and python_name(step, definition.level) else effect


def stand_ins(tree: Mapping[str, Any]) -> dict[str, StepType]:
    """The built-in types, and for every other name in a payload one that takes any data and any policy."""
    nodes, names = tree.get("nodes"), set()
    for node in nodes if isinstance(nodes, list) else ():
        name = node.get("type") if isinstance(node, dict) else None
        if name == "task" and isinstance(node.get("data"), dict):
            name = node["data"].get("step")
        if type(name) is not str or not name:
            continue
        if (name not in SHAPES and name not in LEVEL2) or (name in GIVE_WAY and not _is_built_in(tree, node)):
            names.add(name)
    return {**{name: stand_in(name, "read") for name in names - TRIAL_TYPES.keys()}, **LEVEL1}


def _is_built_in(tree: Mapping[str, Any], node: Mapping[str, Any]) -> bool:
    """Of a type that gives way, where the modules are not known: its data tells."""
    name, data = node["type"], node.get("data")
    if str(tree.get("language")) != "2" or name == "task" or not isinstance(data, dict):
        return False
    return not problems_of(name, SHAPES[name], data)


def stand_in(name: str, effect: str) -> StepType:
    """For a Python step of other nodes."""
    return StepType(name, (), effect, _not_here, needs_data=False)


def _not_here(*_: object) -> NoReturn:
    raise AssertionError("whoever plans with stand-ins runs no step")
