"""Finds facts that never reach the analytics tables."""

from __future__ import annotations

import json
from collections.abc import Iterable

from node.language.classification.propagation import ClassPropagator
from node.language.definition import ValidationIssue
from node.language.plan import Plan
from node.language.v2.facts import KEY, facts_in, looks_like_facts
lazy from node.language.classification.reads import ReadSet


def check_ignored_facts(plan: Plan) -> Iterable[ValidationIssue]:
    """Report facts that are not expressions, or that read a step whose result they cannot see."""
    given = given_facts(plan)
    if given and not looks_like_facts(given):
        text = 'must be expressions of inputs, node.ID and output, such as {"amount": "inputs.amount"}'
        yield ValidationIssue(KEY, text)
        return
    for fact in facts_in(given):
        for name in sorted(fact.expression.nodes & plan.places.keys()):
            if plan.places[name].handler is not None:
                text = f"node.{name} has no value here: facts cannot read compensations or finally steps"
                yield ValidationIssue(f"{KEY}.{fact.name}", text)


def check_classified_facts(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about facts that are omitted because they read classified data."""
    if plan.classification is None or not plan.steps or not (given := given_facts(plan)):
        return
    for name, classes in classified_facts(plan, ClassPropagator(plan, [plan.classification]), given).items():
        text = (
            f"reads data classified as {', '.join(sorted(classes))}, so it is omitted, because analytics stores no "
            'encrypted data. If everybody may read the value, compute it in a step with "class": "none", and read '
            "that step"
        )
        yield ValidationIssue(f"{KEY}.{name}", text)


def given_facts(plan: Plan) -> object:
    canonical = plan.definition.canonical
    return json.loads(canonical, parse_int=float).get(KEY) if b'"facts"' in canonical else None


def classified_facts(plan: Plan, spread: ClassPropagator, given: object) -> dict[str, set[str]]:
    """Return the data classes that each fact reads. Facts that read none are left out."""
    indexes, found = {step.id: step.index for step in plan.steps}, {}
    for fact in facts_in(given):
        steps = {indexes[step_id] for step_id in fact.expression.nodes if step_id in indexes}
        steps.update(plan.terminals if fact.reads_output else ())
        if classes := spread.classes_of(plan.steps[0], ReadSet(fact.inputs, frozenset(steps))):
            found[fact.name] = classes
    return found
