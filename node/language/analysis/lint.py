"""Finds validation warnings in a workflow that loads and compiles.

In language version 1, the original Go engine ignores all of these issues, so none of them may reject a payload. In
version 2, the loader and planner reject anything that cannot work. The warnings cover constructs that work but are
probably mistakes.

No step is run. Each warning has a path in the payload, like an error.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from difflib import get_close_matches
from itertools import islice
from typing import Any, Final

from node.language.analysis.references import ReferenceFinder
from node.language.analysis.version_hints import version_warnings
from node.language.classification.lint import check_classification
from node.language.definition import Definition, FlowEdge, ValidationIssue
from node.language.packages.lint import mistyped_fields, unknown_results
from node.language.plan import Plan
from node.language.policies.node_labels import read_declared_labels
from node.language.policies.placement import FIELDS as PLACE_FIELDS
from node.language.policies.policy import LIFECYCLE_FIELDS
from node.language.steps.base import Step
from node.language.steps.registry import LEVEL1
from node.language.v2.child_workflows import check_child_names
from node.language.v2.formats.lint import check_format_steps
from node.language.v2.lint.checks import (
    check_approvals_in_loops,
    check_branch_merges,
    check_hyphenated_names,
    check_ineffective_fields,
    check_missing_input,
    check_misspelled_inputs,
    check_null_templates,
    check_policy_keys,
    check_signed_links,
    check_time_literals,
    check_url_templates,
)
from node.language.v2.lint.fact_checks import check_facts
from node.language.v2.lint.lifecycle_checks import check_races, check_restarts
from node.language.v2.lint.type_checks import strings_used_as_numbers
from node.language.v2.step_types import SHAPES

findings_max: Final = 100

_PORTS_LEVEL1: Final[Mapping[str, frozenset[str]]] = {
    **dict.fromkeys(set(LEVEL1), frozenset()),
    "condition": frozenset({"true", "false"}),
}
"""The ports that each version 1 step type can take, given the shape of its result.

A type that passes a value through can take any port.
"""
_ANY_PORT: Final = frozenset(
    {"visualization", "renderer", "http", "expression", "parse", "extract", "switch"}
)

_NEEDS_INPUT: Final = frozenset(
    {
        "chunk", "compact", "extract", "filter", "find", "flat_map", "for_each", "format", "group_by", "join", "map",
        "parallel", "parse", "partition", "reduce", "reverse", "sample", "schema_validator", "slice", "sort", "split",
        "text_operation", "transform", "transpose", "unique", "visualization",
    }
)  # fmt: skip
_NEEDS_INPUT_LEVEL1: Final = frozenset(
    {"condition", "expression", "switch", "while_loop", "retry", "timeout", "try_catch"}
)
_IGNORED_ON_A_STEP: Final = {
    "resources": "no resources are reserved",
    "undo": "the step is never compensated",
    "undo_if_in_doubt": "an in-doubt write waits for a person",
}
"""Policy fields that users put next to a step's `id` by mistake, each with the consequence."""


def lint_workflow(plan: Plan) -> list[ValidationIssue]:
    """Return at most `findings_max` warnings about a workflow. Each check reports in payload order."""
    definition = plan.definition
    found = [
        *_dead_ports(definition),
        *_unreachable(definition),
        *_check_missing_inputs(plan),
        *_check_parameters(plan),
        *islice(mistyped_fields(definition), findings_max),
        *islice(unknown_results(definition), findings_max),
        *_check_zero_timeouts(definition),
        *_check_resources(plan),
        *_check_misplaced_policy_fields(definition),
        *check_classification(plan),
        *check_facts(plan),
    ]
    if plan.level == 1:
        found += [*_late_references(plan), *_ignored_fields(definition), *_ignored_labels(definition)]
        found += _ignored_policy_fields(definition)
        found[:0] = version_warnings(definition)
    else:
        found += [
            *check_missing_input(plan),
            *check_misspelled_inputs(plan),
            *check_hyphenated_names(plan),
            *check_null_templates(plan),
            *strings_used_as_numbers(plan),
            *check_ineffective_fields(plan),
            *check_time_literals(plan),
            *check_policy_keys(plan),
            *check_url_templates(plan),
            *check_signed_links(plan),
            *check_approvals_in_loops(plan),
            *check_branch_merges(plan),
            *check_format_steps(plan),
            *check_child_names(definition),
            *check_races(plan),
            *check_restarts(plan),
        ]
        found += _cache_races(plan)
    return found[:findings_max]


def _check_zero_timeouts(definition: Definition) -> Iterable[ValidationIssue]:
    """Warn about policy timeouts of 0, which do not mean "unlimited"."""
    for step in definition.steps:
        for name in ("timeout_s", "schedule_to_start_s", "heartbeat_s"):
            if step.policy is not None and getattr(step.policy, name) == 0:
                default = "5 minutes of running time per attempt" if name == "timeout_s" else "no limit"
                text = f"0 makes {step.id!r} time out immediately; omit {name} to use the default ({default})"
                yield ValidationIssue(f"nodes[{step.index}].policy.{name}", text)


def _check_resources(plan: Plan) -> Iterable[ValidationIssue]:
    for each in plan.steps:
        step, path = each.step, f"nodes[{each.step.index}].policy.resources"
        if step.policy is None or (resources := step.policy.resources) is None:
            continue
        if (
            resources.memory_max > resources.size.memory
            and each.effect == "write"
            and each.step_type is not None
        ):
            text = (
                f"{step.id!r} may write, so it is not retried with more memory; set `memory` to the amount that it "
                "needs"
            )
            yield ValidationIssue(f"{path}.memory_max", text)


# --- Steps that never run -----------------------------------------------------------------------------------


def _can_take_port(step: Step, handle: str | None) -> bool:
    """Return whether an outgoing edge of the step with this handle can ever be live."""
    if handle is None:
        return True
    data = step.data or {}
    if step.type == "switch":
        return handle in {case.get("output_path") or "default" for case in data.get("cases") or ()} | {
            "error"
        }
    if step.type in SHAPES and handle == "timeout" and "timeout" in (SHAPES[step.type].ports or ()):
        return data.get("timeout") is not None
    ports = _PORTS_LEVEL1.get(step.type)
    return ports is None or step.type in _ANY_PORT or handle in ports


def _is_dead_edge(definition: Definition, edge: FlowEdge, steps: Mapping[str, Step]) -> bool:
    step = steps.get(edge.source)
    if step is None or _can_take_port(step, edge.handle):
        return False
    # In version 2, the planner has rejected unknown ports. Only a `timeout` port without a timeout can be dead.
    return definition.level == 1 or edge.handle == "timeout"


def _dead_ports(definition: Definition) -> Iterable[ValidationIssue]:
    steps = {step.id: step for step in definition.steps}
    for index, edge in enumerate(definition.edges):
        if not _is_dead_edge(definition, edge, steps):
            continue
        step = steps[edge.source]
        why = " (it has no timeout)" if definition.level == 2 else ""
        text = f"{step.type} step {step.id!r} never takes the port {edge.handle!r}{why}"
        yield ValidationIssue(f"edges[{index}].sourceHandle", text)


def _unreachable(definition: Definition) -> Iterable[ValidationIssue]:
    steps = {step.id: step for step in definition.steps}
    waiting: dict[str, int] = {}
    targets: dict[str, list[tuple[str, bool]]] = {}
    for edge in definition.edges:
        if edge.source in steps:
            waiting[edge.target] = waiting.get(edge.target, 0) + 1
            targets.setdefault(edge.source, []).append((edge.target, _is_dead_edge(definition, edge, steps)))
    live = [step_id for step_id in steps if step_id not in waiting]
    seen = set(live)
    for step_id in live:
        for target, is_dead in targets.get(step_id, ()):
            if not is_dead and target not in seen:
                seen.add(target)
                live.append(target)
    for step in definition.steps:
        if step.id not in seen:
            yield ValidationIssue(
                f"nodes[{step.index}]", f"{step.id!r} never runs: no edge to it is ever taken"
            )


# --- Steps without input ------------------------------------------------------------------------------------


def needs_input(step: Step, level: int) -> bool:
    """Return whether the step fails if it has no incoming edge."""
    data: Mapping[str, Any] = step.data or {}
    if step.type == "cache":
        return data.get("cache_op") == "set"
    if step.type == "variable":
        return data.get("var_op") == "set"
    if step.type == "for_each" and level == 2:
        return data.get("items") is None
    return step.type in _NEEDS_INPUT or (level == 1 and step.type in _NEEDS_INPUT_LEVEL1)


def _check_missing_inputs(plan: Plan) -> Iterable[ValidationIssue]:
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        edges = 1 if plan.is_compensation_entry(step) else len(step.sources)
        path = f"nodes[{step.step.index}]"
        if step.type == "operation" and edges > 2:
            taken = " and ".join(repr(source) for source, _ in step.sources[:2])
            if all(handle is None for _, handle in step.sources):  # Conditional edges may be dead.
                text = f"{step.id!r} uses only two inputs, {taken}; its other incoming edges are ignored"
                yield ValidationIssue(path, text)
        elif step.type == "operation" and edges < 2:
            yield ValidationIssue(
                path,
                f"{step.id!r} will fail: operation needs two inputs, but {'one' if edges else 'no'} edge leads to it",
            )
        elif not edges and needs_input(step.step, plan.level):
            yield ValidationIssue(
                path, f"{step.id!r} will fail: {step.type} needs an input, but no edge leads to it"
            )


# --- Python steps -------------------------------------------------------------------------------------------


def _check_parameters(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about custom function parameters without a value, and fields that match no parameter."""
    definition, hints = plan.definition, 0
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        own = definition.parameters_of(step.step)
        if own is None:
            continue
        name, parameters = own
        data, path = definition.fields_of(step.step)
        if not isinstance(data, Mapping):
            continue  # A template supplies all arguments.
        first = parameters.input_field
        if first and step.sources and first in data:
            text = (
                f"is ignored: the parameter {first!r} of {name} receives its value from the edge that leads to "
                f"{step.id!r}"
            )
            yield ValidationIssue(f"{path}.{first}", text)
        if first and not step.sources and first not in data and not parameters.input_optional:
            text = (
                f"{name} receives null for {first!r}: no edge leads to {step.id!r}, and its data does not set "
                f"{first!r}"
            )
            yield ValidationIssue(path, text)
        known = [*parameters.fields, first] if first else parameters.fields
        missing = [field for field in known if field not in data]
        for field in data:
            if field in known or field == "label" or field.startswith("_") or hints >= findings_max:
                continue
            hints += 1
            suggestions = get_close_matches(field[:200], missing, n=1, cutoff=0.75)
            if suggestions:
                yield ValidationIssue(
                    f"{path}.{field}", f"{name} has no parameter {field!r}; did you mean {suggestions[0]!r}?"
                )
            elif definition.level == 2 and not parameters.others:
                yield ValidationIssue(f"{path}.{field}", f"is ignored: {name} has no parameter {field!r}")


# --- Language version 1 -------------------------------------------------------------------------------------


def _late_references(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about references to steps that run later. In version 1, references do not affect the order."""
    positions = {step.id: step.index for step in plan.steps}
    finder = ReferenceFinder(positions)
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        for name in sorted(finder.find(step.step)):
            if positions[name] >= step.index:
                text = f"reads node.{name}, which runs after this step and has no result yet"
                yield ValidationIssue(f"nodes[{step.step.index}].data", text)


def _check_misplaced_policy_fields(definition: Definition) -> Iterable[ValidationIssue]:
    """Warn about policy fields outside `policy`, where they are ignored."""
    names = (*LIFECYCLE_FIELDS, *_IGNORED_ON_A_STEP)
    if not any(f'"{name}"'.encode() in definition.canonical for name in names):
        return
    tree = json.loads(definition.canonical, parse_int=float)
    for name in LIFECYCLE_FIELDS:
        if name in tree:
            yield ValidationIssue(name, "is ignored here; move it into `policy`")
    for index, node in enumerate(tree.get("nodes") or ()):
        for name, effect in _IGNORED_ON_A_STEP.items():
            if isinstance(node, dict) and name in node:
                text = f"is ignored here, so {effect}; move it into `policy`"
                yield ValidationIssue(f"nodes[{index}].{name}", text)


def _ignored_labels(definition: Definition) -> Iterable[ValidationIssue]:
    if definition.limits.labels or b'"labels"' not in definition.canonical:
        return
    tree = json.loads(definition.canonical, parse_int=float)
    if isinstance(tree.get("policy"), dict) and tree["policy"].get("labels"):
        advice = (
            'add "language": 1 next to `policy`'
            if read_declared_labels(tree)
            else "`labels` must be an object with string values"
        )
        yield ValidationIssue(
            "policy.labels", f"the labels are ignored, so the steps can run on any node: {advice}"
        )


def _ignored_policy_fields(definition: Definition) -> Iterable[ValidationIssue]:
    if b'"policy"' not in definition.canonical:
        return
    policy = json.loads(definition.canonical, parse_int=float).get("policy")
    for name in LIFECYCLE_FIELDS if isinstance(policy, dict) else ():
        if policy.get(name) is not None:
            yield ValidationIssue(f"policy.{name}", 'is ignored in language version 1; set "language": 2')
    for name in PLACE_FIELDS if isinstance(policy, dict) else ():
        if policy.get(name) is not None:
            advice = 'move it into the policy of each step, or set "language": 2'
            yield ValidationIssue(
                f"policy.{name}",
                f"is ignored in language version 1, so the steps can run in any region: {advice}",
            )


def _ignored_fields(definition: Definition) -> Iterable[ValidationIssue]:
    """Warn about unknown fields that look like misspellings of known ones."""
    hints = 0
    for step in definition.steps:
        step_type = LEVEL1.get(step.type)
        if step_type is None or not isinstance(step.raw, Mapping):
            continue
        known = [field.name for field in step_type.fields]
        missing = [name for name in known if name not in step.raw]
        for name in step.raw:
            if name in known or name == "label" or name.startswith("_") or hints >= findings_max:
                continue
            hints += 1
            suggestions = get_close_matches(name[:200], missing, n=1, cutoff=0.75)
            if suggestions and suggestions[0].lower() != name.lower():
                text = f"unknown field {name!r} is ignored; did you mean {suggestions[0]!r}?"
                yield ValidationIssue(f"nodes[{step.index}].data.{name}", text)


# --- Language version 2 -------------------------------------------------------------------------------------


def _cache_races(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about two unordered steps that use the same cache key, if at least one of them writes it."""
    touching: dict[str, list[tuple[int, bool]]] = {}
    for step in plan.steps:
        data: Mapping[str, Any] = step.step.data or {}
        key = data.get("cache_key")
        is_handler = plan.places[step.id].handler is not None
        if step.type == "cache" and type(key) is str and "{{" not in key and not is_handler:
            touching.setdefault(key, []).append((step.index, data.get("cache_op") != "get"))
    if not touching:
        return
    before = _ancestors(plan)
    for key, entries in touching.items():
        touched = wrote = 0
        for index, writes in entries:
            conflicts = (touched if writes else wrote) & ~before[index]
            if conflicts:
                step, other = plan.steps[index], plan.steps[conflicts.bit_length() - 1]
                text = (
                    f"this step and {other.id!r} use the same cache key {key!r}, and may run in any order because no "
                    "path connects them"
                )
                yield ValidationIssue(f"nodes[{step.step.index}]", text)
            touched |= 1 << index
            wrote |= 1 << index if writes else 0


def _ancestors(plan: Plan) -> Sequence[int]:
    """Return a bit set of each step's ancestors along edges. This relies on `plan.steps` being in execution order."""
    positions = {step.id: step.index for step in plan.steps}
    before = [0] * len(plan.steps)
    incoming: dict[str, list[str]] = {}
    for edge in plan.definition.edges:
        incoming.setdefault(edge.target, []).append(edge.source)
    for step in plan.steps:
        for source in incoming.get(step.id, ()):
            before[step.index] |= before[positions[source]] | 1 << positions[source]
    return before
