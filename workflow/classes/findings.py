"""Warnings of marks that do nothing, and of what stays readable of a marked value; see workflow/findings.py."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from typing import Final

from workflow.classes.changes import marks_by_place
from workflow.classes.reads import Reads
from workflow.classes.way import Spread
from workflow.classes.written import EVERY_INPUT, NONE, built_in_of, is_meant_as_class
from workflow.definition import Problem
from workflow.level2.grammar import compile_expression
from workflow.level2.plan import ERROR_PORT
from workflow.level2.types import shape_of
from workflow.messages import BUILT_IN_CLASSES
from workflow.plan import Plan, StepPlan

_TIME: Final = "how long it waits"
_SIGNAL: Final = {"name": "the name of a signal", "timeout": _TIME}
_READABLE: Final[Mapping[str, Mapping[str, str]]] = {
    "wait_signal": _SIGNAL,
    "approval": {**_SIGNAL, "remind": "when it reminds"},
    "sub_workflow": dict.fromkeys(("workflow_id", "version"), "which workflow it starts"),
    "fail": {"code": "the code of an error"},
    "delay": dict.fromkeys(("duration", "until", "zone"), _TIME),
    "cache": {"ttl": "how long a value is kept"},
    "rate_limiter": dict.fromkeys(("max_requests", "per_duration"), "a rate"),
    "throttle": {"requests_per_second": "a rate"},
}
"""Fields by which a coordinator decides."""
_BRANCH: Final = "which branch was taken"
_PORT_BY_RESULT: Final = frozenset({"task", "http", "set", "visualization", "renderer"})


def odd_marks(plan: Plan) -> Iterable[Problem]:
    """Of both levels."""
    if plan.level == 1:
        yield from _of_level1(plan)
        return
    for problem in plan.definition.written.passed_over:
        yield Problem(problem.path, f"passed over, and marks nothing: {problem.message}")
    steps = sorted(plan.steps, key=lambda step: step.step.index)
    for step in steps:
        given = (step.step.raw or {}).get("class")
        if is_meant_as_class(given) or (given == NONE and plan.marks is not None):
            text = f"goes to the function {step.type}, and marks nothing: a class stands beside the step's id and type"
            yield Problem(f"nodes[{step.step.index}].data.class", text)
    if plan.marks is None:
        return
    if not plan.marks.is_sure:
        yield from _unsure(plan)
        if not built_in_of(plan.marks.steps):
            return
    yield from _odd_subjects(plan)
    spread = Spread(plan, [plan.marks])
    branching = {edge.source for edge in plan.definition.edges if edge.handle not in (None, ERROR_PORT)}
    for step in steps:
        path, flow = f"nodes[{step.step.index}]", spread.flows[step.index]
        for field, what, reads in _readable(spread, step):
            if classes := ", ".join(sorted(spread.classes_of(step, reads))):
                yield Problem(
                    f"{path}.data.{field}", f"reads {classes}, and {what} stays readable for everybody"
                )
        by_result = step.id in branching and (step.type in _PORT_BY_RESULT or shape_of(step.step) is None)
        if by_result and (classes := ", ".join(sorted(spread.result_of(step.index)))):
            yield Problem(
                path, f"its result has {classes} and names a port, and {_BRANCH} stays readable for everybody"
            )
        if flow.subjects and not spread.classes_of(step, flow.reads):
            text = (
                f"the items of {step.id!r} have a subject, but the list that they come from has no class: it stays "
                "readable and is never erased. Give a `class` to the input or step that brings it"
            )
            yield Problem(path, text)


def _unsure(plan: Plan) -> Iterable[Problem]:
    written = plan.definition.written
    for step in plan.definition.steps:
        for name in written.steps.get(step.id, ()):
            if name not in BUILT_IN_CLASSES:
                near = get_close_matches(name, BUILT_IN_CLASSES, n=1, cutoff=0.75)
                hint = "".join(f"; did you mean {each!r}?" for each in near)
                text = f"passed over, and marks nothing, unless the tenant has made a class {name!r}{hint}"
                yield Problem(f"nodes[{step.index}].class", text)


def _odd_subjects(plan: Plan) -> Iterable[Problem]:
    written, declared = plan.definition.written, plan.definition.inputs
    if not written.subjects and not written.item_subjects:
        text = (
            "the workflow has classes and no `subject`: `data find` and `data erase` do not find its executions, "
            'unless a workflow with a subject has started them. Say whom they are about: "subject": "inputs.email"'
        )
        yield Problem(written.places[0], text)
    for name in written.inputs if declared else ():
        if name not in declared and name != EVERY_INPUT:
            yield Problem("subject", f"reads the input {name!r}, which is not declared")


def _readable(spread: Spread, step: StepPlan) -> Iterable[tuple[str, str, Reads]]:
    """(field, what everybody sees of it, what it reads)"""
    data, sight = step.step.data or {}, spread.sight
    for field, what in _READABLE.get(step.type, {}).items():
        yield field, what, sight.of_template(step, data.get(field))
    if step.type in ("condition", "while_loop"):
        what = _BRANCH if step.type == "condition" else "how often it goes round"
        yield "condition", what, sight.of_expressions(step, [compile_expression(data["condition"])])
    if step.type == "switch":
        whens = [case["when"] for case in data["cases"] if case.get("when") and not case.get("is_default")]
        yield "cases", _BRANCH, sight.of_expressions(step, map(compile_expression, whens))


def _of_level1(plan: Plan) -> Iterable[Problem]:
    canonical = plan.definition.canonical
    if b'"class"' not in canonical and b'"subject"' not in canonical:
        return
    for mark in marks_by_place(json.loads(canonical, parse_int=float)).values():
        whole = ", and all of `inputs` with it" if mark.path.startswith("inputs.") else ""
        text = (
            f'passed over at language level 1{whole}; write "language": 2, or keep marks beside the workflow '
            "with `thaiyyal-node data mark`"
        )
        yield Problem(mark.path, text)
