"""What attempts have needed, and how many nodes they have filled at once.

Values are counted in narrow bins, and time in seconds: the memory of a query does not grow with the attempts.
"""

from __future__ import annotations

import math
from itertools import accumulate, groupby
from typing import Final, NamedTuple

from msgspec import Struct

from node.inquiry import Inquiry, Tables

PERCENTILE: Final = 0.99
WORK_COVERED: Final = 0.999
"""Of the work of a kind of node: so much is to be done at once with the nodes that are advised."""


class Wanted(Struct, array_like=True, frozen=True):
    """The attempts of a step, in whatever version: with `is_own` those in a runner of their own, else the others."""

    workflow: str
    step: str
    type: str
    is_own: bool


class Spread(Struct, array_like=True, frozen=True):
    """Of processors, or of bytes. An attempt that was held at its limit counts as more than all that were not."""

    attempts: int = 0
    percentile: float = 0.0  # with `is_more`: a limit that it is above; 0: that of a shared runner
    is_more: bool = False
    highest: float = 0.0  # that was measured
    at_limit: int = 0  # attempts of which nothing is known but that they wanted more
    highest_limit: float = 0.0  # of these
    reached: float = 0.0  # the percentile if these had needed no more than they had


class Needs(Struct, array_like=True, frozen=True):
    """`out_of_memory`: attempts that ended so; those that another with more has followed are not `at_limit`."""

    cpu: Spread = Spread()
    memory: Spread = Spread()
    out_of_memory: int = 0


_ATTEMPTS: Final = """
    WITH wanted AS (
        SELECT unnest($1::VARCHAR[]) AS workflow, unnest($2::VARCHAR[]) AS step, unnest($3::VARCHAR[]) AS type,
            unnest($4::BOOLEAN[]) AS is_own, unnest(range(len($1::VARCHAR[]))) AS place
    ), attempts AS NOT MATERIALIZED (
        SELECT place, execution_id, loop_path, status, wall_us, cpu_us, memory_peak_bytes, occupied['cpu'] AS cpu_s,
            reserved['cpu'] AS cpu, coalesce(reserved['memory'], 0) * 1024 ** 3 AS memory,
            error_code IS NOT DISTINCT FROM 'out_of_memory' AS had_too_little
        FROM steps s JOIN wanted w
            ON s.workflow = w.workflow AND s.step = w.step AND s.type = w.type
                AND (s.reserved['cpu'] IS NOT NULL) = w.is_own
        WHERE kind = 'run' AND execution_ended_at >= to_timestamp($5) AND in_summed_loop IS NOT true
            AND (had_too_little OR (wall_us > 0 AND status <> 'stopped' AND lost IS NOT true))
    )
"""
_BINS: Final = """
    SELECT place, is_at_limit, max(amount) AS most, count(*), count(*) FILTER (had_too_little) FROM amounts
    GROUP BY place, is_at_limit, floor(ln(amount + 1e-3) * 100) ORDER BY place, is_at_limit, most
"""
# What the same task has needed when it was given more is what the attempt that had too little would have needed.
_MEMORY: Final = """
    , short AS MATERIALIZED (FROM attempts WHERE had_too_little), later AS (
        SELECT place, execution_id, loop_path, max(memory) AS given, max(memory_peak_bytes) AS needed
        FROM attempts SEMI JOIN short USING (place, execution_id, loop_path) WHERE status = 'completed' GROUP BY ALL
    ), amounts AS (
        SELECT place, false AS is_at_limit, memory_peak_bytes::DOUBLE AS amount, had_too_little
        FROM attempts WHERE NOT had_too_little
        UNION ALL
        SELECT place, NOT coalesce(given > memory, false),
            CASE WHEN given > memory THEN greatest(needed, memory + 1) ELSE memory END, true
        FROM short LEFT JOIN later USING (place, execution_id, loop_path)
    )
"""
# The processor time of a runner of its own is from its start on, and so is the time for which it was reserved. That
# start takes all it can get: an attempt below half a second is never the reason for more. The kernel holds a step to
# its processors by tenths of a second; a node that only watches binds it to whole ones.
_CPU: Final = """
    , rates AS (
        SELECT *, cpu_us / greatest(wall_us, 1e6 * cpu_s / cpu, 1e5) AS used, wall_us < 5e5 AS is_short,
            CASE WHEN used > 1.1 * cpu THEN ceil(cpu) ELSE cpu END AS bound
        FROM attempts WHERE wall_us > 0
    ), amounts AS (
        SELECT place, coalesce(NOT is_short AND used BETWEEN 0.9 * bound AND 1.1 * bound, false) AS is_at_limit,
            CASE WHEN is_at_limit THEN bound WHEN is_short THEN least(used, 0.85 * cpu) ELSE used END AS amount,
            had_too_little
        FROM rates
    )
"""


class _Bin(NamedTuple):
    """Amounts within 1 % of each other."""

    place: int
    is_at_limit: bool
    most: float
    attempts: int
    out_of_memory: int


class MeasureSteps(Inquiry[list[Needs]], frozen=True):
    """One for each that is wanted, of executions that ended from `since` on; no trials."""

    wanted: list[Wanted]
    since: float

    def period(self) -> tuple[float, float]:
        """See Inquiry."""
        return self.since, math.inf

    def answer(self, tables: Tables) -> list[Needs]:
        """See Inquiry."""
        cpu, memory = self._bins(tables, _CPU), self._bins(tables, _MEMORY)
        return [
            Needs(
                _spread(cpu.get(place, [])),
                _spread(memory.get(place, [])),
                sum(each.out_of_memory for each in memory.get(place, [])),
            )
            for place in range(len(self.wanted))
        ]

    def _bins(self, tables: Tables, amounts: str) -> dict[int, list[_Bin]]:
        columns = [[getattr(each, name) for each in self.wanted] for name in Wanted.__struct_fields__]
        bins = map(_Bin._make, tables.rows(_ATTEMPTS + amounts + _BINS, *columns, self.since))
        return {place: list(some) for place, some in groupby(bins, key=lambda each: each.place)}


def _spread(bins: list[_Bin]) -> Spread:
    """`bins` ascend, and those at a limit come last."""
    if not bins:
        return Spread()
    found, at_limit = _at_percentile(bins), [each for each in bins if each.is_at_limit]
    return Spread(
        sum(each.attempts for each in bins),
        found.most,
        found.is_at_limit,
        max((each.most for each in bins if not each.is_at_limit), default=0.0),
        sum(each.attempts for each in at_limit),
        at_limit[-1].most if at_limit else 0.0,
        _at_percentile(sorted(bins, key=lambda each: each.most)).most,
    )


def _at_percentile(bins: list[_Bin]) -> _Bin:
    ranks = list(accumulate(each.attempts for each in bins))
    return next(each for each, rank in zip(bins, ranks, strict=True) if rank >= PERCENTILE * ranks[-1] - 1e-6)


class Load(Struct, array_like=True, frozen=True):
    """What ran on one kind of node. `usual` and `peak` are in nodes, averaged over a second."""

    attempts: int = 0
    slot_s: float = 0.0  # occupied, as the usage rows have it
    cpu_s: float = 0.0
    usual: float = 0.0  # WORK_COVERED of the work was done while no more were filled
    peak: float = 0.0
    largest: dict[str, float] = {}  # that an attempt reserved, by name


_HELD: Final = """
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
# An attempt of which two fit on a node fills half of it, whatever is left over. A loop that is summed up is spread over
# its time. `level` is what runs at the end of a second; `early` is what of its changes came after its beginning.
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


class MeasureLoad(Inquiry[dict[str, Load]], frozen=True):
    """By kind, of attempts that ended from `since` on; trials too, which take room as others do. `has`: what one node
    of each kind has, none of it 0."""

    has: dict[str, dict[str, float]]
    since: float

    def period(self) -> tuple[float, float]:
        """See Inquiry."""
        return self.since, math.inf

    def answer(self, tables: Tables) -> dict[str, Load]:
        """See Inquiry."""
        names, amounts = (
            [list(has) for has in self.has.values()],
            [list(has.values()) for has in self.has.values()],
        )
        sums, largest, levels = (
            tables.rows(_HELD + select, list(self.has), names, amounts, self.since)
            for select in (_SUMS, _LARGEST, _LEVELS)
        )
        found = {}
        for kind, attempts, slot_s, cpu_s in sums:
            if kind in self.has:
                usual, peak = _usual_and_peak([row[1:] for row in levels if row[0] == kind])
                most = {name: amount for of, name, amount in largest if of == kind}
                found[kind] = Load(attempts, slot_s, cpu_s, usual, peak, most)
        return found


def _usual_and_peak(levels: list[tuple[float, ...]]) -> tuple[float, float]:
    """Of (nodes, work), ascending."""
    if not levels:
        return 0.0, 0.0
    done = list(accumulate(work for _, work in levels))
    place = next(place for place, work in enumerate(done) if work >= WORK_COVERED * done[-1])
    return levels[place][0], levels[-1][0]
