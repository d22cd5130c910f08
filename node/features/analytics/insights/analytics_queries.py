"""The four insights, as they are asked."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from node.analytics_query import AnalyticsQuery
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
    """Where time goes."""

    scope: InsightScope

    def period(self) -> tuple[float, float]:
        """See Inquiry."""
        return self.scope.since, self.scope.until

    def answer(self, tables: AnalyticsViews) -> TimeBreakdown:
        """See Inquiry."""
        return compute_time_breakdown(tables, self.scope)


class FindPaths(AnalyticsQuery[PathReport], frozen=True):
    """Which ways executions took."""

    scope: InsightScope
    limit: int = 20

    def period(self) -> tuple[float, float]:
        """See Inquiry."""
        return self.scope.since, self.scope.until

    def answer(self, tables: AnalyticsViews) -> PathReport:
        """See Inquiry."""
        return find_paths(tables, self.scope, self.limit)


class CompareScopes(AnalyticsQuery[ScopeComparison], frozen=True, tag="CompareSides"):
    """How `b` differs from `a`. They are of one workflow, and share no execution."""

    a: InsightScope
    b: InsightScope

    def period(self) -> tuple[float, float]:
        """See Inquiry."""
        return min(self.a.since, self.b.since), max(self.a.until, self.b.until)

    def answer(self, tables: AnalyticsViews) -> ScopeComparison:
        """See Inquiry."""
        return compare_scopes(tables, self.a, self.b)


class FindAnomalies(AnalyticsQuery[AnomalyReport], frozen=True):
    """Unusual hours within a finite period, of one workflow or of all. Raises TooLarge."""

    workflow: str | None
    since: float
    until: float
    version: int | None = None
    limit: int = 100

    def period(self) -> tuple[float, float]:
        """With the weeks before; and the execution of an attempt may have ended at any time after it."""
        return (
            hours_in_period(self.since, self.until).start - BASELINE_WEEKS * WEEK_HOURS
        ) * HOUR_S, math.inf

    def answer(self, tables: AnalyticsViews) -> AnomalyReport:
        """See Inquiry."""
        return find_anomalies(
            tables,
            AnomalyScope(self.workflow, self.version),
            hours_in_period(self.since, self.until),
            self.limit,
        )
