"""Evaluates task duration predictions that are based on the other executions of the same workflow."""

from __future__ import annotations

import random
from collections.abc import Sequence
from statistics import fmean, median
from typing import Final, NamedTuple

from benchmarks.optimizer.public_data import Workflows
from node.coordinator.prediction.step_stats import AttemptSample, compute_step_statistics

EXECUTIONS_MIN: Final = 5
TASKS_MIN: Final = 100
_PARTS_MAX: Final = 25


class Errors(NamedTuple):
    """The prediction errors for one workflow. Each of the four is a total absolute error divided by the total task
    time.
    """

    executions: int
    tasks: int
    ours: float
    one_median: float
    mean_by_step: float
    median_by_step: float
    within_p95: float


def errors_by_workflow(workflows: Workflows) -> dict[str, Errors]:
    """Return the errors of each workflow that has enough executions and tasks."""
    found = {
        name: _errors(executions)
        for name, executions in workflows.items()
        if len(executions) >= EXECUTIONS_MIN and sum(map(len, executions)) >= TASKS_MIN
    }
    return {name: errors for name, errors in found.items() if errors is not None}


def mean_of(rows: Sequence[Errors]) -> Errors:
    """Average the errors, weighting all workflows equally."""
    executions, tasks, *columns = zip(*rows, strict=True)
    return Errors(sum(executions), sum(tasks), *map(fmean, columns))


def _errors(executions: Sequence[Sequence[AttemptSample]]) -> Errors | None:
    """Cross-validate by holding out one execution at a time, or in 25 folds if there are more than 25.

    The training tasks are shuffled, because none is more recent than another relative to the held-out ones. A task
    without a prediction gets the overall median and counts as outside the p95.
    """
    parts, chance = min(len(executions), _PARTS_MAX), random.Random(0)
    rows: list[tuple[float, float, float, float, float]] = []
    within = 0
    for part in range(parts):
        others = [task for at, tasks in enumerate(executions) if at % parts != part for task in tasks]
        if not others:
            return None
        chance.shuffle(others)
        steps, of_all = compute_step_statistics(others), median(task.took_s for task in others)
        by_step: dict[str, list[float]] = {}
        for task in others:
            by_step.setdefault(task.step, []).append(task.took_s)
        usual = {step: (fmean(took_s), median(took_s)) for step, took_s in by_step.items()}
        for tasks in executions[part::parts]:
            for task in tasks:
                times = steps.times(task.step, task.type, task.bytes_in)
                ours = of_all if times is None else times.quantile_s(0.5)
                rows.append((task.took_s, ours, of_all, *usual.get(task.step, (of_all, of_all))))
                within += times is not None and task.took_s <= times.quantile_s(0.95)
    work_s = sum(row[0] for row in rows)
    if not work_s:
        return None
    ours, one, means, medians = (sum(abs(row[at] - row[0]) for row in rows) / work_s for at in (1, 2, 3, 4))
    return Errors(len(executions), len(rows), ours, one, means, medians, within / len(rows))
