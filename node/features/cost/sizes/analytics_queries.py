"""Analytics queries that measure the resource usage of attempts, and how many nodes they filled at once.

Values are counted in narrow bins and time in whole seconds, so a query's memory does not grow with the number of
attempts.
"""

from __future__ import annotations

import math
from itertools import accumulate
from typing import Final

from msgspec import Struct

from node.api.shared.analytics_query import AnalyticsQuery, AnalyticsTables
from node.features.cost.right_sizing.measurement import (
    MeasuredStepUsage,
    StepAttemptSelector,
    measure_step_usage,
)

WORK_COVERED: Final = 0.999
"""The fraction of a node class's work that the recommended nodes must handle without waiting."""


class MeasureSteps(AnalyticsQuery[list[MeasuredStepUsage]], frozen=True):
    """Measures each selected step's usage in executions that ended from `since` onward, excluding test runs."""

    wanted: list[StepAttemptSelector]
    since: float

    def period(self) -> tuple[float, float]:
        return self.since, math.inf

    def answer(self, tables: AnalyticsTables) -> list[MeasuredStepUsage]:
        return measure_step_usage(tables, self.wanted, self.since)


class NodeClassLoad(Struct, array_like=True, frozen=True):
    """The load on one node class. `usual` and `peak` are numbers of nodes, averaged over one second."""

    attempts: int = 0
    slot_s: float = 0.0  # Occupied slot-seconds, counted as in the usage rows.
    cpu_s: float = 0.0
    usual: float = 0.0  # `WORK_COVERED` of the work ran at or below this load.
    peak: float = 0.0
    largest: dict[str, float] = {}  # The largest reservation of each resource by one attempt.


_OCCUPANCY: Final = """
    WITH kinds AS (
        SELECT unnest($1::VARCHAR[]) AS class, unnest($2::VARCHAR[][]) AS names, unnest($3::DOUBLE[][]) AS amounts
    ), recent AS NOT MATERIALIZED (
        FROM steps WHERE execution_ended_at >= to_timestamp($4) AND ended_at >= to_timestamp($4)
    ), held AS NOT MATERIALIZED (
        SELECT node_class AS class, occupied, reserved, items, wall_us, ready_at, ended_at
        FROM recent WHERE node_class IS NOT NULL AND cardinality(occupied_by_class) = 0
        UNION ALL
        SELECT part.key, part.value, reserved, items, wall_us, ready_at, ended_at
        FROM (SELECT *, unnest(map_entries(occupied_by_class)) AS part FROM recent)
    )
"""
_SUMS: Final = """
    SELECT class, count(*), coalesce(sum(occupied['slots']), 0), coalesce(sum(occupied['cpu']), 0) FROM held GROUP BY 1
"""
_LARGEST: Final = """
    SELECT class, part.key, max(part.value) FROM (SELECT class, unnest(map_entries(reserved)) AS part FROM held)
    GROUP BY ALL
"""
# If two attempts of a size fit on a node, each counts as half a node, whatever capacity is left over. A summarized loop
# is spread over its duration. `level` is the load at the end of a second. `early` corrects it for the part of the
# second before each change.
_LEVELS: Final = """
    , shares AS (
        SELECT class, epoch(ended_at) AS until, occupied, reserved,
            greatest(1e-6, CASE
                WHEN items IS NOT NULL THEN until - epoch(ready_at)
                WHEN reserved['cpu'] > 0 THEN coalesce(occupied['cpu'], 0) / reserved['cpu']
                ELSE greatest(occupied['slots'], wall_us / 1e6) END) AS seconds,
            coalesce(occupied['slots'] / amounts[list_position(names, 'slots')], 0) / seconds AS of_slots,
            CASE WHEN occupied['cpu'] > 0 THEN list_max(list_transform(
                names, lambda name, place: CASE WHEN name <> 'slots' THEN occupied[name] / amounts[place] END
            )) / seconds END AS of_room
        FROM held JOIN kinds USING (class)
    ), changes AS (
        SELECT class, unnest([until - seconds, until]) AS moment, unnest([1, -1]) * (of_slots + coalesce(
            CASE WHEN reserved['cpu'] > 0 AND of_room < 1 THEN 1 / floor(1 / of_room + 1e-6) ELSE of_room END, 0
        )) AS change FROM shares
    ), seconds AS (
        SELECT class, floor(moment) AS second, sum(change) AS changed, sum(change * (moment - floor(moment))) AS early
        FROM changes GROUP BY ALL
    ), levels AS (
        SELECT class, early, sum(changed) OVER in_order AS level,
            coalesce(lead(second) OVER in_order - second - 1, 0) AS stays
        FROM seconds WINDOW in_order AS (PARTITION BY class ORDER BY second)
    )
    SELECT class, max(nodes) AS most, sum(nodes * lasts)
    FROM (SELECT class, unnest([level - early, level]) AS nodes, unnest([1, stays]) AS lasts FROM levels)
    WHERE lasts > 0 AND nodes > 1e-9 GROUP BY class, floor(ln(greatest(nodes, 1e-3)) * 100) ORDER BY class, most
"""


class MeasureLoad(AnalyticsQuery[dict[str, NodeClassLoad]], frozen=True):
    """Measures the load on each node class, from attempts that ended from `since` onward.

    Test runs are included, because they also use capacity. `has` is the capacity of one node of each class, with no
    zero values.
    """

    is_cross_region = True
    has: dict[str, dict[str, float]]
    since: float

    def period(self) -> tuple[float, float]:
        return self.since, math.inf

    def answer(self, tables: AnalyticsTables) -> dict[str, NodeClassLoad]:
        names, amounts = (
            [list(has) for has in self.has.values()],
            [list(has.values()) for has in self.has.values()],
        )
        sums, largest, levels = (
            tables.rows(_OCCUPANCY + select, list(self.has), names, amounts, self.since)
            for select in (_SUMS, _LARGEST, _LEVELS)
        )
        found = {}
        for kind, attempts, slot_s, cpu_s in sums:
            if kind in self.has:
                usual, peak = _usual_and_peak([row[1:] for row in levels if row[0] == kind])
                most = {name: amount for of, name, amount in largest if of == kind}
                found[kind] = NodeClassLoad(attempts, slot_s, cpu_s, usual, peak, most)
        return found


def _usual_and_peak(levels: list[tuple[float, ...]]) -> tuple[float, float]:
    """Return the usual and the peak load, given (nodes, work) pairs in ascending order."""
    if not levels:
        return 0.0, 0.0
    done = list(accumulate(work for _, work in levels))
    index = next(index for index, work in enumerate(done) if work >= WORK_COVERED * done[-1])
    return levels[index][0], levels[-1][0]
