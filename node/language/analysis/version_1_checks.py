"""Finds the parts of a workflow that language version 1 ignores or misreads.

They are mistakes if the workflow has no `language`, because it may be written for version 2. With `"language": 1`, the
original engine's quirks are only warnings.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from itertools import chain, islice
from typing import Any, Final

from node.language.analysis.keys import check_keys
from node.language.analysis.references import ReferenceFinder
from node.language.analysis.version_1_expressions import misread_part, uses_numbers
from node.language.analysis.version_hints import version_2_features
from node.language.classification.changes import tags_by_location
from node.language.definition import Definition, FlowEdge, ValidationIssue
from node.language.inputs import is_input_declaration
from node.language.loading.go_json import fold_key, object_from_pairs, pairs_of
from node.language.plan import Plan, StepPlan
from node.language.policies.node_labels import read_declared_labels
from node.language.policies.policy import STEP_FIELDS, WORKFLOW_FIELDS
from node.language.steps.base import Step
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.facts import looks_like_facts
from node.language.v2.shapes import has_template

hints_max: Final = 100
"""The maximum number of spelling suggestions to compute, because they are slow."""

_ANY_PORT: Final = frozenset({"visualization", "renderer", "http", "expression", "parse", "extract"})
"""The step types that can return any value, and so can take any port."""
_NOT_ENFORCED: Final = frozenset({"rate_limiter", "throttle"})
_GUARDS: Final = frozenset({"retry", "timeout", "try_catch"})
_RETURNS_WRAPPED_ARRAY: Final = frozenset(
    {"filter", "map", "sort", "unique", "slice", "reverse", "chunk", "sample", "compact", "flat_map"}
)
_TAKES_ARRAY: Final = _RETURNS_WRAPPED_ARRAY | {
    "reduce",
    "find",
    "partition",
    "group_by",
    "transpose",
}
_REDUNDANT_FIELDS: Final = (("method", "GET"), ("parser", "json"))
"""Ignored fields of the original engine's examples that only repeat the default."""
_KEYS_IN_ANY_CASE: Final = {
    name.lower(): name
    for name in (
        "workflow_id", "nodes", "edges", "id", "type", "data",
        "source", "target", "sourceHandle", "targetHandle", "condition",
    )
}  # fmt: skip


def check_missing_language(plan: Plan, tree: Mapping[str, Any]) -> Iterator[ValidationIssue]:
    """Report the first part that version 1 would ignore or misread, if the workflow has no `language`."""
    if tree.get("language") is not None:
        return
    definition = plan.definition
    # Unknown step types are errors, which the caller reports.
    types = {step.type for step in definition.steps}
    if _is_from_original_editor(tree):
        tree = {"nodes": [_without_example_fields(node) for node in tree["nodes"]]}
        misread: Iterator[ValidationIssue] = iter(())
    else:
        misread = chain(
            _dead_ports(definition), _misread_steps(plan), _late_references(plan), _ignored_keys(plan, tree)
        )
    for found in islice(version_2_features(tree, types), 1):
        yield ValidationIssue(found.path, f'{found.message}, or "language": 1 if it is written for version 1')
        return
    for found in islice(misread, 1):
        text = (
            f'the workflow has no "language", so it would run as version 1, where {found.message}; add "language": 2, '
            'or "language": 1 if it is written for version 1'
        )
        yield ValidationIssue(found.path, text)


def _is_from_original_editor(tree: Mapping[str, Any]) -> bool:
    """Return whether the payload has exactly the form that the original Thaiyyal editor saves."""
    nodes, edges = tree.get("nodes"), tree.get("edges")
    return (
        tree.keys() <= {"nodes", "edges", "name", "description", "workflow_id"}
        and isinstance(nodes, list)
        and isinstance(edges, list)
        and all(node and {"position"} <= node.keys() <= {"id", "type", "data", "position"} for node in nodes)
        and all(edge and "id" in edge and edge.get("sourceHandle") not in ("item", "body") for edge in edges)
    )


def _without_example_fields(node: Mapping[str, Any]) -> Mapping[str, Any]:
    """Remove the ignored fields that the `http` steps of the original editor's own examples have."""
    data = node.get("data")
    if not isinstance(data, dict) or "label" not in data:
        return node
    kept = {
        name: value
        for name, value in data.items()
        if name != "timeout" and (name, value) != ("method", "POST")
    }
    return {**node, "data": kept}


def check_ignored_features(definition: Definition, tree: Mapping[str, Any]) -> Iterator[ValidationIssue]:
    """Report the policies, data classes and facts that only language version 2 applies."""
    needs_version_2 = 'is ignored in language version 1; set "language": 2'
    for tag in tags_by_location(tree).values():
        advice = ", or classify the data outside the workflow with `thaiyyal-node privacy classify`"
        yield ValidationIssue(tag.path, needs_version_2 + advice)
    if looks_like_facts(tree.get("facts")):
        yield ValidationIssue("facts", needs_version_2)
    policy = tree["policy"] if isinstance(tree.get("policy"), dict) else {}
    for name in WORKFLOW_FIELDS:
        if name != "labels" and policy.get(name) is not None:
            yield ValidationIssue(f"policy.{name}", needs_version_2)
    if policy.get("labels") and not definition.limits.labels:
        advice = (
            'add "language": 1 next to `policy`'
            if read_declared_labels(tree)
            else "`labels` must be an object with string values"
        )
        yield ValidationIssue(
            "policy.labels", f"would be ignored, so the steps could run on any node: {advice}"
        )
    for index, node in enumerate(tree.get("nodes") or ()):
        for name in sorted(STEP_FIELDS.intersection(node or ())):
            yield ValidationIssue(f"nodes[{index}].{name}", "is ignored here; move it into `policy`")


def check_quirks(plan: Plan) -> Iterator[ValidationIssue]:
    """Warn about edges and steps that never run, references to later steps, and misspelled fields."""
    definition = plan.definition
    yield from chain(_dead_ports(definition), _unreachable(definition), _late_references(plan))
    for step, name in islice(_unknown_fields(definition), hints_max):
        missing = [
            field.name for field in V1_STEP_TYPES[step.type].fields if field.name not in (step.raw or {})
        ]
        for similar in get_close_matches(name[:200], missing, n=1, cutoff=0.75):
            text = f"unknown field {name!r} is ignored; did you mean {similar!r}?"
            yield ValidationIssue(f"nodes[{step.index}].data.{name}", text)


def _is_dead_edge(edge: FlowEdge, step: Step | None) -> bool:
    """Return whether the edge starts at a port that the result of its source can never select."""
    if step is None or edge.handle is None or step.type not in V1_STEP_TYPES or step.type in _ANY_PORT:
        return False
    if step.type == "switch":
        cases = (step.data or {}).get("cases") or ()
        return edge.handle not in {case.get("output_path") or "default" for case in cases}
    return step.type != "condition" or edge.handle not in ("true", "false")


def _dead_ports(definition: Definition) -> Iterator[ValidationIssue]:
    steps = {step.id: step for step in definition.steps}
    for index, edge in enumerate(definition.edges):
        step = steps.get(edge.source)
        is_reserved = edge.handle in ("error", "always")
        if step is not None and (_is_dead_edge(edge, step) or (is_reserved and step.type != "switch")):
            text = f"{step.type} step {step.id!r} never takes the port {edge.handle!r}"
            yield ValidationIssue(f"edges[{index}].sourceHandle", text)


def _unreachable(definition: Definition) -> Iterator[ValidationIssue]:
    steps = {step.id: step for step in definition.steps}
    targets: dict[str, list[str]] = {}
    for edge in definition.edges:
        if not _is_dead_edge(edge, steps.get(edge.source)):
            targets.setdefault(edge.source, []).append(edge.target)
    seen = steps.keys() - {edge.target for edge in definition.edges}
    live = list(seen)
    for step_id in live:
        for target in targets.get(step_id, ()):
            if target not in seen:
                seen.add(target)
                live.append(target)
    for step in definition.steps:
        if step.id not in seen:
            yield ValidationIssue(
                f"nodes[{step.index}]", f"{step.id!r} never runs: no edge to it is ever taken"
            )


def _late_references(plan: Plan) -> Iterator[ValidationIssue]:
    """Yield references to steps that run later. In version 1, references do not affect the order."""
    positions = {step.id: step.index for step in plan.steps}
    finder = ReferenceFinder(positions)
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        for name in sorted(finder.find(step.step)):
            if positions[name] >= step.index:
                text = f"{step.id!r} reads node.{name}, which runs later and has no result yet"
                yield ValidationIssue(f"nodes[{step.step.index}].data", text)


def _unknown_fields(definition: Definition) -> Iterator[tuple[Step, str]]:
    for step in definition.steps:
        if step.type in V1_STEP_TYPES and isinstance(step.raw, Mapping):
            known = {"label", *[field.name.lower() for field in V1_STEP_TYPES[step.type].fields]}
            yield from ((step, name) for name in step.raw if name.lower() not in known and name[:1] != "_")


def _ignored_keys(plan: Plan, tree: Mapping[str, Any]) -> Iterator[ValidationIssue]:
    if tree.get("inputs") and not is_input_declaration(tree["inputs"]):
        yield ValidationIssue("inputs", "the declared inputs are ignored")
    for step, name in _unknown_fields(plan.definition):
        value = (step.raw or {})[name]
        if value is not None and (name, value) not in _REDUNDANT_FIELDS:
            yield ValidationIssue(
                f"nodes[{step.index}].data.{name[:200]}", f"the field {name[:200]!r} is ignored"
            )
    tree = _with_standard_case(tree)
    for name in "nodes", "edges":
        if isinstance(tree.get(name), list):
            tree[name][:] = map(_with_standard_case, tree[name])
    for found in check_keys(plan.definition, tree):
        yield ValidationIssue(found.path, "this key is ignored")


def _with_standard_case(value: Any) -> Any:
    """Return a copy of an object in which the keys that version 1 reads in any case have their usual spelling."""
    if not isinstance(value, dict):
        return value
    return object_from_pairs(
        [
            (_KEYS_IN_ANY_CASE.get(fold_key(key), key), list(item) if isinstance(item, list) else item)
            for key, item in pairs_of(value)
        ]
    )


def _misread_steps(plan: Plan) -> Iterator[ValidationIssue]:
    steps = {step.id: step for step in plan.steps}
    has_response: set[str] = set()  # The steps whose result may contain the numbers of an HTTP response.
    for step in plan.steps:
        sources = [steps[source] for source, _ in step.sources]
        reads_response = any(source.id in has_response for source in sources)
        if step.type == "http" or (reads_response and step.type != "format"):
            has_response.add(step.id)
        path, data = f"nodes[{step.step.index}]", step.step.data or {}
        if sources and (text := _misread_input(step, sources[0])):
            yield ValidationIssue(path, text)
        if step.type in _NOT_ENFORCED:
            yield ValidationIssue(path, f"a {step.type} step enforces no limit")
        for name, value in data.items():
            if has_template(value):
                yield ValidationIssue(f"{path}.data.{name}", "templates are not filled in")
            for code in _expressions(step, name, value):
                if part := misread_part(code, is_value=step.type in ("map", "reduce")):
                    yield ValidationIssue(f"{path}.data.{name}", f"{part} does not work")
                elif reads_response and uses_numbers(code):
                    yield ValidationIssue(
                        f"{path}.data.{name}", "the numbers of an HTTP response count as strings"
                    )


def _expressions(step: StepPlan, field: str, value: Any) -> list[str]:
    if step.type not in V1_STEP_TYPES:
        return []
    if field == "cases":
        return [case.get("when") or "" for case in value or () if not case.get("is_default")]
    return [value] if field in ("expression", "condition") and type(value) is str else []


def _misread_input(step: StepPlan, source: StepPlan) -> str:
    if step.type in _GUARDS and (source.type == "http" or source.type not in V1_STEP_TYPES):
        return f"a {step.type} step does nothing when {source.id!r} fails or is slow"
    input_type = str((source.step.data or {}).get("input_type")).upper()
    is_table = source.type == "parse" and input_type in ("CSV", "TSV")
    is_range = source.type == "range" and step.type not in ("filter", "partition")
    if step.type in _TAKES_ARRAY and (source.type in _RETURNS_WRAPPED_ARRAY or is_table or is_range):
        return f"{step.id!r} does not see the result of {source.id!r} as an array"
    return ""
