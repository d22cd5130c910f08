"""Decides whether steps of two definitions are equivalent, for migrations and forks."""

from __future__ import annotations

import json

from node.language.plan import Plan, StepPlan
from node.language.v2.step_types import shape_of


def step_fingerprint(plan: Plan, step: StepPlan) -> tuple[object, ...]:
    """Return a value that is equal for steps that process their inputs in the same way.

    It ignores the step's incoming edges, its dispatch policy and its label.
    """
    classification = plan.definition.classification
    return (
        step.type,
        plan.definition.package_of(step.step),
        canonical_step_data(plan, step),
        classification.steps.get(step.id),
        classification.item_subjects.get(step.id),
    )


def canonical_step_data(plan: Plan, step: StepPlan) -> str:
    """Return the step's source data as canonical JSON."""
    raw = step.step.raw if step.step.raw is not None else step.step.data
    is_built_in = plan.language_version == 1 or shape_of(step.step) is not None
    fields = {
        name: value
        for name, value in (raw or {}).items()
        if name != "label" and not (is_built_in and name.startswith("_"))
    }
    return json.dumps(fields, sort_keys=True, default=repr)
