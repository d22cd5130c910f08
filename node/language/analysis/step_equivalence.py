"""When a step of one definition does the same as a step of another: for migrations and forks."""

from __future__ import annotations

import json

from node.language.plan import Plan, StepPlan
from node.language.v2.step_types import SHAPES


def step_fingerprint(plan: Plan, step: StepPlan) -> tuple[object, ...]:
    """What it makes of what it gets; not what feeds it, how it is dispatched, nor what its box is called."""
    classification = plan.definition.classification
    return (
        step.type,
        plan.definition.package_of(step.step),
        canonical_step_data(plan, step),
        classification.steps.get(step.id),
        classification.item_subjects.get(step.id),
    )


def canonical_step_data(plan: Plan, step: StepPlan) -> str:
    """Its data as it is written, in a canonical form."""
    raw = step.step.raw if step.step.raw is not None else step.step.data
    is_built_in = plan.level == 1 or step.type in SHAPES
    fields = {
        name: value
        for name, value in (raw or {}).items()
        if name != "label" and not (is_built_in and name.startswith("_"))
    }
    return json.dumps(fields, sort_keys=True, default=repr)
