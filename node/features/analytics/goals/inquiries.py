"""How many executions have met their goals, of those that have ended."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.features.analytics.goals.burning import Count
from node.inquiry import Inquiry

if TYPE_CHECKING:
    from node.features.analytics.process.tables import Tables


class Wanted(Struct, array_like=True, frozen=True):
    """Counts of a workflow, from each of these moments on. `within_s` 0: none is too late."""

    tenant: str
    workflow: str
    within_s: float
    since: tuple[float, ...]


class Counted(Struct, array_like=True, frozen=True):
    """One count for each moment, and when the last was met and the last missed; 0: none."""

    counts: tuple[Count, ...]
    met_at: float = 0.0
    missed_at: float = 0.0


_JUDGED: Final = """
    SELECT g.*,
        g.within_s > 0 AND duration_s > g.within_s AS is_slow,
        CASE WHEN is_slow THEN 'slow' ELSE status END AS verdict,
        CASE WHEN is_slow THEN epoch(accepted_at) + g.within_s ELSE epoch(ended_at) END AS judged_at
    FROM executions JOIN g USING (tenant, workflow)
    WHERE kind = 'run' AND ended_at >= to_timestamp(?)
        AND NOT (g.within_s > 0 AND epoch(accepted_at) <= ? AND epoch(ended_at) > ?
            AND epoch(accepted_at) + g.within_s < ?)
"""
_VERDICTS: Final = ("completed", "failed", "slow")


class CountGoals(Inquiry[list[Counted]], frozen=True):
    """In one pass; all are wanted for equally many moments. Who was live at `applied` and too late at `now` is left
    out: the asker has counted these."""

    wanted: list[Wanted]
    applied: float
    now: float

    def period(self) -> tuple[float, float]:
        return min(min(each.since) for each in self.wanted), math.inf

    def answer(self, tables: Tables) -> list[Counted]:
        spans = range(len(self.wanted[0].since))
        row = f"(?::BIGINT, ?::VARCHAR, ?::VARCHAR, ?::DOUBLE{', ?::DOUBLE' * len(spans)})"
        moments = ", ".join(f"since_{span}" for span in spans)
        counts = ", ".join(
            f"count(*) FILTER (verdict = '{verdict}' AND judged_at >= since_{span})"
            for span in spans
            for verdict in _VERDICTS
        )
        values = [
            value
            for place, each in enumerate(self.wanted)
            for value in (place, each.tenant, each.workflow, each.within_s, *each.since)
        ]
        applied = self.applied + 1e-6  # rows have whole microseconds
        found = tables.rows(
            f"WITH g(place, tenant, workflow, within_s, {moments}) AS (VALUES {', '.join([row] * len(self.wanted))}) "  # noqa: S608
            "SELECT place, coalesce(max(judged_at) FILTER (verdict = 'completed'), 0), "
            f"coalesce(max(judged_at) FILTER (verdict IN ('failed', 'slow')), 0), {counts} "
            f"FROM ({_JUDGED}) GROUP BY place",
            *values,
            self.period()[0],
            applied,
            applied,
            self.now,
        )
        counted = [Counted((Count(),) * len(spans))] * len(self.wanted)
        for place, met_at, missed_at, *cells in found:
            each = tuple(
                Count(*cells[at : at + len(_VERDICTS)]) for at in range(0, len(cells), len(_VERDICTS))
            )
            counted[place] = Counted(each, met_at, missed_at)
        return counted
