"""Checks races and restarts."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from node.language.analysis.races import race_branches
from node.language.definition import ValidationIssue
from node.language.plan import Plan, StepPlan
from node.language.v2.steps.lifecycle import RESTART, is_built_in

_WAITING_TYPES: Final = frozenset(
    {"delay", "wait_signal", "approval", "sub_workflow", "rate_limiter", "throttle"}
)


def check_race_survivors(plan: Plan) -> Iterable[ValidationIssue]:
    """Warn about waits that outlive a race."""
    for race, branches in race_branches(plan):
        for step in [step for branch in branches for step in reversed(branch.survivors) if _waits(step)]:
            text = (
                f"{step.id!r} is not cancelled if its branch loses the race {race.id!r}, because it also leads to "
                "other steps, so the execution still waits for it; connect those steps after the race"
            )
            yield ValidationIssue(f"nodes[{step.step.index}]", text)


def check_restarts(plan: Plan) -> Iterable[ValidationIssue]:
    """Report a restart that is always reached, and that no wait precedes."""
    if plan.definition.limits.rate is not None:
        return
    in_waiting_loop = {loop for step in plan.steps if _waits(step) for loop in plan.places[step.id].loops}
    certain: set[str] = set()  # The steps that always run.
    delayed: set[str] = set()
    for step in plan.steps:
        if not step.sources or any(
            source in certain and port in (None, "done") for source, port in step.sources
        ):
            certain.add(step.id)
        after = [source in delayed for source, _ in step.sources]
        has_rate = step.step.policy is not None and step.step.policy.rate is not None
        combine = all if is_built_in(step.step, "race") else any
        if _waits(step) or has_rate or step.id in in_waiting_loop or combine(after):
            delayed.add(step.id)
        if is_built_in(step.step, RESTART) and step.id in certain and step.id not in delayed:
            text = (
                f"{step.id!r} restarts the workflow endlessly and without a pause; put a condition, a delay or a "
                "wait_signal step before it"
            )
            yield ValidationIssue(f"nodes[{step.step.index}]", text)


def _waits(step: StepPlan) -> bool:
    return step.type in _WAITING_TYPES and (step.step.data or {}).get("wait") is not False
