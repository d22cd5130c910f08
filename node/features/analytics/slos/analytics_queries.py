"""The analytics query that counts the ended executions that met or missed their SLOs."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.api.shared.analytics_query import AnalyticsQuery
from node.features.analytics.slos.burn_rate import SloCount

if TYPE_CHECKING:
    from node.features.analytics.process.tables import AnalyticsViews


class SloCountRequest(Struct, array_like=True, frozen=True):
    """Requests a workflow's counts from each time in `since`. A `within_s` of 0 means no time limit."""

    tenant: str
    workflow: str
    within_s: float
    since: tuple[float, ...]


class SloCountResult(Struct, array_like=True, frozen=True):
    """One count for each requested start time, and the times of the last success and last miss (0 if none)."""

    counts: tuple[SloCount, ...]
    met_at: float = 0.0
    missed_at: float = 0.0


_OUTCOMES_SQL: Final = """
    SELECT g.*,
        g.within_s > 0 AND duration_s > g.within_s AS is_slow,
        CASE WHEN is_slow THEN 'slow' ELSE status END AS verdict,
        CASE WHEN is_slow THEN epoch(accepted_at) + g.within_s ELSE epoch(ended_at) END AS judged_at
    FROM executions JOIN g USING (tenant, workflow)
    WHERE kind = 'run' AND ended_at >= to_timestamp(?)
        AND NOT (g.within_s > 0 AND epoch(accepted_at) <= ? AND epoch(ended_at) > ?
            AND epoch(accepted_at) + g.within_s < ?)
"""
_OUTCOMES: Final = ("completed", "failed", "slow")


class CountSloOutcomes(AnalyticsQuery[list[SloCountResult]], frozen=True, tag="CountGoals"):
    """Counts the outcomes of several SLOs in one pass. All requests must have the same number of start times.

    Executions that were running at `applied` and overdue at `now` are excluded, because the caller has counted them.
    """

    is_cross_region = True
    wanted: list[SloCountRequest]
    applied: float
    now: float

    def period(self) -> tuple[float, float]:
        return min(min(each.since) for each in self.wanted), math.inf

    def answer(self, tables: AnalyticsViews) -> list[SloCountResult]:
        spans = range(len(self.wanted[0].since))
        row = f"(?::BIGINT, ?::VARCHAR, ?::VARCHAR, ?::DOUBLE{', ?::DOUBLE' * len(spans)})"
        since_columns = ", ".join(f"since_{span}" for span in spans)
        counts = ", ".join(
            f"count(*) FILTER (verdict = '{verdict}' AND judged_at >= since_{span})"
            for span in spans
            for verdict in _OUTCOMES
        )
        values = [
            value
            for index, each in enumerate(self.wanted)
            for value in (index, each.tenant, each.workflow, each.within_s, *each.since)
        ]
        applied = self.applied + 1e-6  # Rows store integer microseconds.
        found = tables.rows(
            "WITH g(place, tenant, workflow, within_s, "  # noqa: S608
            f"{since_columns}) AS (VALUES {', '.join([row] * len(self.wanted))}) "
            "SELECT place, coalesce(max(judged_at) FILTER (verdict = 'completed'), 0), "
            f"coalesce(max(judged_at) FILTER (verdict IN ('failed', 'slow')), 0), {counts} "
            f"FROM ({_OUTCOMES_SQL}) GROUP BY place",
            *values,
            self.period()[0],
            applied,
            applied,
            self.now,
        )
        counted = [SloCountResult((SloCount(),) * len(spans))] * len(self.wanted)
        for index, met_at, missed_at, *cells in found:
            each = tuple(
                SloCount(*cells[at : at + len(_OUTCOMES)]) for at in range(0, len(cells), len(_OUTCOMES))
            )
            counted[index] = SloCountResult(each, met_at, missed_at)
        return counted
