"""When a step of one definition does the same as a step of another: for migrations and forks."""

from __future__ import annotations

import json

from workflow.level2.types import SHAPES
from workflow.plan import Plan, StepPlan


def meaning_of(plan: Plan, step: StepPlan) -> tuple[object, ...]:
    """What it makes of what it gets; not what feeds it, how it is dispatched, nor what its box is called."""
    written = plan.definition.written
    return (
        step.type,
        plan.definition.package_of(step.step),
        settings_of(plan, step),
        written.steps.get(step.id),
        written.item_subjects.get(step.id),
    )


def settings_of(plan: Plan, step: StepPlan) -> str:
    """Its data as it is written, in a canonical form."""
    raw = step.step.raw if step.step.raw is not None else step.step.data
    is_built_in = plan.level == 1 or step.type in SHAPES
    said = {
        name: value
        for name, value in (raw or {}).items()
        if name != "label" and not (is_built_in and name.startswith("_"))
    }
    return json.dumps(said, sort_keys=True, default=repr)
