"""Compares two versions of a workflow, or two periods, with a confidence interval for each difference."""

# ruff: noqa: S608 - see scope.py
from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import Struct

from node.features.analytics.insights import confidence_intervals
from node.features.analytics.insights.confidence_intervals import (
    ConfidenceInterval,
    EstimatedDifference,
    SampleEstimate,
    executions_min,
    inconclusive_difference,
)
from node.features.analytics.insights.decomposition import (
    GROUPS,
    ComparisonSide,
    DurationDecomposition,
    StepSums,
    StepTimeComparison,
    compare_steps,
    decompose_difference,
)
from node.features.analytics.insights.scope import ATTEMPT_DURATION, TIME_COLUMNS, InsightScope
from node.features.analytics.schema import EXECUTIONS, STEPS

if TYPE_CHECKING:
    from node.features.analytics.process.tables import AnalyticsViews

steps_compared_max: Final = 500
"""The most steps to compare, chosen by critical-path time. The rest count as time outside steps."""
executions_exact_max: Final = 5_000_000
"""Above this many executions, the median and its interval come from a random sample."""


class ScopeComparison(Struct, frozen=True):
    """The differences between two scopes.

    `kinds` follows the order of `TIME_COLUMNS`. `split` is None if either side has no executions.
    """

    executions: tuple[int, int]
    failed: tuple[int, int]
    mean_s: EstimatedDifference
    median_s: EstimatedDifference
    failure_rate: EstimatedDifference
    kinds: list[EstimatedDifference]
    steps: list[StepTimeComparison]
    split: DurationDecomposition | None


class _SideSummary(NamedTuple):
    """The statistics of a side that has executions. `means` has the duration first, then each time category."""

    executions: int
    failed: int
    means: list[SampleEstimate]
    median: ConfidenceInterval


def compare_scopes(tables: AnalyticsViews, a: InsightScope, b: InsightScope) -> ScopeComparison:
    """Compare two scopes of the same workflow. They must not share any execution."""
    summaries = _summarize(tables, a), _summarize(tables, b)
    steps_a, steps_b = _steps(tables, a, b)
    sides = ComparisonSide(_groups(tables, a), steps_a), ComparisonSide(_groups(tables, b), steps_b)
    x, y = summaries
    if x is not None and y is not None and min(x.executions, y.executions) >= executions_min:
        means = [
            confidence_intervals.difference_of_means(one, other, comparisons=len(TIME_COLUMNS) if at else 1)
            for at, (one, other) in enumerate(zip(x.means, y.means, strict=True))
        ]
        median = confidence_intervals.difference_of_intervals(x.median, y.median)
        failures = confidence_intervals.difference_of_intervals(
            *(confidence_intervals.proportion_interval(w.failed, w.executions) for w in (x, y))
        )
    else:
        means = [
            inconclusive_difference(*(w.means[at].value if w else None for w in summaries))
            for at in range(1 + len(TIME_COLUMNS))
        ]
        median = inconclusive_difference(*(w.median.value if w else None for w in summaries))
        failures = inconclusive_difference(*(w.failed / w.executions if w else None for w in summaries))
    difference_s = means[0].difference
    return ScopeComparison(
        (x.executions if x else 0, y.executions if y else 0),
        (x.failed if x else 0, y.failed if y else 0),
        means[0],
        median,
        failures,
        means[1:],
        compare_steps(*sides),
        None if difference_s is None else decompose_difference(*sides, difference_s),
    )


def _summarize(tables: AnalyticsViews, scope: InsightScope) -> _SideSummary | None:
    moments = ", ".join(
        f"[avg({each}), coalesce(var_samp({each}), 0)]" for each in ("duration_s", *TIME_COLUMNS)
    )
    [(n, failed, *found)] = tables.rows(
        f"SELECT count(*), count_if(status = 'failed'), {moments} FROM {scope.from_clause(EXECUTIONS)}",
        scope.workflow,
    )
    if not n:
        return None
    stride = (n - 1) // executions_exact_max + 1
    sample = "" if stride == 1 else f"AND hash(id) % {stride} = 0"
    [(median,)] = tables.rows(
        f"SELECT quantile_cont(duration_s, $2::DOUBLE[]) FROM {scope.from_clause(EXECUTIONS)} {sample}",
        scope.workflow,
        confidence_intervals.median_interval_quantiles(n // stride),
    )
    return _SideSummary(
        n,
        failed,
        [SampleEstimate(mean, variance / n, n) for mean, variance in found],
        ConfidenceInterval(*median),
    )


def _groups(tables: AnalyticsViews, scope: InsightScope) -> list[int]:
    select = f"SELECT hash(id) % {GROUPS}, count(*) FROM {scope.from_clause(EXECUTIONS)} GROUP BY 1"
    found = dict(tables.rows(select, scope.workflow))
    return [found.get(group, 0) for group in range(GROUPS)]


def _steps(tables: AnalyticsViews, a: InsightScope, b: InsightScope) -> list[dict[str, dict[int, StepSums]]]:
    """Return the step totals by side, step and group."""
    selects = [
        f"""SELECT {side} AS side, step, hash(execution_id) % {GROUPS} AS lot, count(*) AS attempts,
          count_if(attempt = 1) AS begun, sum({ATTEMPT_DURATION}) AS took_s,
          sum({ATTEMPT_DURATION} + retried_s) AS spent_s,
          sum(if(critical, {ATTEMPT_DURATION} + retried_s, 0)) AS critical_s
        FROM {scope.from_clause(STEPS)} GROUP BY ALL"""
        for side, scope in enumerate((a, b))
    ]
    found = tables.rows(
        f"""WITH grouped AS MATERIALIZED ({" UNION ALL ".join(selects)}) SELECT * FROM grouped WHERE step IN (
          SELECT step FROM grouped GROUP BY step ORDER BY sum(critical_s) DESC, step LIMIT {steps_compared_max})
        ORDER BY side, step, lot""",
        a.workflow,
    )
    sides: list[dict[str, dict[int, StepSums]]] = [{}, {}]
    for side, step, group, *sums in found:
        sides[side].setdefault(step, {})[group] = StepSums(*sums)
    return sides
