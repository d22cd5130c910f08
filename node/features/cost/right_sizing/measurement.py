"""Measures the CPU and memory that attempts used.

Values are counted in narrow bins, so a query's memory does not grow with the number of attempts.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate, groupby
from typing import Final, NamedTuple

from msgspec import Struct

from node.api.shared.analytics_query import AnalyticsTables

PERCENTILE: Final = 0.99


class StepAttemptSelector(Struct, array_like=True, frozen=True):
    """Selects a step's attempts in all versions: in dedicated runners if `is_own`, and otherwise in shared ones."""

    workflow: str
    step: str
    type: str
    is_own: bool


class UsageDistribution(Struct, array_like=True, frozen=True):
    """The distribution of CPU cores or memory bytes. An attempt that hit its limit ranks above all that did not."""

    attempts: int = 0
    # With `is_more`, this is a limit that the true value exceeds, and 0 means a shared runner's limit.
    percentile: float = 0.0
    is_more: bool = False
    highest: float = 0.0  # The highest measured value.
    at_limit: int = 0  # The attempts that hit their limit, so their real need is unknown.
    highest_limit: float = 0.0  # The highest limit that was hit.
    reached: float = 0.0  # The percentile if those attempts had needed exactly their limit.


class MeasuredStepUsage(Struct, array_like=True, frozen=True):
    """A step's measured usage.

    `out_of_memory` counts the attempts that ran out of memory. Those that were retried successfully with more are not
    counted in `at_limit`.
    """

    cpu: UsageDistribution = UsageDistribution()
    memory: UsageDistribution = UsageDistribution()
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
# An attempt that ran out of memory is assumed to need what the same task used when it was given more.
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
# A dedicated runner's CPU time and its reservation both include its startup. Startup uses all the CPU it can get, so an
# attempt shorter than half a second never justifies more. The kernel enforces CPU limits in 100 ms periods. A node that
# only monitors usage pins the step to whole cores.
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
    """A histogram bin of amounts within 1% of each other."""

    position: int
    is_at_limit: bool
    highest: float
    attempts: int
    out_of_memory: int


def measure_step_usage(
    tables: AnalyticsTables, selectors: Sequence[StepAttemptSelector], since: float
) -> list[MeasuredStepUsage]:
    """Return the usage for each selector, from executions that ended from `since` onward, excluding test runs."""
    columns = [[getattr(each, name) for each in selectors] for name in StepAttemptSelector.__struct_fields__]

    def bins_of(amounts: str) -> dict[int, list[_Bin]]:
        bins = map(_Bin._make, tables.rows(_ATTEMPTS + amounts + _BINS, *columns, since))
        return {index: list(group) for index, group in groupby(bins, key=lambda each: each.position)}

    cpu, memory = bins_of(_CPU), bins_of(_MEMORY)
    return [
        MeasuredStepUsage(
            _distribution(cpu.get(index, [])),
            _distribution(memory.get(index, [])),
            sum(each.out_of_memory for each in memory.get(index, [])),
        )
        for index in range(len(selectors))
    ]


def _distribution(bins: list[_Bin]) -> UsageDistribution:
    """Summarize histogram bins. They must be in ascending order, with the bins at a limit last."""
    if not bins:
        return UsageDistribution()
    found, at_limit = _at_percentile(bins), [each for each in bins if each.is_at_limit]
    return UsageDistribution(
        sum(each.attempts for each in bins),
        found.highest,
        found.is_at_limit,
        max((each.highest for each in bins if not each.is_at_limit), default=0.0),
        sum(each.attempts for each in at_limit),
        at_limit[-1].highest if at_limit else 0.0,
        _at_percentile(sorted(bins, key=lambda each: each.highest)).highest,
    )


def _at_percentile(bins: list[_Bin]) -> _Bin:
    ranks = list(accumulate(each.attempts for each in bins))
    return next(each for each, rank in zip(bins, ranks, strict=True) if rank >= PERCENTILE * ranks[-1] - 1e-6)
