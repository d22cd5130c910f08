"""The four insights, as they are asked."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from node.features.analytics.insights.anomalies import Among, Anomalies, anomalies, hours_of
from node.features.analytics.insights.comparison import Comparison, comparison
from node.features.analytics.insights.paths import Paths, paths
from node.features.analytics.insights.scope import Scope
from node.features.analytics.insights.time_spent import TimeSpent, time_spent
from node.features.analytics.insights.unusual import HOUR_S, WEEK_HOURS, WEEKS
from node.inquiry import Inquiry

if TYPE_CHECKING:
    from node.features.analytics.process.tables import Tables


class SplitTime(Inquiry[TimeSpent], frozen=True):
    """Where time goes."""

    scope: Scope

    def period(self) -> tuple[float, float]:
        """See Inquiry."""
        return self.scope.since, self.scope.until

    def answer(self, tables: Tables) -> TimeSpent:
        """See Inquiry."""
        return time_spent(tables, self.scope)


class FindPaths(Inquiry[Paths], frozen=True):
    """Which ways executions took."""

    scope: Scope
    limit: int = 20

    def period(self) -> tuple[float, float]:
        """See Inquiry."""
        return self.scope.since, self.scope.until

    def answer(self, tables: Tables) -> Paths:
        """See Inquiry."""
        return paths(tables, self.scope, self.limit)


class CompareSides(Inquiry[Comparison], frozen=True):
    """How `b` differs from `a`. They are of one workflow, and share no execution."""

    a: Scope
    b: Scope

    def period(self) -> tuple[float, float]:
        """See Inquiry."""
        return min(self.a.since, self.b.since), max(self.a.until, self.b.until)

    def answer(self, tables: Tables) -> Comparison:
        """See Inquiry."""
        return comparison(tables, self.a, self.b)


class FindAnomalies(Inquiry[Anomalies], frozen=True):
    """Unusual hours within a finite period, of one workflow or of all. Raises TooLarge."""

    workflow: str | None
    since: float
    until: float
    version: int | None = None
    limit: int = 100

    def period(self) -> tuple[float, float]:
        """With the weeks before; and the execution of an attempt may have ended at any time after it."""
        return (hours_of(self.since, self.until).start - WEEKS * WEEK_HOURS) * HOUR_S, math.inf

    def answer(self, tables: Tables) -> Anomalies:
        """See Inquiry."""
        return anomalies(
            tables, Among(self.workflow, self.version), hours_of(self.since, self.until), self.limit
        )
