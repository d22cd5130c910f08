"""A timeout from the longest attempt that still completed, where attempts hang for much longer."""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from typing import Any, Final

from node.features.optimizing.bounds import Bound, bound_of
from node.features.optimizing.outline import Placed
from node.features.optimizing.patches import set_field
from node.features.optimizing.rules._gains import figure, gain, less, percent, round_up, written
from node.features.optimizing.rules.rule import Look, listed, quoted, work_of
from node.features.optimizing.suggestion import Found, SetField
from node.predicting.shares import Z_90, wilson

_COMPLETED_MIN: Final = 50
_COMPLETED_FOR_AUTO: Final = 100
_HUNG_MIN: Final = 3
_SHORTEST_S: Final = 1.0
"""One lost packet costs about as much."""
_MARGINS: Final = ((1000, 1.9), (200, 3.0), (0, 4.0))
"""From so many completed attempts on, the timeout is so many times the longest."""
_APART: Final = 10
"""So many times the p95: as the first call of a runner, which loads what the step needs."""
_GAIN_MIN: Final = 0.05


def find(look: Look) -> Iterator[Found]:
    """A timeout ends a whole task, and is held against the last step of it."""
    steps = [each for each in look.outline.steps.values() if each.segment.effect != "wait"]
    failing = f"count(*) FILTER (status <> 'completed' AND ran_s + queued_s > {_SHORTEST_S}) >= {_HUNG_MIN}"
    for step in look.busiest((each for each in steps if each.together[-1] == each.id), failing):
        bound = bound_of(step, look.outline.level)
        if bound is not None and (found := _shorter(look, step, bound)) is not None:
            yield found


def _shorter(look: Look, step: Placed, bound: Bound) -> Found | None:
    def with_as_much_time(each: Placed) -> Hashable:
        """Where it had less, the longest were cut off."""
        other = bound_of(each, look.outline.level)
        return work_of(each), each.id != step.id or (other is not None and other.seconds >= bound.seconds)

    where = look.attempts(look.versions_of(step.id, by=with_as_much_time))
    limits = _limits_s(look, step, where)
    new_s = next((each for each in limits if each <= bound.seconds / 2), None)
    if new_s is None:
        return None
    ran = _ran(bound)
    # one that was cut off just behind the limit might have been about to complete
    is_hung = f"status <> 'completed' AND {ran} > {2 * new_s * 0.95:g}"
    asked = look.ask(f"""\
WITH attempts AS (
  SELECT *, {is_hung} AS hung
  FROM steps WHERE {where}
  AND step = {quoted(step.id)}
)
SELECT count(*) AS attempts,
  count(*) FILTER (status = 'completed') AS completed,
  round(max(ran_s) FILTER (status = 'completed'), 3) AS longest_completed_s,
  count(*) FILTER (hung) AS hung,
  count(*) FILTER (hung AND follows_hung) AS hung_in_a_row,
  count(*) FILTER (status <> 'completed' AND {ran} > {new_s:g}
    AND error_code IS DISTINCT FROM {quoted(bound.code)}) AS late_with_another_end
FROM (SELECT *, lag(hung) OVER (ORDER BY ready_at, execution_id, seq) AS follows_hung FROM attempts)""")  # noqa: S608
    [seen] = asked.rows
    saving = (
        f"SELECT execution_id, {ran} - {new_s:g} AS saved FROM steps "  # noqa: S608
        f"WHERE {look.attempts_of(step.id)} AND status <> 'completed' AND {ran} > {new_s:g}"
    )
    if seen["hung"] < _HUNG_MIN or not (saved := gain(look, step.id, saving)).is_at_least(_GAIN_MIN):
        return None
    [(low, high)] = look.tables.rows(
        "SELECT quantile_disc(saved, 0.05), quantile_disc(saved, 0.95) "  # noqa: S608
        f"FROM (SELECT sum(saved) AS saved FROM ({saving}) GROUP BY execution_id)"
    )
    differs = _could_differ(step, seen, new_s)
    is_few = seen["completed"] < _COMPLETED_FOR_AUTO
    is_close = new_s < limits[0]
    old = "none" if bound.where == "node" else written(bound.seconds)
    text = (
        f"{seen['attempts']:,} attempts, none completed after {figure(seen['longest_completed_s'])} s; "
        f"{seen['hung']:,} hung"
    )
    longer = percent(wilson(0, seen["completed"], Z_90)[1])
    return look.found(
        step.id,
        f"{step.id}: timeout {old} -> {written(new_s)}",
        _edits(look, step, bound, new_s),
        saved.promise("mean_s", step.id, less(low, high, "s")),
        asked.evidence(text, seen["hung"]),
        steps=tuple(dict.fromkeys([step.id, *(edit.step for edit in _edits(look, step, bound, new_s))])),
        doubt=next(iter(differs), "")
        or "few attempts have been seen" * is_few
        or "a few attempts took far longer than the others, and the timeout is close to them" * is_close,
        assumes=(
            f"what has not completed after {written(new_s)} never will (under {longer} outlast the longest seen)",
            "inputs and the service stay as they were",
        ),
        could_differ=differs,
    )


def _limits_s(look: Look, step: Placed, where: str) -> list[float]:
    """The safest first; none if too few have completed. Of summed loops only those that were tried again have rows."""
    found = look.tables.rows(
        "SELECT step, count(*) FILTER (NOT coalesce(in_summed_loop, false)), max(ran_s), "  # noqa: S608
        "quantile_disc(ran_s, 0.99), quantile_disc(ran_s, 0.95) "
        f"FROM steps WHERE {where} AND step IN ({listed(step.together)}) AND status = 'completed' GROUP BY step"
    )
    count = next((row[1] for row in found if row[0] == step.id), 0)
    if count < _COMPLETED_MIN:
        return []
    longest, p99, p95 = (sum(row[at] for row in found) for at in (2, 3, 4))
    margin = next(times for least, times in _MARGINS if count >= least)
    of_tail = min(
        longest / max(p99, 1e-3), _MARGINS[-1][1]
    )  # where the longest stands alone, more may follow
    margins = [max(margin, of_tail), *[_MARGINS[0][1]] * (longest >= _APART * p95)]
    return [round_up(max(longest * each, _SHORTEST_S)) for each in margins]


def _ran(bound: Bound) -> str:
    """What was ended with its runner, or stopped, has reported no time of its own."""
    whole = "ran_s + queued_s" if bound.where == "node" else f"least(ran_s + queued_s, {bound.seconds:g})"
    is_silent = "ran_s = 0 AND (error_code = 'timeout' OR status = 'stopped' AND node IS NOT NULL)"
    return f"if({is_silent}, {whole}, ran_s)"


def _edits(look: Look, step: Placed, bound: Bound, new_s: float) -> list[SetField]:
    """The timeout that is in force is changed, so that the error stays the same."""
    outline = look.outline
    if bound.where == "http" and outline.level > 1:
        return [set_field(step.id, "data.timeout", written(new_s))]
    if (guard := outline.guard_of(step, "timeout")) is not None:
        return [set_field(guard.id, "data.timeout", written(new_s))]
    # a policy parts the task, and any function of the user's in it may be the one that hangs
    is_parted = outline.level > 1 or step.effect == "pure"
    others = [id for id in step.together[:-1] if is_parted and outline.steps[id].python]
    return [set_field(id, "policy.timeout_s", new_s) for id in (*others, step.id)]


def _could_differ(step: Placed, seen: dict[str, Any], new_s: float) -> tuple[str, ...]:
    found = []
    if seen["late_with_another_end"]:
        found.append(
            f"{seen['late_with_another_end']:,} attempts were stopped or failed otherwise after more than "
            f"{written(new_s)}, and would time out"
        )
    in_a_row = wilson(seen["hung_in_a_row"], seen["hung"], Z_90)[0]
    is_retried = step.policy.retry is not None and step.policy.retry.max_attempts > 1
    if is_retried and seen["hung_in_a_row"] > 1 and in_a_row > 2 * seen["hung"] / seen["attempts"]:
        found.append("attempts hang in spells, and the retries would be used up sooner than one is over")
    return tuple(found)
