"""Finds `class` and `subject` tags without effect, and classified data that stays readable."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from itertools import islice
from typing import Final

from node.language.classification.declarations import EVERY_INPUT, NONE, looks_like_class
from node.language.classification.propagation import ClassPropagator
from node.language.definition import ValidationIssue
from node.language.messages import BUILT_IN_CLASSES
from node.language.plan import Plan, StepPlan
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.plan import ERROR_PORT
from node.language.v2.step_types import shape_of
from node.language.v2.steps.respond import is_respond_step
from node.language.v2.steps.tags import classified_tags_message
lazy from node.language.classification.reads import ReadSet

hints_max: Final = 100
_TIME: Final = "how long it waits"
_SIGNAL: Final = {"name": "the name of a signal", "timeout": _TIME}
_PLAINTEXT_FIELDS: Final[Mapping[str, Mapping[str, str]]] = {
    "wait_signal": _SIGNAL,
    "approval": {**_SIGNAL, "remind": "the reminder interval"},
    "sub_workflow": dict.fromkeys(("workflow_id", "version"), "which workflow it starts"),
    "fail": {"code": "the error code"},
    "delay": dict.fromkeys(("duration", "until", "zone"), _TIME),
    "cache": {"ttl": "how long the value is cached"},
    "rate_limiter": dict.fromkeys(("max_requests", "per_duration"), "a rate"),
    "throttle": {"requests_per_second": "a rate"},
}
"""The fields that stay unencrypted because the coordinator acts on them."""
_BRANCH: Final = "which branch was taken"
_PORT_BY_RESULT: Final = frozenset({"task", "http", "set", "visualization", "renderer"})


def check_ineffective_tags(plan: Plan) -> Iterable[ValidationIssue]:
    """Report the tags of a version 2 workflow that would protect nothing."""
    classification, declared = plan.definition.classification, plan.definition.inputs
    yield from (*classification.problems, *classification.ignored)
    steps = sorted(plan.steps, key=lambda step: step.step.index)
    for step in steps:
        given = (step.step.raw or {}).get("class")
        if looks_like_class(given) or (given == NONE and plan.classification is not None):
            text = (
                f"is passed to the function {step.type}, and classifies nothing; put `class` next to the step's id "
                "and type"
            )
            yield ValidationIssue(f"nodes[{step.step.index}].data.class", text)
    for name in classification.inputs if declared else ():
        if name not in declared and name != EVERY_INPUT:
            text = f"reads the input {name!r}, which is not declared; correct the name, or declare the input"
            yield ValidationIssue("subject", text)
    if plan.classification is None or not classification.item_subjects:
        return
    propagator = ClassPropagator(plan, [plan.classification])
    for step in steps:
        flow = propagator.flows[step.index]
        if flow.subjects and not propagator.classes_of(step, flow.reads):
            text = (
                f"the items of {step.id!r} have a subject, but the list that they come from has no class, so it "
                "would remain readable and never be erased. Set a `class` on the input or step that produces the list"
            )
            yield ValidationIssue(f"nodes[{step.step.index}]", text)


def check_readable_data(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about classified data that a version 2 workflow reveals in part, cannot use, or cannot erase."""
    if plan.classification is None:
        return
    yield from _check_class_spelling(plan)
    yield from _check_subjects(plan)
    propagator = ClassPropagator(plan, [plan.classification])
    branching = {edge.source for edge in plan.definition.edges if edge.handle not in (None, ERROR_PORT)}
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        path, flow = f"nodes[{step.step.index}]", propagator.flows[step.index]
        for field, what, reads in _plaintext_fields(propagator, step):
            if classes := ", ".join(sorted(propagator.classes_of(step, reads))):
                yield ValidationIssue(
                    f"{path}.data.{field}",
                    f"reads data classified as {classes}, but {what} remains visible to everybody",
                )
        by_result = step.id in branching and (step.type in _PORT_BY_RESULT or shape_of(step.step) is None)
        if by_result and (classes := ", ".join(sorted(propagator.result_of(step.index)))):
            yield ValidationIssue(
                path,
                f"its result is classified as {classes} and selects a port, but {_BRANCH} remains visible to everybody",
            )
        if is_respond_step(step.step, 2) and (classes := ", ".join(sorted(propagator.result_of(step.index)))):
            text = (
                f"its response is classified as {classes}, so the webhook does not send it. To send it, set "
                '"class": "none" on the step'
            )
            yield ValidationIssue(path, text)
        tag_reads = None if flow.declassifies else flow.parts.get("tags")
        if tag_reads is not None and (tag_classes := propagator.classes_of(step, tag_reads)):
            yield ValidationIssue(f"{path}.data.tags", classified_tags_message(sorted(tag_classes)))


def _check_class_spelling(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about a class that resembles a built-in one. Only a node knows the classes that a tenant has defined."""
    for name, path in islice(plan.definition.classification.custom_classes.items(), hints_max):
        for similar in get_close_matches(name, BUILT_IN_CLASSES, n=1, cutoff=0.75):
            text = (
                f"a node refuses {name!r} unless the tenant has defined that class; did you mean {similar!r}?"
            )
            yield ValidationIssue(path, text)


def _check_subjects(plan: Plan) -> Iterable[ValidationIssue]:
    classification = plan.definition.classification
    if not classification.subjects and not classification.item_subjects:
        text = (
            "the workflow has classes but no `subject`, so `privacy find` and `privacy erase` find its executions "
            'only if a workflow with a subject started them. Add a data subject, such as "subject": "inputs.email"'
        )
        yield ValidationIssue(classification.paths[0], text)


def _plaintext_fields(propagator: ClassPropagator, step: StepPlan) -> Iterable[tuple[str, str, ReadSet]]:
    """Yield (field, what it reveals to everybody, what it reads) for each field that stays readable."""
    data, analyzer = step.step.data or {}, propagator.analyzer
    for field, what in _PLAINTEXT_FIELDS.get(step.type, {}).items():
        yield field, what, analyzer.template_reads(step, data.get(field))
    if step.type in ("condition", "while_loop"):
        what = _BRANCH if step.type == "condition" else "the number of iterations"
        yield "condition", what, analyzer.expression_reads(step, [compile_expression(data["condition"])])
    if step.type == "switch":
        whens = [case["when"] for case in data["cases"] if case.get("when") and not case.get("is_default")]
        yield "cases", _BRANCH, analyzer.expression_reads(step, map(compile_expression, whens))
