"""Breaks down execution time by category, by step along the critical path, and over the period.

Counts, means, the five categories and the slowest executions are always exact. Above the limits in this module,
quantiles come from a random sample, and step times from a sample of time buckets. Files are read in row groups that are
close in time, so any other sample of steps would cost almost as much as reading all.
"""

# ruff: noqa: S608 - see scope.py
from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

from msgspec import Struct

from node.features.analytics.insights.sampling import sample_by_size, split_into_buckets
from node.features.analytics.insights.scope import (
    HAS_FAILED,
    TIME_COLUMNS,
    InsightScope,
    TimeCategories,
    period_condition,
    ratio,
    steps_max,
)
from node.features.analytics.schema import EXECUTIONS, STEPS, WAITS
from node.schema.json_fields import After, Count, Flattened, Internal, Seconds, Timestamp

if TYPE_CHECKING:
    from node.features.analytics.process.tables import AnalyticsViews

executions_exact_max: Final = 1_000_000
"""Above this many executions, quantiles come from a sample."""
attempts_exact_max: Final = 5_000_000
"""Above this many attempts, step times come from a sample a quarter of this size.

One core aggregates about seven million attempts per second.
"""
slowest_max: Final = 10
_SAMPLE_ONE_IN: Final = 32
_BUCKETS_READ_MIN: Final = 8
_NO_TIME: Final = (0.0,) * len(TIME_COLUMNS)


class StepTimeBreakdown(Struct, frozen=True):
    """One step's statistics. `kinds` has its mean critical-path seconds per execution, in `TIME_COLUMNS` order."""

    step: str
    attempts: int
    critical_attempts: int
    failures: int
    kinds: list[float]


class BucketTimeBreakdown(Struct, frozen=True):
    """Statistics for the executions that ended in one time bucket. `kinds` has the mean of each time category."""

    since: Timestamp
    executions: Count
    failed: Count
    p95_s: float | None
    kinds: Internal[list[float]]

    json_properties = ("mean_s", "categories")

    @property
    def mean_s(self) -> Annotated[float | None, After("failed")]:
        """The mean duration, or None without executions."""
        return sum(self.kinds) if self.executions else None

    @property
    def categories(self) -> Flattened[TimeCategories]:
        """The values of `kinds` by name."""
        return TimeCategories(*self.kinds)


class SlowExecution(Struct, frozen=True):
    """One of the slowest executions."""

    id: str
    duration_s: Seconds
    status: str
    ended_at: Timestamp


class TimeBreakdown(Struct, frozen=True):
    """The time breakdown of a set of executions.

    `kinds` equals `outside_steps` plus the `kinds` of all `steps`. `quantiles_of` and `steps_of` are the fractions of
    rows that were read.
    """

    executions: int = 0
    failed: int = 0
    median_s: float | None = None
    p95_s: float | None = None
    kinds: Sequence[float] = _NO_TIME
    outside_steps: Sequence[float] = _NO_TIME
    steps: list[StepTimeBreakdown] = []
    part_s: int = 0
    series: list[BucketTimeBreakdown] = []
    slowest: list[SlowExecution] = []
    quantiles_of: float = 1.0
    steps_of: float = 1.0


class _BucketSums(NamedTuple):
    """The totals of one time bucket."""

    executions: int = 0
    failed: int = 0
    attempts: int = 0
    longest_s: float = 0.0
    kinds: Sequence[float] = _NO_TIME


class _Buckets(NamedTuple):
    since: int
    width_s: int
    number: int

    def index_sql(self, column: str) -> str:
        """Return the SQL for a timestamp's bucket index.

        The last bucket also takes later times, which a fast clock can produce. The small type lets DuckDB group without
        hashing.
        """
        index = f"(epoch_us({column}) - ({self.since * 10**6})) // {self.width_s * 10**6}"
        return f"least({index}, {self.number - 1})::UTINYINT"

    def time_range(self, at: int) -> tuple[float, float]:
        since = self.since + at * self.width_s
        return since, since + self.width_s if at < self.number - 1 else math.inf


def compute_time_breakdown(tables: AnalyticsViews, scope: InsightScope) -> TimeBreakdown:
    buckets = _buckets(tables, scope)
    sums = _sums(tables, scope, buckets)
    executions = sum(each.executions for each in sums)
    if not executions:
        return TimeBreakdown()
    kinds = [sum(column) / executions for column in zip(*(each.kinds for each in sums), strict=True)]
    outside = [each / executions for each in _outside_steps(tables, scope)]
    quantiles = _quantiles(tables, scope, buckets, executions)
    weights = _buckets_to_read(sums)
    steps = _steps(tables, scope, buckets, weights, executions)
    attempts = sum(each.attempts for each in sums)
    if weights is not None:
        steps = scale_to_totals(
            steps, attempts, [max(whole - own, 0.0) for whole, own in zip(kinds, outside, strict=True)]
        )
    return TimeBreakdown(
        executions,
        sum(each.failed for each in sums),
        *quantiles.get(None, (None, None)),
        kinds=kinds,
        outside_steps=outside,
        steps=sorted(steps, key=lambda step: (-sum(step.kinds), step.step)),
        part_s=buckets.width_s,
        series=[
            BucketTimeBreakdown(
                buckets.time_range(at)[0],
                each.executions,
                each.failed,
                quantiles.get(at, (None, None))[1],
                [ratio(kind, each.executions) for kind in each.kinds],
            )
            for at, each in enumerate(sums)
        ],
        slowest=_slowest(tables, scope, sums),
        quantiles_of=1 / _SAMPLE_ONE_IN if executions > executions_exact_max else 1.0,
        steps_of=1.0 if weights is None else sum(sums[at].attempts for at in weights) / attempts,
    )


def scale_to_totals(
    steps: Sequence[StepTimeBreakdown], attempts: int, kinds: Sequence[float]
) -> list[StepTimeBreakdown]:
    """Scale sampled step estimates so that they add up to the exact totals."""
    by_count = ratio(attempts, sum(step.attempts for step in steps))
    by_kind = [ratio(whole, sum(step.kinds[at] for step in steps)) for at, whole in enumerate(kinds)]
    return [
        StepTimeBreakdown(
            step.step,
            round(step.attempts * by_count),
            round(step.critical_attempts * by_count),
            round(step.failures * by_count),
            [seconds * factor for seconds, factor in zip(step.kinds, by_kind, strict=True)],
        )
        for step in steps
    ]


def _buckets(tables: AnalyticsViews, scope: InsightScope) -> _Buckets:
    since, until = scope.since, min(scope.until, tables.now)
    if scope.is_log or not math.isfinite(since):
        select = f"SELECT epoch(min(ended_at)), epoch(max(ended_at)) FROM {scope.from_clause(EXECUTIONS)}"
        [(first, last)] = tables.rows(select, scope.workflow)
        since, until = (0.0, 0.0) if first is None else (first - 1e-6, last + 1e-6)
    return _Buckets(*split_into_buckets(since, max(since, until)))


def _sums(tables: AnalyticsViews, scope: InsightScope, buckets: _Buckets) -> list[_BucketSums]:
    """Return the totals of each bucket.

    This also creates the table `sums`, with a sample of each bucket's durations. Reading them again would take a third
    longer.
    """
    tables.rows(
        f"""CREATE OR REPLACE TEMP TABLE sums AS
        SELECT {buckets.index_sql("ended_at")} AS part, count(*), sum((status = 'failed')::INTEGER), sum(attempts),
          max(duration_s), {", ".join(f"sum({kind})" for kind in TIME_COLUMNS)},
          list(duration_s) FILTER (hash(ended_at) & {_SAMPLE_ONE_IN - 1} = 0) AS durations
        FROM {scope.from_clause(EXECUTIONS)} GROUP BY 1""",
        scope.workflow,
    )
    found = tables.rows("SELECT * EXCLUDE (durations) FROM sums")
    by_index = {row[0]: _BucketSums(row[1], row[2], row[3], row[4], row[5:]) for row in found}
    return [by_index.get(at, _BucketSums()) for at in range(buckets.number)]


def _outside_steps(tables: AnalyticsViews, scope: InsightScope) -> list[float]:
    [(limited_s, retried_s)] = tables.rows(
        "SELECT sum(duration_s) FILTER (waited_for = 'gate'), sum(duration_s) FILTER (waited_for = 'retry') "
        f"FROM {scope.from_clause(WAITS)} AND seq IS NULL",
        scope.workflow,
    )
    return [0.0, limited_s or 0.0, 0.0, 0.0, retried_s or 0.0]


def _quantiles(
    tables: AnalyticsViews, scope: InsightScope, buckets: _Buckets, executions: int
) -> dict[int | None, tuple[float | None, float | None]]:
    """Return (median, p95) for each bucket, and for all executions under the key None."""
    select = "SELECT part, quantile_cont(duration_s, [0.5, 0.95]) FROM ({}) GROUP BY ROLLUP (part)"
    if executions > executions_exact_max:
        found = tables.rows(select.format("SELECT part, unnest(durations) AS duration_s FROM sums"))
    else:
        durations = (
            f"SELECT {buckets.index_sql('ended_at')} AS part, duration_s FROM {scope.from_clause(EXECUTIONS)}"
        )
        found = tables.rows(select.format(durations), scope.workflow)
    return {part: (both[0], both[1]) for part, both in found if both}


def _slowest(tables: AnalyticsViews, scope: InsightScope, sums: Sequence[_BucketSums]) -> list[SlowExecution]:
    # At least `slowest_max` buckets have an execution that reaches the cutoff, and most row groups have none. Without
    # MATERIALIZED the files are read twice.
    longest = sorted((each.longest_s for each in sums if each.executions), reverse=True)
    found = tables.rows(
        f"""WITH slow AS MATERIALIZED (
          SELECT id, duration_s, status, epoch(ended_at) FROM {scope.from_clause(EXECUTIONS)} AND duration_s >= $2)
        SELECT * FROM slow ORDER BY duration_s DESC, id LIMIT {slowest_max}""",
        scope.workflow,
        longest[slowest_max - 1] if len(longest) >= slowest_max else -math.inf,
    )
    return [SlowExecution(*row) for row in found]


def _buckets_to_read(sums: Sequence[_BucketSums]) -> dict[int, float] | None:
    """Return the buckets to sample with their weights, or None to read all.

    A bucket's size combines its attempts, time and failures, so that a bad hour is neither missed nor mistaken for a
    bad week.
    """
    attempts = sum(each.attempts for each in sums)
    if attempts <= attempts_exact_max:
        return None
    seconds, failed = sum(sum(each.kinds) for each in sums), sum(each.failed for each in sums)
    sizes = [
        each.attempts / attempts + ratio(sum(each.kinds), seconds) + ratio(each.failed, failed)
        for each in sums
    ]
    in_use = sum(1 for each in sums if each.executions)
    weights = sample_by_size(sizes, max(round(in_use * attempts_exact_max / 4 / attempts), _BUCKETS_READ_MIN))
    return None if len(weights) == in_use else weights


def _steps(
    tables: AnalyticsViews,
    scope: InsightScope,
    buckets: _Buckets,
    weights: Mapping[int, float] | None,
    executions: int,
) -> list[StepTimeBreakdown]:
    """Return each step's times. As in row_builders/rows.py, a retried attempt counts entirely as retry time."""
    index, bucket_filter = "0", "true"
    if weights is not None:
        index = buckets.index_sql(STEPS.ended)
        bucket_filter = " OR ".join(period_condition(STEPS.ended, *buckets.time_range(at)) for at in weights)
    is_retried = "status IN ('retried', 'dead_letter')"
    kinds = [f"sum({kind} * weight) FILTER (critical AND NOT {is_retried})" for kind in TIME_COLUMNS[:-1]]
    kinds.append(f"sum(({' + '.join(TIME_COLUMNS)}) * weight) FILTER (critical AND {is_retried})")
    found = tables.rows(
        f"""SELECT step, sum(n * weight), sum(n * weight) FILTER (critical), sum(n * weight) FILTER ({HAS_FAILED}),
          {", ".join(kinds)}
        FROM (SELECT *, ($2::DOUBLE[])[part + 1] AS weight FROM (
          SELECT step, status, critical, {index} AS part, count(*) AS n,
            {", ".join(f"sum({kind}) AS {kind}" for kind in TIME_COLUMNS)}
          FROM {scope.from_clause(STEPS)} AND ({bucket_filter}) GROUP BY ALL))
        GROUP BY step ORDER BY sum({" + ".join(TIME_COLUMNS)}) FILTER (critical) DESC, step LIMIT {steps_max}""",
        scope.workflow,
        [1.0] if weights is None else [weights.get(at, 0.0) for at in range(buckets.number)],
    )
    return [
        StepTimeBreakdown(
            step,
            round(n),
            round(critical or 0),
            round(failed or 0),
            [(s or 0.0) / executions for s in seconds],
        )
        for step, n, critical, failed, *seconds in found
    ]
