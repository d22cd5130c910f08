"""A second worker for the slow attempts of a step that reads, where chance decides which ones are slow."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from node.coordinator.settings import Settings
from node.features.optimizing.outline import Placed
from node.features.optimizing.patches import set_field
from node.features.optimizing.rules._gains import figure, gain, less, percent
from node.features.optimizing.rules.rule import Look
from node.features.optimizing.suggestion import Found
from workflow.policy import required_labels

_ATTEMPTS_MIN: Final = 100
_SLOW_MIN: Final = 5
_TIMES_MIN: Final = 5
_APART_S_MIN: Final = 0.25
"""So far the p99 is from the median, in both ways."""
_GAIN_MIN: Final = 0.1
_HAND_OUT_S: Final = 0.005
_SURELY: Final = 0.6
"""A second worker is not always free, and their share is bounded."""


def find(look: Look) -> Iterator[Found]:
    """Level 1 has no hedging."""
    steps = [each for each in look.outline.steps.values() if look.outline.level > 1 and _may_hedge(each)]
    has_tail = f"count(*) >= {_ATTEMPTS_MIN} AND max(ran_s) > {_APART_S_MIN}"
    for step in look.busiest(steps, has_tail):
        if (found := _hedged(look, step)) is not None:
            yield found


def _may_hedge(step: Placed) -> bool:
    policy = step.policy
    is_limited = policy.concurrency or policy.rate or policy.resources
    # the tables answer a tenant's queries two at a time
    return step.effect == "read" and step.type != "analytics" and not (policy.hedge or is_limited)


def _hedged(look: Look, step: Placed) -> Found | None:
    """What a second worker would have taken is what the next call took that began once the attempt was late: when all
    are slow at once, that is slow too."""
    paired = f"""\
WITH attempts AS (
  SELECT execution_id, epoch(ready_at) + queued_s AS began, ran_s, bytes_in + bytes_out AS bytes, cpu_us, critical
  FROM steps WHERE {look.attempts_of(step.id)} AND status = 'completed' AND NOT coalesce(in_summed_loop, false)
), usual AS (
  SELECT count(*) AS attempts, quantile_disc(ran_s, 0.5) AS median_s, quantile_disc(ran_s, 0.95) AS p95_s,
    quantile_disc(ran_s, 0.99) AS p99_s, quantile_disc(bytes, 0.9) AS p90_bytes
  FROM attempts
), late AS (
  SELECT late.*, greatest(ran_s - p95_s - {_HAND_OUT_S} - coalesce(next_s, median_s), 0) AS saved,
    ran_s > greatest({_TIMES_MIN} * median_s, median_s + {_APART_S_MIN}) AS is_slow,
    bytes > 2 * p90_bytes OR cpu_us > ran_s * 500000 AS has_more_work
  FROM (FROM attempts, usual WHERE ran_s > p95_s) AS late
  ASOF LEFT JOIN (SELECT began AS next_began, max(ran_s) AS next_s FROM attempts GROUP BY 1)
    ON began + p95_s < next_began
)"""  # noqa: S608
    asked = look.ask(f"""\
{paired}
SELECT attempts, round(median_s, 3) AS median_s, round(p95_s, 3) AS p95_s, round(p99_s, 3) AS p99_s,
  count(*) AS second_calls, count(*) FILTER (is_slow) AS slow,
  count(*) FILTER (is_slow AND has_more_work) AS slow_with_more_work,
  count(*) FILTER (is_slow AND saved > ran_s / 2) AS slow_while_the_next_was_fast,
  count(*) FILTER (is_slow AND critical) AS slow_and_waited_for
FROM late GROUP BY late.attempts, late.median_s, late.p95_s, late.p99_s""")  # noqa: S608
    if not asked.rows:
        return None
    [seen] = asked.rows
    slow, median_s, p99_s = seen["slow"], seen["median_s"], seen["p99_s"]
    more = seen["second_calls"] / seen["attempts"]
    if seen["attempts"] < _ATTEMPTS_MIN or slow < _SLOW_MIN or more > Settings().hedge_share:
        return None
    if p99_s < max(_TIMES_MIN * median_s, median_s + _APART_S_MIN) or seen["slow_with_more_work"] > slow / 4:
        return None
    if min(seen["slow_while_the_next_was_fast"], seen["slow_and_waited_for"]) < slow / 2:
        return None
    if not _has_two_workers(look, step):
        return None
    saving = f"{paired} SELECT execution_id, saved FROM late WHERE is_slow AND NOT has_more_work"  # noqa: S608
    if not (saved := gain(look, step.id, saving)).is_at_least(_GAIN_MIN):
        return None
    text = f"{seen['attempts']:,} attempts, median {figure(median_s)} s, p99 {figure(p99_s)} s"
    return look.found(
        step.id,
        f"{step.id}: hedge slow attempts",
        [set_field(step.id, "policy.hedge", True)],
        saved.promise("mean_s", step.id, less(saved.each * _SURELY, saved.each, "s"), surely=_SURELY),
        asked.evidence(text, slow),
        assumes=("a second call with the same input is as fast as any other", "a second worker has room"),
        costs=(f"up to {percent(Settings().hedge_share)} more calls",),
        spends_more=True,
    )


def _has_two_workers(look: Look, step: Placed) -> bool:
    """That may run it. Where the members are not told, those that have run it."""
    if nodes := look.given.nodes:
        queue, labels = step.policy.queue or "default", required_labels(step.policy.labels)
        fitting = [
            node
            for node in nodes
            if node.takes_work and node.slots and labels.items() <= node.labels.items()
            if node.queues is None or queue in node.queues
        ]
        return len(fitting) > 1
    sql = f"SELECT count(DISTINCT node) FROM steps WHERE {look.attempts_of(step.id)}"  # noqa: S608
    return bool(look.tables.rows(sql)[0][0] != 1)
