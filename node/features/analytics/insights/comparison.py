"""Two versions of a workflow, or two periods: what differs, and by how much at least and at most."""

# ruff: noqa: S608 - see scope.py
from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import Struct

from node.features.analytics.insights import intervals
from node.features.analytics.insights.intervals import Between, Difference, Estimate, executions_min, untold
from node.features.analytics.insights.scope import KINDS, TOOK, Scope
from node.features.analytics.insights.split import (
    GROUPS,
    Side,
    Split,
    StepCompared,
    Sums,
    split,
    steps_compared,
)
from node.features.analytics.schema import EXECUTIONS, STEPS

if TYPE_CHECKING:
    from node.features.analytics.process.tables import Tables

steps_compared_max: Final = 500
"""Those with the most time on the critical path; the others count as outside of steps."""
executions_exact_max: Final = 5_000_000
"""The median of more is of a random sample, and its interval that of the sample."""


class Comparison(Struct, frozen=True):
    """`kinds`: in the order of KINDS. `split`: None where a side has no executions."""

    executions: tuple[int, int]
    failed: tuple[int, int]
    mean_s: Difference
    median_s: Difference
    failure_rate: Difference
    kinds: list[Difference]
    steps: list[StepCompared]
    split: Split | None


class _Whole(NamedTuple):
    """Of a side with executions. `means`: of the duration, and of each kind."""

    executions: int
    failed: int
    means: list[Estimate]
    median: Between


def comparison(tables: Tables, a: Scope, b: Scope) -> Comparison:
    """Of one workflow; no execution is on both sides."""
    wholes = _whole(tables, a), _whole(tables, b)
    steps_a, steps_b = _steps(tables, a, b)
    sides = Side(_groups(tables, a), steps_a), Side(_groups(tables, b), steps_b)
    x, y = wholes
    if x is not None and y is not None and min(x.executions, y.executions) >= executions_min:
        means = [
            intervals.of_means(one, other, among=len(KINDS) if at else 1)
            for at, (one, other) in enumerate(zip(x.means, y.means, strict=True))
        ]
        median = intervals.of_intervals(x.median, y.median)
        failures = intervals.of_intervals(*(intervals.share_between(w.failed, w.executions) for w in (x, y)))
    else:
        means = [untold(*(w.means[at].value if w else None for w in wholes)) for at in range(1 + len(KINDS))]
        median = untold(*(w.median.value if w else None for w in wholes))
        failures = untold(*(w.failed / w.executions if w else None for w in wholes))
    difference_s = means[0].difference
    return Comparison(
        (x.executions if x else 0, y.executions if y else 0),
        (x.failed if x else 0, y.failed if y else 0),
        means[0],
        median,
        failures,
        means[1:],
        steps_compared(*sides),
        None if difference_s is None else split(*sides, difference_s),
    )


def _whole(tables: Tables, scope: Scope) -> _Whole | None:
    moments = ", ".join(f"[avg({each}), coalesce(var_samp({each}), 0)]" for each in ("duration_s", *KINDS))
    [(n, failed, *found)] = tables.rows(
        f"SELECT count(*), count_if(status = 'failed'), {moments} FROM {scope.rows_of(EXECUTIONS)}",
        scope.workflow,
    )
    if not n:
        return None
    stride = (n - 1) // executions_exact_max + 1
    sample = "" if stride == 1 else f"AND hash(id) % {stride} = 0"
    [(median,)] = tables.rows(
        f"SELECT quantile_cont(duration_s, $2::DOUBLE[]) FROM {scope.rows_of(EXECUTIONS)} {sample}",
        scope.workflow,
        intervals.around_median(n // stride),
    )
    return _Whole(n, failed, [Estimate(mean, variance / n, n) for mean, variance in found], Between(*median))


def _groups(tables: Tables, scope: Scope) -> list[int]:
    select = f"SELECT hash(id) % {GROUPS}, count(*) FROM {scope.rows_of(EXECUTIONS)} GROUP BY 1"
    found = dict(tables.rows(select, scope.workflow))
    return [found.get(group, 0) for group in range(GROUPS)]


def _steps(tables: Tables, a: Scope, b: Scope) -> list[dict[str, dict[int, Sums]]]:
    """By side, step and group."""
    selects = [
        f"""SELECT {side} AS side, step, hash(execution_id) % {GROUPS} AS lot, count(*) AS attempts,
          count_if(attempt = 1) AS begun, sum({TOOK}) AS took_s, sum({TOOK} + retried_s) AS spent_s,
          sum(if(critical, {TOOK} + retried_s, 0)) AS critical_s
        FROM {scope.rows_of(STEPS)} GROUP BY ALL"""
        for side, scope in enumerate((a, b))
    ]
    found = tables.rows(
        f"""WITH grouped AS MATERIALIZED ({" UNION ALL ".join(selects)}) SELECT * FROM grouped WHERE step IN (
          SELECT step FROM grouped GROUP BY step ORDER BY sum(critical_s) DESC, step LIMIT {steps_compared_max})
        ORDER BY side, step, lot""",
        a.workflow,
    )
    sides: list[dict[str, dict[int, Sums]]] = [{}, {}]
    for side, step, group, *sums in found:
        sides[side].setdefault(step, {})[group] = Sums(*sums)
    return sides
