"""How much sooner executions would have ended, had some of their steps taken less time together."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from node.features.optimizing.rules._gains import less, percent
from node.features.optimizing.rules._graph import Graph
from node.features.optimizing.rules.rule import Asked, Look, listed, quoted
from node.features.optimizing.suggestion import Promise
from node.predicting.shares import Z_90

executions_min: Final = 30
_WORTH: Final = ((0.2, 0.02), (0.05, 1.0))
"""(share, seconds) of the mean execution: a gain that reaches both of a pair is worth a look."""
_COMES_TRUE: Final = (0.7, 1.15)
"""Of what was worked out: steps that run at another moment meet another load."""
_DRIFT: Final = 0.1
"""Of what is left, which is mostly hand-outs where the gain is big."""


def is_worth(saved_s: float, of_s: float) -> bool:
    """A person's minute."""
    return any(saved_s >= max(share * of_s, least_s) for share, least_s in _WORTH)


def total(of: str, steps: Sequence[str]) -> str:
    """For the `surely` and `at_most` of `sooner`."""
    return f"coalesce(sum({of}) FILTER (step IN ({listed(steps)})), 0)"


class Sooner(NamedTuple):
    """`asked` has one row, whose seconds are means over all executions."""

    asked: Asked

    @property
    def hit(self) -> int:
        """Executions that would have ended sooner."""
        return int(self.asked.rows[0]["would_gain"])

    @property
    def is_worth(self) -> bool:
        """See `is_worth`."""
        [row] = self.asked.rows
        return self.hit >= executions_min and is_worth(row["saved_surely_s"], row["mean_s"])

    def promise(self) -> Promise:
        """Of the mean duration."""
        [row] = self.asked.rows
        before, share = row["mean_s"], self.hit / row["executions"]
        least, most = _COMES_TRUE[0] * row["saved_surely_s"], _COMES_TRUE[1] * row["saved_at_most_s"]
        chance = row["deviation_s"] * math.sqrt(2 / row["executions"])
        margin = Z_90 * math.hypot(chance, _DRIFT * (before - row["saved_surely_s"]))
        low, high = max(before - most - margin, 0.0), min(before - least + margin, before - least / 2)
        text = less((before - high) / share, (before - low) / share, "s")
        return Promise("mean_s", "", before, low, high, share, f"{text} for {percent(share)}")


def sooner(
    look: Look, graph: Graph, steps: Sequence[str], surely: str, at_most: str, shown: Mapping[str, str]
) -> Sooner:
    """`surely` and `at_most`: what is saved, as aggregates of the rows of `steps` in one execution, or one item of the
    loop that the first of them is in. It counts where the execution has waited for them, and surely only until a
    branch beside them is the longer one. `shown`: more such aggregates by name, whose means are in the evidence."""
    loops = graph.steps[steps[0]].loops
    beside, outside = graph.beside(steps), graph.beside(loops[:1]) if loops else []
    capped = "least(surely, ahead)" if beside else "surely"
    figures = "".join(f"\n    {each} AS {name}," for name, each in shown.items())
    lead = f"\n    {_lead(steps, beside)} AS ahead," if beside else ""
    outer = ""
    if outside:
        outer = f"""leads AS (
  SELECT execution_id AS id, greatest(coalesce({_lead(loops[:1], outside)}, 1e9), 0) AS ahead
  FROM steps WHERE {look.attempts()}
  AND step IN ({quoted(loops[0])}, {listed(outside)}) GROUP BY ALL
), """  # noqa: S608
    means = "".join(f",\n  round(avg({name}), 4) AS {name}" for name in shown)
    sql = f"""\
WITH {outer}passes AS (
  SELECT execution_id, loop_path[:{len(loops)}] AS item,{figures}{lead}
    {surely} AS surely,
    {at_most} AS at_most
  FROM steps WHERE {look.attempts()}
  AND step IN ({listed([*steps, *beside])})
  GROUP BY execution_id, item HAVING bool_or(critical AND step IN ({listed(steps)}))
), gains AS (
  SELECT execution_id AS id, sum(greatest({capped}, 0)) AS surely, sum(greatest(at_most, 0)) AS at_most\
{"".join(f", avg({name}) AS {name}" for name in shown)}
  FROM passes GROUP BY ALL
)
SELECT count(*) AS executions,
  count(*) FILTER (at_most > 0) AS would_gain,
  round(avg(duration_s), 4) AS mean_s,
  round(avg(least(coalesce(surely, 0), duration_s{", ahead" if outside else ""})), 4) AS saved_surely_s,
  round(avg(least(coalesce(at_most, 0), duration_s)), 4) AS saved_at_most_s,
  round(stddev_pop(duration_s - coalesce(surely, 0)), 4) AS deviation_s{means}
FROM executions LEFT JOIN gains USING (id){" LEFT JOIN leads USING (id)" if outside else ""}
WHERE {look.executions()}"""  # noqa: S608
    return Sooner(look.ask(sql))


def _lead(steps: Sequence[str], others: Sequence[str]) -> str:
    """By how much they ended after the others; `least` passes over the NULL where none of these ran."""
    ends = (f"epoch(max(ended_at) FILTER (step IN ({listed(some)})))" for some in (steps, others))
    return " - ".join(ends)
