"""Estimates how much sooner executions would have ended if a group of steps had been faster."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from node.coordinator.prediction.proportions import Z_90
from node.features.optimizer.rules._gains import format_percent, format_reduction
from node.features.optimizer.rules._graph import DependencyGraph
from node.features.optimizer.rules.rule import RuleContext, RuleQueryResult, sql_list, sql_literal
from node.features.optimizer.suggestion import PredictedImprovement

executions_min: Final = 30
_WORTHWHILE_GAINS: Final = ((0.2, 0.02), (0.05, 1.0))
"""Pairs of (share of the mean duration, seconds). A gain is worthwhile if it reaches both values of a pair."""
_REALIZED_RANGE: Final = (0.7, 1.15)
"""The range of the computed gain that is realized. Steps that run at another time meet a different load."""
_DRIFT: Final = 0.1
"""The relative variation of the remaining duration, which is mostly dispatch time if the gain is large."""


def is_worthwhile(saved_s: float, duration_s: float) -> bool:
    """Return whether a saving is large enough to be worth a user's attention."""
    return any(saved_s >= max(share * duration_s, least_s) for share, least_s in _WORTHWHILE_GAINS)


def sum_sql(expression: str, steps: Sequence[str]) -> str:
    """Return SQL that sums an expression over the steps, for use with `estimate_speedup`."""
    return f"coalesce(sum({expression}) FILTER (step IN ({sql_list(steps)})), 0)"


class SpeedupEstimate(NamedTuple):
    """An estimated speedup. `result` has one row, whose durations are means over all executions."""

    result: RuleQueryResult

    @property
    def affected(self) -> int:
        """The number of executions that would have ended sooner."""
        return int(self.result.rows[0]["would_gain"])

    @property
    def is_worthwhile(self) -> bool:
        """Whether enough executions gain enough time to justify a suggestion."""
        [row] = self.result.rows
        return self.affected >= executions_min and is_worthwhile(row["saved_surely_s"], row["mean_s"])

    def to_prediction(self) -> PredictedImprovement:
        """Return the prediction for the mean duration."""
        [row] = self.result.rows
        before, share = row["mean_s"], self.affected / row["executions"]
        least, most = _REALIZED_RANGE[0] * row["saved_surely_s"], _REALIZED_RANGE[1] * row["saved_at_most_s"]
        standard_error = row["deviation_s"] * math.sqrt(2 / row["executions"])
        margin = Z_90 * math.hypot(standard_error, _DRIFT * (before - row["saved_surely_s"]))
        low, high = max(before - most - margin, 0.0), min(before - least + margin, before - least / 2)
        text = format_reduction((before - high) / share, (before - low) / share, "s")
        return PredictedImprovement(
            "mean_s", "", before, low, high, share, f"{text} for {format_percent(share)}"
        )


def estimate_speedup(
    context: RuleContext,
    graph: DependencyGraph,
    steps: Sequence[str],
    at_least: str,
    at_most: str,
    extra_columns: Mapping[str, str],
) -> SpeedupEstimate:
    """Estimate how much sooner executions would end.

    `at_least` and `at_most` are SQL aggregates for the time saved. They run over the rows of `steps` in one execution,
    or in one item of the first step's loop. A saving counts only on the critical path, and is certain only until a
    parallel branch becomes the longer one.

    `extra_columns` names further aggregates, whose means appear in the evidence.
    """
    loops = graph.steps[steps[0]].loops
    parallel, outside = graph.parallel_steps(steps), graph.parallel_steps(loops[:1]) if loops else []
    capped = "least(surely, ahead)" if parallel else "surely"
    figures = "".join(f"\n    {each} AS {name}," for name, each in extra_columns.items())
    lead = f"\n    {_lead_sql(steps, parallel)} AS ahead," if parallel else ""
    outer = ""
    if outside:
        outer = f"""leads AS (
  SELECT execution_id AS id, greatest(coalesce({_lead_sql(loops[:1], outside)}, 1e9), 0) AS ahead
  FROM steps WHERE {context.attempts_filter()}
  AND step IN ({sql_literal(loops[0])}, {sql_list(outside)}) GROUP BY ALL
), """  # noqa: S608
    means = "".join(f",\n  round(avg({name}), 4) AS {name}" for name in extra_columns)
    sql = f"""\
WITH {outer}passes AS (
  SELECT execution_id, loop_path[:{len(loops)}] AS item,{figures}{lead}
    {at_least} AS surely,
    {at_most} AS at_most
  FROM steps WHERE {context.attempts_filter()}
  AND step IN ({sql_list([*steps, *parallel])})
  GROUP BY execution_id, item HAVING bool_or(critical AND step IN ({sql_list(steps)}))
), gains AS (
  SELECT execution_id AS id, sum(greatest({capped}, 0)) AS surely, sum(greatest(at_most, 0)) AS at_most\
{"".join(f", avg({name}) AS {name}" for name in extra_columns)}
  FROM passes GROUP BY ALL
)
SELECT count(*) AS executions,
  count(*) FILTER (at_most > 0) AS would_gain,
  round(avg(duration_s), 4) AS mean_s,
  round(avg(least(coalesce(surely, 0), duration_s{", ahead" if outside else ""})), 4) AS saved_surely_s,
  round(avg(least(coalesce(at_most, 0), duration_s)), 4) AS saved_at_most_s,
  round(stddev_pop(duration_s - coalesce(surely, 0)), 4) AS deviation_s{means}
FROM executions LEFT JOIN gains USING (id){" LEFT JOIN leads USING (id)" if outside else ""}
WHERE {context.executions_filter()}"""  # noqa: S608
    return SpeedupEstimate(context.query(sql))


def _lead_sql(steps: Sequence[str], others: Sequence[str]) -> str:
    """Return SQL for how long after `others` the steps ended.

    The value is NULL if none of `others` ran, and `least` ignores NULL.
    """
    ends = (f"epoch(max(ended_at) FILTER (step IN ({sql_list(some)})))" for some in (steps, others))
    return " - ".join(ends)
