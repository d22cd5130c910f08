"""The analytics queries for the four insights."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from node.api.shared.analytics_query import AnalyticsQuery
from node.features.analytics.insights.anomalies import (
    AnomalyReport,
    AnomalyScope,
    find_anomalies,
    hours_in_period,
)
from node.features.analytics.insights.comparison import ScopeComparison, compare_scopes
from node.features.analytics.insights.outlier_detection import BASELINE_WEEKS, HOUR_S, WEEK_HOURS
from node.features.analytics.insights.paths import PathReport, find_paths
from node.features.analytics.insights.scope import InsightScope
from node.features.analytics.insights.time_spent import TimeBreakdown, compute_time_breakdown

if TYPE_CHECKING:
    from node.features.analytics.process.tables import AnalyticsViews


class GetTimeBreakdown(AnalyticsQuery[TimeBreakdown], frozen=True, tag="SplitTime"):
    """Breaks down where a workflow's executions spend their time."""

    scope: InsightScope

    def period(self) -> tuple[float, float]:
        return self.scope.since, self.scope.until

    def answer(self, tables: AnalyticsViews) -> TimeBreakdown:
        return compute_time_breakdown(tables, self.scope)


class FindPaths(AnalyticsQuery[PathReport], frozen=True):
    """Finds the most frequent paths that executions took."""

    scope: InsightScope
    limit: int = 20

    def period(self) -> tuple[float, float]:
        return self.scope.since, self.scope.until

    def answer(self, tables: AnalyticsViews) -> PathReport:
        return find_paths(tables, self.scope, self.limit)


class CompareScopes(AnalyticsQuery[ScopeComparison], frozen=True, tag="CompareSides"):
    """Computes how `b` differs from `a`. They must be of the same workflow, and share no execution."""

    a: InsightScope
    b: InsightScope

    def period(self) -> tuple[float, float]:
        return min(self.a.since, self.b.since), max(self.a.until, self.b.until)

    def answer(self, tables: AnalyticsViews) -> ScopeComparison:
        return compare_scopes(tables, self.a, self.b)


class FindAnomalies(AnalyticsQuery[AnomalyReport], frozen=True):
    """Finds anomalous hours in a finite period, for one workflow or all. Raises TooLarge."""

    workflow: str | None
    since: float
    until: float
    version: int | None = None
    limit: int = 100

    def period(self) -> tuple[float, float]:
        """Return a period that includes the baseline weeks.

        It has no end, because an execution may end at any time after its attempt.
        """
        return (
            hours_in_period(self.since, self.until).start - BASELINE_WEEKS * WEEK_HOURS
        ) * HOUR_S, math.inf

    def answer(self, tables: AnalyticsViews) -> AnomalyReport:
        return find_anomalies(
            tables,
            AnomalyScope(self.workflow, self.version),
            hours_in_period(self.since, self.until),
            self.limit,
        )
