"""Measures call latency by concurrency, for the `concurrency` rule."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate
from typing import Final, NamedTuple

from node.coordinator.prediction.proportions import Z_90, wilson
from node.coordinator.prediction.quantiles import interpolate
from node.features.optimizer.rules.rule import RuleContext, RuleQueryResult, sql_list

calls_read_max: Final = 100_000
"""The most calls that are read. If there are more, the newest are used."""

_CALLS_MIN: Final = 5
"""The fewest calls that a load bucket needs."""
_FLAT_TOLERANCE: Final = 1.25
_NOISE_S: Final = 0.005


class LoadBucket(NamedTuple):
    """A group of calls that ran at a similar concurrency.

    `concurrency` is their mean load, which includes the call itself. `sustained_max` is the highest load that one call
    had on average over its duration. `per_second` is the service's throughput at this load.
    """

    calls: int
    concurrency: float
    sustained_max: int
    median_s: float
    failed: int
    per_second: float


def query_loads(context: RuleContext, steps: Sequence[str], versions: Sequence[int]) -> RuleQueryResult:
    """Query the load buckets of the steps, counting the calls of all executions together.

    A call's load is its mean concurrency, or the concurrency at its start if that is higher. The last call of a burst
    waits longest, although it is nearly alone by its end.
    """
    return context.query(f"""\
WITH calls AS (
  SELECT step, status, ran_s, epoch_us(ended_at) - ceil(ran_s * 1e6)::BIGINT AS began, epoch_us(ended_at) AS ended
  FROM steps WHERE {context.attempts_filter(versions)}
  AND step IN ({sql_list(steps)}) AND ran_s > 0 AND status <> 'stopped' AND NOT coalesce(in_summed_loop, false)
  ORDER BY ended_at DESC, execution_id, seq LIMIT {calls_read_max}
), moments AS (
  SELECT step, moment, sum(sum(change)) OVER along AS running, lead(moment) OVER along - moment AS span
  FROM (SELECT step, began AS moment, 1 AS change FROM calls UNION ALL SELECT step, ended, -1 FROM calls)
  GROUP BY step, moment WINDOW along AS (PARTITION BY step ORDER BY moment)
), areas AS (
  SELECT step, moment, running, coalesce(sum(running * span) OVER earlier, 0) AS area,
    coalesce(sum(span // nullif(running, 0)) OVER earlier, 0) AS own_us
  FROM moments WINDOW earlier AS (PARTITION BY step ORDER BY moment ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)
), loads AS (
  SELECT calls.*, round((b.area - a.area) / (ended - began))::BIGINT AS held,
    greatest(held, a.running)::BIGINT AS at_once, b.own_us - a.own_us AS own_us
  FROM calls
  JOIN areas a ON a.step = calls.step AND a.moment = began JOIN areas b ON b.step = calls.step AND b.moment = ended
)
SELECT step, count(*) AS calls, round(avg(at_once), 1) AS mean_at_once, max(held) AS most_at_once,
  round(median(ran_s) FILTER (status = 'completed'), 4) AS median_s, count(*) FILTER (status <> 'completed') AS failed,
  round(1e6 * (count(*) - failed) / greatest(sum(own_us), 1), 6) AS done_per_s
FROM loads GROUP BY step, ceil(log2(at_once)) ORDER BY step, mean_at_once""")  # noqa: S608


def curves_of(result: RuleQueryResult) -> dict[str, list[LoadBucket]]:
    """Return each step's buckets, lowest load first. A bucket with no completed call has infinite latency."""
    found: dict[str, list[LoadBucket]] = {}
    for step, calls, concurrency, sustained_max, median_s, failed, per_second in result.values:
        if calls >= _CALLS_MIN:
            took_s = float("inf") if median_s is None else median_s
            found.setdefault(step, []).append(
                LoadBucket(calls, concurrency, sustained_max, took_s, failed, per_second)
            )
    return found


def flat_part(curve: Sequence[LoadBucket]) -> Sequence[LoadBucket]:
    """Return the lowest buckets in which calls neither slow down nor fail more often.

    The result is empty if their loads are too close together to show that.
    """
    count, calls, failed = 1, curve[0].calls, curve[0].failed
    for load in curve[1:]:
        fails_more = wilson(load.failed, load.calls, Z_90)[0] > failed / calls + 0.01
        if (
            fails_more
            or not load.median_s <= min(each.median_s for each in curve[:count]) * _FLAT_TOLERANCE + _NOISE_S
        ):
            break
        count, calls, failed = count + 1, calls + load.calls, failed + load.failed
    return curve[:count] if curve[count - 1].concurrency >= 1.8 * curve[0].concurrency else ()


def p75_concurrency(curve: Sequence[LoadBucket]) -> float:
    """Return the concurrency that 75% of the calls did not exceed."""
    counts = list(accumulate(each.calls for each in curve))
    return curve[bisect_left(counts, 0.75 * counts[-1])].concurrency


def latency_at(curve: Sequence[LoadBucket], concurrency: float) -> float:
    """Return the latency at a concurrency, interpolated between the observed loads."""
    return interpolate([each.concurrency for each in curve], [each.median_s for each in curve], concurrency)
