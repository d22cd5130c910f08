"""The analytics queries that run before and during an experiment."""

from __future__ import annotations

from typing import ClassVar, Final

from msgspec import Struct

from node.api.shared.analytics_query import AnalyticsQuery, AnalyticsTables
from node.features.optimizer.experiments.evaluation import QUANTILES, compare_samples
from node.features.optimizer.rows import ExperimentMeasurement

compared_executions_max: Final = 50_000
"""The most executions of each version that are compared. If there are more, a random sample is used."""
RATE_WINDOW_S: Final = 7 * 86_400.0
"""The window for measuring a workflow's start rate. It covers every day of the week."""

_TIME: Final = "sum(ran_s + queued_s + limited_s + waited_s + retried_s)"
_WAITS_FOR_PEOPLE: Final = """
recent AS (
    SELECT execution_id, step, waited_for, name, duration_s, critical FROM waits
    WHERE execution_ended_at >= to_timestamp(?) AND waited_for IN ('signal', 'pause', 'breakpoint', 'child')
), counted AS (
    SELECT execution_id AS root, * FROM recent
    WHERE execution_id IN (SELECT id FROM sides) AND CASE WHEN ? = '' THEN critical ELSE step = ? END
), children AS (
    SELECT root, name FROM counted WHERE waited_for = 'child'
    UNION SELECT root, recent.name FROM children JOIN recent ON execution_id = children.name
    WHERE critical AND waited_for = 'child'
), for_people AS (
    SELECT root, sum(duration_s) AS for_people_s FROM (
        FROM counted
        UNION ALL SELECT root, recent.* FROM children JOIN recent ON execution_id = children.name WHERE critical
    ) WHERE waited_for <> 'child' GROUP BY root
)"""
"""The time that each execution, or one of its steps, waited for approvals, signals and operators, also in children.

Delays are not included, because a suggestion can promise to overlap them. The parameters are (since, step, step).
"""
_STEP_METRICS: Final = {
    "attempts": "count(*)",
    "calls": "sum(calls)",
    "cpu_s": "sum(coalesce(occupied['cpu'], cpu_us / 1e6))",
    "memory_gib_s": "sum(occupied['memory'])",
}
_EXECUTION_METRICS: Final = {"attempts": "attempts", "calls": "calls", "failed": "(status = 'failed')::int"}


class WorkflowTraffic(Struct, frozen=True):
    """The execution count of one version, and the starts per second through `live` for all versions."""

    executions: int
    rate: float


class CountTraffic(AnalyticsQuery[WorkflowTraffic], frozen=True):
    """Measures a workflow's traffic from the executions that ended after `since`."""

    s_max: ClassVar[float] = 10.0
    workflow: str
    version: int
    since: float

    def period(self) -> tuple[float, float]:
        """Return the time range that the query reads."""
        return self.since, float("inf")

    def answer(self, tables: AnalyticsTables) -> WorkflowTraffic:
        """Count the executions, and compute the start rate."""
        week = tables.now - RATE_WINDOW_S
        [(executions, starts, first)] = tables.rows(
            "SELECT count(*) FILTER (version = ?), count(*) FILTER (label = 'live' AND ended_at >= to_timestamp(?)), "
            "epoch(min(accepted_at)) FROM executions WHERE workflow = ? AND kind = 'run' "
            "AND ended_at >= to_timestamp(?)",
            *(self.version, week, self.workflow, self.since),
        )
        return WorkflowTraffic(
            executions, starts / max(tables.now - max(first, week), 1.0) if starts else 0.0
        )


class CanaryPeriod(Struct, frozen=True):
    """A period in which the new version got this share of the starts, strictly between 0 and 1."""

    since: float
    until: float
    share: float


class CompareVersions(AnalyticsQuery[list[ExperimentMeasurement]], frozen=True):
    """Compares two versions on each (metric, step) pair, using the executions that `live` started in the periods.

    In periods with a small share, the old version's executions are sampled. Each period then has the same weight for
    both versions, so a slow night in the first stage does not count against either.
    """

    workflow: str
    old: int
    new: int
    stretches: list[CanaryPeriod]
    measures: list[tuple[str, str]]

    def period(self) -> tuple[float, float]:
        """Return the time range that the query reads."""
        return self.stretches[0].since, float("inf")

    def answer(self, tables: AnalyticsTables) -> list[ExperimentMeasurement]:
        """Return one measurement for each metric."""
        return [
            compare_samples(measure, *self._values(tables, measure, step)) for measure, step in self.measures
        ]

    def _values(self, tables: AnalyticsTables, measure: str, step: str) -> tuple[list[float], list[float]]:
        odds = [each.share / (1 - each.share) for each in self.stretches]
        within = " OR ".join(
            [
                "(accepted_at > to_timestamp(?) AND accepted_at <= to_timestamp(?) AND (version = ? OR draw < ?))"
            ]
            * len(odds)
        )
        values: list[object] = [self.workflow, self.old, self.new]
        for each, own in zip(self.stretches, odds, strict=True):
            values += [each.since, each.until, self.new, own / max(odds)]
        is_time = measure in (*QUANTILES, "mean_s")
        value, joined, waits = _EXECUTION_METRICS.get(measure, "duration_s"), "", ""
        if is_time:
            values += [self.stretches[0].since, step, step]
        if measure != "failed" and (step or not (is_time or measure in _EXECUTION_METRICS)):
            value = "coalesce(summed, 0)"
            joined = (
                f"LEFT JOIN (SELECT execution_id, {_STEP_METRICS.get(measure, _TIME)} AS summed FROM steps "  # noqa: S608 - only constants
                "WHERE workflow = ? AND execution_ended_at >= to_timestamp(?) AND ? IN ('', step) GROUP BY 1) "
                "ON execution_id = id"
            )
            values += [self.workflow, self.stretches[0].since, step]
        if is_time:
            value, waits = f"greatest({value} - coalesce(for_people_s, 0), 0)", f", {_WAITS_FOR_PEOPLE}"
            joined += " LEFT JOIN for_people ON root = id"
        # The median detects slowdowns, so a quick failure must not count as a fast execution.
        ends = "status = 'completed'" if measure == "p50_s" else "status <> 'cancelled'"
        found = tables.rows(
            "WITH RECURSIVE sides AS (SELECT id, version, status, duration_s, attempts, calls, "  # noqa: S608
            "hash(id) % 1000003 / 1000003 AS draw FROM executions "
            f"WHERE workflow = ? AND kind = 'run' AND label = 'live' AND {ends} AND version IN (?, ?) AND ({within}) "
            f"QUALIFY row_number() OVER (PARTITION BY version ORDER BY hash(id, 1)) <= {compared_executions_max}) "
            f"{waits} SELECT version, ({value})::double FROM sides {joined}",
            *values,
        )
        old, new = ([each for version, each in found if version == side] for side in (self.old, self.new))
        return old, new
