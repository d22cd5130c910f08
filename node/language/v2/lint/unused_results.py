"""Finds results that certainly vanish: a second input of a step that takes one, and an unread validation."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Final

from node.language.definition import ValidationIssue
from node.language.plan import Plan, StepPlan
from node.language.v2.expressions.grammar import CompiledExpression, fields_read_in
from node.language.v2.facts import facts_in
from node.language.v2.lint.fact_checks import given_facts
from node.language.v2.lint.names import input_names
from node.language.v2.plan import ERROR_PORT
from node.language.v2.step_types import PER_ELEMENT_TYPES, shape_of

examined_max: Final = 100
"""The number of edges to examine, which bounds the time."""

_TAKES_FIRST_INPUT: Final = PER_ELEMENT_TYPES | {
    "slice", "chunk", "reverse", "zip", "sample", "compact", "transpose", "parse", "format", "extract", "split",
    "schema_validator", "accumulator", "while_loop", "visualization",
}  # fmt: skip
"""`renderer` is not listed, because the optimizer adds one to wait for parallel branches."""
_INPUT_IS_DEFAULT_OF: Final = {"for_each": "items", "sub_workflow": "inputs"}
_HAS_OTHER_PURPOSE: Final = frozenset(
    {"log", "fail", "respond", "restart", "variable", "accumulator", "counter", "context_variable", "context_constant",
     "schema_validator", "retry", "timeout", "try_catch"}
)  # fmt: skip
"""Pure step types that are useful even if nothing reads their result."""
_READS_ONLY_THROUGH_EXPRESSIONS: Final = frozenset(
    {"http", "analytics", "set", "expression", "respond", "fail"}
)


def check_dropped_inputs(plan: Plan) -> Iterator[ValidationIssue]:
    """Report an edge whose only effect would be to deliver a result, to a step that takes an earlier one instead."""
    merges = [step for step in plan.steps if len(step.sources) > 1 and _takes_only_first_input(plan, step)]
    if not merges:
        return
    steps, read = {step.id: step for step in plan.steps}, _steps_read_by_name(plan)
    targets: dict[str, set[str]] = {}
    for edge in plan.definition.edges:
        targets.setdefault(edge.source, set()).add(edge.target)
    choosers = {edge.source for edge in plan.definition.edges if edge.handle}
    candidates = (
        (step, source)
        for step in merges
        if step.sources[0][0] in steps  # A loop's item is not a step.
        for source, _ in step.sources[1:]
        if targets.get(source) == {step.id} and source not in read and not plan.is_compensation_entry(step)
    )
    for step, source in islice(candidates, examined_max):
        first = step.sources[0][0]
        used, dropped = _with_ancestors(first, steps), _with_ancestors(source, steps)
        if source in used or not all(_only_computes(steps[each]) for each in dropped - used):
            continue
        # The second input is a fallback if the first one can be skipped without it.
        starts_together = _entries(step.sources[0], used - dropped, steps) == _entries(
            (source, None), dropped - used, steps
        )
        if choosers.isdisjoint(used ^ dropped) and (starts_together or choosers.isdisjoint(used)):
            text = (
                f"{step.id!r} takes only its first input, from {first!r}, so the result of {source!r} would be lost; "
                "combine them in an expression step that reads each as node.ID, or remove one of the edges"
            )
            yield ValidationIssue(f"nodes[{step.step.index}]", text)


def _takes_only_first_input(plan: Plan, step: StepPlan) -> bool:
    data: Mapping[str, Any] = step.step.data or {}
    if (own := plan.definition.parameters_of(step.step)) is not None:
        return own[1].inputs == "first"
    if shape_of(step.step) is None or step.type in ("task", "code", "operation", "join", "parallel", "race"):
        return False
    if step.type == "text_operation":
        return data.get("text_op") in (
            "uppercase",
            "lowercase",
            "titlecase",
            "camelcase",
            "inversecase",
            "repeat",
        )
    if step.type == "transform":
        return data.get("transform_type") in ("to_object", "flatten", "keys", "values")
    return (
        step.type in _TAKES_FIRST_INPUT
        or (step.type in _INPUT_IS_DEFAULT_OF and _INPUT_IS_DEFAULT_OF[step.type] not in data)
        or "set" in (data.get("cache_op"), data.get("var_op"))
        or not {"item", "index", "loop"}.issuperset(input_names(step))
    )


def _only_computes(step: StepPlan) -> bool:
    return step.effect in ("pure", "read") and step.type not in _HAS_OTHER_PURPOSE


def _with_ancestors(step_id: str, steps: Mapping[str, StepPlan]) -> set[str]:
    """Return a step and the steps that it waits for, through edges or `node.ID`."""
    found, pending = {step_id}, [step_id]
    while pending:
        step = steps[pending.pop()]
        before = {source for source, _ in step.sources}.union(*[each.nodes for each in _expressions(step)])
        pending += (new := (before & steps.keys()) - found)
        found |= new
    return found


def _entries(
    last: tuple[str, str | None], branch: set[str], steps: Mapping[str, StepPlan]
) -> set[tuple[str, str | None]]:
    """Return the ports through which a branch is entered. `last` is the edge that leaves it."""
    edges = [last, *[edge for each in branch for edge in steps[each].sources or [("", None)]]]
    return {edge for edge in edges if edge[0] not in branch}


def check_unread_validations(plan: Plan) -> Iterator[ValidationIssue]:
    """Report a `schema_validator` after which the workflow continues in the same way for invalid data."""
    lenient = {
        step.id: step
        for step in plan.steps
        if step.type == "schema_validator" and not (step.step.data or {}).get("strict")
    }
    if not lenient:
        return
    followed, read = set(), _steps_read_by_name(plan, ignored_field="data")
    for step in plan.steps:
        for source, port in step.sources:
            if source in lenient and port != ERROR_PORT:
                followed.add(source)
                if _may_read_verdict(step):
                    read.add(source)
    for step in lenient.values():
        if step.id in followed - read:
            text = (
                f"nothing reads the result of {step.id!r}, so the next steps would also run for invalid data; set "
                '"strict": true, or add a condition step with input.valid'
            )
            yield ValidationIssue(f"nodes[{step.step.index}].data", text)


def _may_read_verdict(step: StepPlan) -> bool:
    """Return whether a step may use or pass on any part of its input other than the field `data`."""
    if step.type not in _READS_ONLY_THROUGH_EXPRESSIONS or shape_of(step.step) is None:
        return True
    reads = [read for each in _expressions(step) for _, read in fields_read_in(each.text, ("input", "item"))]
    return any(read is None or read.step_id != "data" for read in reads) or not {
        "valid",
        "errors",
    }.isdisjoint(input_names(step))


def _steps_read_by_name(plan: Plan, ignored_field: str = "") -> set[str]:
    """Return the steps that an expression or a fact reads as `node.ID`, other than as `node.ID.ignored_field`."""
    expressions = [each for step in plan.steps for each in _expressions(step)]
    expressions += [fact.expression for fact in facts_in(given_facts(plan))]
    return {
        name
        for each in expressions
        for name in each.nodes
        if not ignored_field or each.text.count(f"node.{name}.{ignored_field}") < each.text.count("node")
    }


def _expressions(step: StepPlan) -> Sequence[CompiledExpression]:
    return getattr(step.step.data, "expressions", ())
