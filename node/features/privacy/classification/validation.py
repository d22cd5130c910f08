"""Validates a classification against its tenant and its workflow. No I/O."""

from __future__ import annotations

from collections.abc import Collection
from difflib import get_close_matches

from node.errors import Problem, RequestInvalid
from node.features.privacy.classification.data_flow import LEGACY_VERSION_WARNING, DataFlowAnalysis
from node.features.privacy.classification.views import literal_value_warnings
from node.features.privacy.protection.data_classes import DataClasses
from node.language.classification.declarations import EVERY_INPUT, workflow_classes_max
from node.language.messages import WorkflowClassification
from node.language.plan import Plan
from node.values.classified_inputs import classes_in


def check_classes(known: DataClasses, tenant: str, marks: WorkflowClassification, plan: Plan | None) -> None:
    """Raise RequestInvalid for an unknown data class, or for too many classes including the plan's own."""
    for field, given in (("inputs", marks.inputs), ("steps", marks.steps)):
        for place, classes in given.items():
            for name in classes:
                if known.named(tenant, name) is None:
                    text = (
                        f"there is no class {name}; create it with: thaiyyal-node privacy classes set {name}"
                    )
                    raise _invalid([Problem(f"{field}.{place}", text)])
    count = len(classes_in(marks, plan.classification if plan else None))
    if count > workflow_classes_max:
        text = (
            f"the workflow would have {count} classes, including those in its definition (limit: "
            f"{workflow_classes_max}); use fewer"
        )
        raise _invalid([Problem("inputs", text)])


def check_names(marks: WorkflowClassification, plan: Plan) -> None:
    """Raise RequestInvalid for an unknown step, or for an undeclared input if the plan declares inputs."""
    if problems := _unknown_names(marks, plan):
        raise _invalid(problems)


def classification_warnings(
    workflow: str, stored: WorkflowClassification, analysis: DataFlowAnalysis | None
) -> list[str]:
    """Return warnings about what the classification does not cover.

    `analysis` is None if the workflow is not registered.
    """
    if analysis is None:
        return [
            f"workflow {workflow} is not registered: the classification applies to inline workflows with "
            "this workflow_id"
        ]
    warnings = [
        f"part of the stored classification has no effect: {each.message}"
        for each in _unknown_names(stored, analysis.plan)
    ]
    warnings += _typo_warnings(stored, analysis)
    passed_over = analysis.plan.definition.classification.ignored
    warnings += [each.message for each in passed_over if each.message == LEGACY_VERSION_WARNING]
    if analysis.data_flow.classes and not (
        analysis.subjects or analysis.plan.definition.classification.item_subjects
    ):
        warnings.append(
            "there is no data subject: values are masked, but cannot be found or erased for a specific person"
        )
    return warnings + literal_value_warnings(analysis)


def _unknown_names(marks: WorkflowClassification, plan: Plan) -> list[Problem]:
    steps, inputs = {step.id for step in plan.steps}, plan.definition.inputs
    problems = [_unknown_name_problem("step", name, steps) for name in marks.steps if name not in steps]
    if inputs:
        problems += [
            _unknown_name_problem("input", name, inputs)
            for name in marks.inputs
            if name not in (*inputs, EVERY_INPUT)
        ]
    return problems


def _typo_warnings(marks: WorkflowClassification, analysis: DataFlowAnalysis) -> list[str]:
    """Warn about likely typos in input names. Without declared inputs, any name is valid, even an unread one."""
    if analysis.plan.definition.inputs:
        return []
    read = {name for flow in analysis.spread.flows for name in flow.reads.inputs or ()}
    unclassified = sorted(name for name in read - marks.inputs.keys() if name.isidentifier())[:200]
    return [
        f"no step reads the input {name!r}; did you mean {suggestion!r}?"
        for name in marks.inputs
        if name not in read
        for suggestion in get_close_matches(name, unclassified, n=1, cutoff=0.75)
    ]


def _unknown_name_problem(what: str, name: str, known: Collection[str]) -> Problem:
    hint = "".join(
        f"; did you mean {suggestion!r}?" for suggestion in get_close_matches(name, sorted(known)[:200], n=1)
    )
    return Problem(f"{what}s.{name}", f"the workflow has no {what} {name!r}{hint}")


def _invalid(problems: list[Problem]) -> RequestInvalid:
    text = f"{problems[0].path}: {problems[0].message}"
    return RequestInvalid(text, code="invalid_value", status=400, problems=problems)
