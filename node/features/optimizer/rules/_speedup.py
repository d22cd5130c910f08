"""How much sooner executions would have ended, had some of their steps taken less time together."""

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
"""(share, seconds) of the mean execution: a gain that reaches both of a pair is worth a look."""
_REALIZED_RANGE: Final = (0.7, 1.15)
"""Of what was worked out: steps that run at another moment meet another load."""
_DRIFT: Final = 0.1
"""Of what is left, which is mostly hand-outs where the gain is big."""


def is_worthwhile(saved_s: float, duration_s: float) -> bool:
    """A person's minute."""
    return any(saved_s >= max(share * duration_s, least_s) for share, least_s in _WORTHWHILE_GAINS)


def sum_sql(expression: str, steps: Sequence[str]) -> str:
    """For the `surely` and `at_most` of `sooner`."""
    return f"coalesce(sum({expression}) FILTER (step IN ({sql_list(steps)})), 0)"


class SpeedupEstimate(NamedTuple):
    """`asked` has one row, whose seconds are means over all executions."""

    result: RuleQueryResult

    @property
    def affected(self) -> int:
        """Executions that would have ended sooner."""
        return int(self.result.rows[0]["would_gain"])

    @property
    def is_worthwhile(self) -> bool:
        """See `is_worth`."""
        [row] = self.result.rows
        return self.affected >= executions_min and is_worthwhile(row["saved_surely_s"], row["mean_s"])

    def to_prediction(self) -> PredictedImprovement:
        """Of the mean duration."""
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
    """`surely` and `at_most`: what is saved, as aggregates of the rows of `steps` in one execution, or one item of the
    loop that the first of them is in. It counts where the execution has waited for them, and surely only until a
    branch beside them is the longer one. `shown`: more such aggregates by name, whose means are in the evidence."""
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
    """By how much they ended after the others; `least` passes over the NULL where none of these ran."""
    ends = (f"epoch(max(ended_at) FILTER (step IN ({sql_list(some)})))" for some in (steps, others))
    return " - ".join(ends)
