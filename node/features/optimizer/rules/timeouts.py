"""The `timeouts` rule: shortens a timeout if attempts hang much longer than any successful one took."""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from typing import Any, Final

from node.coordinator.prediction.proportions import Z_90, wilson
from node.features.optimizer.effective_timeout import EffectiveTimeout, effective_timeout
from node.features.optimizer.outline import OutlineStep
from node.features.optimizer.patches import set_field
from node.features.optimizer.rules._gains import (
    duration_literal,
    estimate_gain,
    format_number,
    format_percent,
    format_reduction,
    round_up,
)
from node.features.optimizer.rules.rule import RuleContext, sql_list, sql_literal, work_signature
from node.features.optimizer.suggestion import RuleFinding, SetField

_COMPLETED_MIN: Final = 50
_COMPLETED_FOR_AUTO: Final = 100
_HUNG_MIN: Final = 3
_SHORTEST_S: Final = 1.0
"""The shortest suggested timeout. One lost packet costs about this long."""
_MARGINS: Final = ((1000, 1.9), (200, 3.0), (0, 4.0))
"""Pairs of (minimum completed attempts, timeout as a multiple of the longest attempt)."""
_OUTLIER_RATIO: Final = 10
"""The multiple of the p95 that marks an outlier, such as a runner's first call, which loads dependencies."""
_GAIN_MIN: Final = 0.05


def find(context: RuleContext) -> Iterator[RuleFinding]:
    """Yield findings for steps that end a task, because a task's timeout is attributed to its last step."""
    steps = [each for each in context.outline.steps.values() if each.segment.effect != "wait"]
    failing = f"count(*) FILTER (status <> 'completed' AND ran_s + queued_s > {_SHORTEST_S}) >= {_HUNG_MIN}"
    for step in context.busiest((each for each in steps if each.task_steps[-1] == each.id), failing):
        timeout = effective_timeout(step, context.outline.language_version)
        if timeout is not None and (found := _suggest_timeout(context, step, timeout)) is not None:
            yield found


def _suggest_timeout(
    context: RuleContext, step: OutlineStep, timeout: EffectiveTimeout
) -> RuleFinding | None:
    def with_as_much_time(each: OutlineStep) -> Hashable:
        """Return a key that excludes versions with a shorter timeout, which cut off the longest attempts."""
        other = effective_timeout(each, context.outline.language_version)
        return work_signature(each), each.id != step.id or (
            other is not None and other.seconds >= timeout.seconds
        )

    where = context.attempts_filter(context.versions_of(step.id, by=with_as_much_time))
    limits = _candidate_timeouts_s(context, step, where)
    new_s = next((each for each in limits if each <= timeout.seconds / 2), None)
    if new_s is None:
        return None
    ran = _run_time_sql(timeout)
    # An attempt that was cut off just after the new limit might have been about to complete.
    is_hung = f"status <> 'completed' AND {ran} > {2 * new_s * 0.95:g}"
    result = context.query(f"""\
WITH attempts AS (
  SELECT *, {is_hung} AS hung
  FROM steps WHERE {where}
  AND step = {sql_literal(step.id)}
)
SELECT count(*) AS attempts,
  count(*) FILTER (status = 'completed') AS completed,
  round(max(ran_s) FILTER (status = 'completed'), 3) AS longest_completed_s,
  count(*) FILTER (hung) AS hung,
  count(*) FILTER (hung AND follows_hung) AS hung_in_a_row,
  count(*) FILTER (status <> 'completed' AND {ran} > {new_s:g}
    AND error_code IS DISTINCT FROM {sql_literal(timeout.code)}) AS late_with_another_end
FROM (SELECT *, lag(hung) OVER (ORDER BY ready_at, execution_id, seq) AS follows_hung FROM attempts)""")  # noqa: S608
    [stats] = result.rows
    saving = (
        f"SELECT execution_id, {ran} - {new_s:g} AS saved FROM steps "  # noqa: S608
        f"WHERE {context.step_filter(step.id)} AND status <> 'completed' AND {ran} > {new_s:g}"
    )
    if stats["hung"] < _HUNG_MIN or not (saved := estimate_gain(context, step.id, saving)).is_at_least(
        _GAIN_MIN
    ):
        return None
    [(low, high)] = context.tables.rows(
        "SELECT quantile_disc(saved, 0.05), quantile_disc(saved, 0.95) "  # noqa: S608
        f"FROM (SELECT sum(saved) AS saved FROM ({saving}) GROUP BY execution_id)"
    )
    differs = _could_differ(step, stats, new_s)
    is_few = stats["completed"] < _COMPLETED_FOR_AUTO
    is_close = new_s < limits[0]
    old = "none" if timeout.where == "node" else duration_literal(timeout.seconds)
    text = (
        f"{stats['attempts']:,} attempts, none completed after {format_number(stats['longest_completed_s'])} s; "
        f"{stats['hung']:,} hung"
    )
    longer = format_percent(wilson(0, stats["completed"], Z_90)[1])
    return context.make_finding(
        step.id,
        f"{step.id}: timeout {old} -> {duration_literal(new_s)}",
        _edits(context, step, timeout, new_s),
        saved.to_prediction("mean_s", step.id, format_reduction(low, high, "s")),
        result.evidence(text, stats["hung"]),
        steps=tuple(dict.fromkeys([step.id, *(edit.step for edit in _edits(context, step, timeout, new_s))])),
        doubt=next(iter(differs), "")
        or "few attempts have been observed" * is_few
        or "a few attempts took far longer than the others, and the timeout is close to them" * is_close,
        assumes=(
            f"an attempt that has not completed after {duration_literal(new_s)} never will (fewer than "
            f"{longer} exceed the longest one observed)",
            "inputs and the service do not change",
        ),
        could_differ=differs,
    )


def _candidate_timeouts_s(context: RuleContext, step: OutlineStep, where: str) -> list[float]:
    """Return the possible timeouts, safest first, or none if too few attempts completed.

    Attempts in summarized loops are not counted, because only the retried ones have rows.
    """
    found = context.tables.rows(
        "SELECT step, count(*) FILTER (NOT coalesce(in_summed_loop, false)), max(ran_s), "  # noqa: S608
        "quantile_disc(ran_s, 0.99), quantile_disc(ran_s, 0.95) "
        f"FROM steps WHERE {where} AND step IN ({sql_list(step.task_steps)}) AND status = 'completed' GROUP BY step"
    )
    count = next((row[1] for row in found if row[0] == step.id), 0)
    if count < _COMPLETED_MIN:
        return []
    longest, p99, p95 = (sum(row[at] for row in found) for at in (2, 3, 4))
    margin = next(times for least, times in _MARGINS if count >= least)
    # If the longest is an outlier, longer ones may follow.
    tail_ratio = min(longest / max(p99, 1e-3), _MARGINS[-1][1])
    margins = [max(margin, tail_ratio), *[_MARGINS[0][1]] * (longest >= _OUTLIER_RATIO * p95)]
    return [round_up(max(longest * each, _SHORTEST_S)) for each in margins]


def _run_time_sql(timeout: EffectiveTimeout) -> str:
    """Return SQL for an attempt's run time. It is estimated for killed or stopped attempts, which report none."""
    whole = "ran_s + queued_s" if timeout.where == "node" else f"least(ran_s + queued_s, {timeout.seconds:g})"
    is_silent = "ran_s = 0 AND (error_code = 'timeout' OR status = 'stopped' AND node IS NOT NULL)"
    return f"if({is_silent}, {whole}, ran_s)"


def _edits(
    context: RuleContext, step: OutlineStep, timeout: EffectiveTimeout, new_s: float
) -> list[SetField]:
    """Return edits that change the effective timeout, so that the error code stays the same."""
    outline = context.outline
    if timeout.where == "http" and outline.language_version > 1:
        return [set_field(step.id, "data.timeout", duration_literal(new_s))]
    if (guard := outline.guard_of(step, "timeout")) is not None:
        return [set_field(guard.id, "data.timeout", duration_literal(new_s))]
    # Adding a policy splits the task, and any user function in it may be the one that hangs.
    is_split = outline.language_version > 1 or step.effect == "pure"
    others = [id for id in step.task_steps[:-1] if is_split and outline.steps[id].python]
    return [set_field(id, "policy.timeout_s", new_s) for id in (*others, step.id)]


def _could_differ(step: OutlineStep, stats: dict[str, Any], new_s: float) -> tuple[str, ...]:
    found = []
    if stats["late_with_another_end"]:
        found.append(
            f"{stats['late_with_another_end']:,} attempts were stopped or failed with another error after "
            f"more than {duration_literal(new_s)}, and would time out"
        )
    in_a_row = wilson(stats["hung_in_a_row"], stats["hung"], Z_90)[0]
    is_retried = step.policy.retry is not None and step.policy.retry.max_attempts > 1
    if is_retried and stats["hung_in_a_row"] > 1 and in_a_row > 2 * stats["hung"] / stats["attempts"]:
        found.append("attempts hang in bursts, and the retries would run out before a burst ends")
    return tuple(found)
