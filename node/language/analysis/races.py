"""Finds the branches of a workflow's races."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

from node.language.plan import Plan, StepPlan
from node.language.v2.steps.lifecycle import RACE, is_built_in

races_max: Final = 100
"""The number of races to analyze, which bounds the time for a very large workflow."""


class RaceBranch(NamedTuple):
    """The steps that lead to one input of a race, and to no other input.

    `survivors` are those that also lead elsewhere, so that they continue if the branch loses.
    """

    steps: list[StepPlan]
    survivors: list[StepPlan]


def race_branches(plan: Plan) -> Iterator[tuple[StepPlan, list[RaceBranch]]]:
    """Yield each race with its branches. The rule for losers is that of node/coordinator/run/sagas/races.py."""
    for race in islice(
        (step for step in plan.steps if is_built_in(step.step, RACE, plan.language_version)), races_max
    ):
        place = plan.places[race.id]
        targets: dict[str, list[tuple[str, str | None]]] = {}
        for edge in plan.definition.edges:
            if plan.places[edge.source] == place == plan.places[edge.target]:
                targets.setdefault(edge.source, []).append((edge.target, edge.handle))
        branches = {source: RaceBranch([], []) for source, _ in race.sources}
        leads_to: dict[str, set[str]] = {}
        lost = {race.id}
        for step in reversed(plan.steps[: race.index]):
            edges = targets.get(step.id, [])
            inputs = leads_to[step.id] = {step.id} & branches.keys()
            inputs.update(*[leads_to.get(target, ()) for target, _ in edges])
            if len(inputs) != 1:
                continue
            branch = branches[min(inputs)]
            branch.steps.append(step)
            stays = any(target not in lost and port != "error" for target, port in edges)
            if step.id in branches or (not stays and any(target in lost for target, _ in edges)):
                lost.add(step.id)
            else:
                branch.survivors.append(step)
        yield race, list(branches.values())
