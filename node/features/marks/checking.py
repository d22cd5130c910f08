"""Whether marks fit their tenant and their workflow. Pure."""

from __future__ import annotations

from collections.abc import Collection
from difflib import get_close_matches

from node.coordinator.state.data_classes import DataClasses
from node.errors import Problem, RequestInvalid
from node.features.marks.views import written_in
from node.features.marks.ways import FROM_BEFORE, Followed
from node.values.marking import classes_in
from workflow.classes.written import EVERY_INPUT, workflow_classes_max
from workflow.messages import Marks
from workflow.plan import Plan


def check_classes(known: DataClasses, tenant: str, marks: Marks, plan: Plan | None) -> None:
    """Raises RequestInvalid for a class that the tenant has not, and for too many together with the plan's own."""
    for field, given in (("inputs", marks.inputs), ("steps", marks.steps)):
        for place, classes in given.items():
            for name in classes:
                if known.named(tenant, name) is None:
                    text = f"there is no class {name}; make it with: thaiyyal-node data class put {name}"
                    raise _invalid([Problem(f"{field}.{place}", text)])
    count = len(classes_in(marks, plan.marks if plan else None))
    if count > workflow_classes_max:
        text = f"with its own the workflow has {count} classes (limit: {workflow_classes_max}); use fewer"
        raise _invalid([Problem("inputs", text)])


def check_names(marks: Marks, plan: Plan) -> None:
    """Raises RequestInvalid for a step that the plan has not, and for an input other than those that it declares."""
    if problems := _unknown(marks, plan):
        raise _invalid(problems)


def warnings_of(workflow: str, kept: Marks, followed: Followed | None) -> list[str]:
    """What the marks do not do. `followed` None: no such workflow is registered."""
    if followed is None:
        return [
            f"no workflow {workflow} is registered: the marks count for files that are sent with this workflow_id"
        ]
    warnings = [f"a kept mark has no effect: {each.message}" for each in _unknown(kept, followed.plan)]
    warnings += _misspelt(kept, followed)
    passed_over = followed.plan.definition.written.passed_over
    warnings += [each.message for each in passed_over if each.message == FROM_BEFORE]
    if followed.way.classes and not (followed.subjects or followed.plan.definition.written.item_subjects):
        warnings.append(
            "there is no subject: values are masked, but cannot be found or erased by a person's name"
        )
    return warnings + written_in(followed)


def _unknown(marks: Marks, plan: Plan) -> list[Problem]:
    steps, inputs = {step.id for step in plan.steps}, plan.definition.inputs
    problems = [_lacks("step", name, steps) for name in marks.steps if name not in steps]
    if inputs:
        problems += [
            _lacks("input", name, inputs) for name in marks.inputs if name not in (*inputs, EVERY_INPUT)
        ]
    return problems


def _misspelt(marks: Marks, followed: Followed) -> list[str]:
    """Where no inputs are declared any name may be one, also one that no step reads."""
    if followed.plan.definition.inputs:
        return []
    read = {name for flow in followed.spread.flows for name in flow.reads.inputs or ()}
    unmarked = sorted(name for name in read - marks.inputs.keys() if name.isidentifier())[:200]
    return [
        f"no step reads the input {name!r}; did you mean {near!r}?"
        for name in marks.inputs
        if name not in read
        for near in get_close_matches(name, unmarked, n=1, cutoff=0.75)
    ]


def _lacks(what: str, name: str, known: Collection[str]) -> Problem:
    hint = "".join(f"; did you mean {near!r}?" for near in get_close_matches(name, sorted(known)[:200], n=1))
    return Problem(f"{what}s.{name}", f"the workflow has no {what} {name!r}{hint}")


def _invalid(problems: list[Problem]) -> RequestInvalid:
    text = f"{problems[0].path}: {problems[0].message}"
    return RequestInvalid(text, code="invalid_value", status=400, problems=problems)
