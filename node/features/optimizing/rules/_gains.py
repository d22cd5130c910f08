"""What a change would have saved a step in the past, as a promise; and figures as people read them."""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from node.features.optimizing.rules.rule import Look, quoted
from node.features.optimizing.suggestion import Measure, Promise
from node.predicting.shares import Z_90

TIME: Final = "ran_s + queued_s + limited_s + waited_s + retried_s"
"""Of a row of `steps`, as promises of seconds mean it."""

_SPANS: Final = 12
_DRIFT: Final = 0.03
"""No two weeks are more alike than that, however many executions they have."""
_ROUND: Final = (1, 1.5, 2, 2.5, 3, 4, 5, 6, 8, 10)


class Gain(NamedTuple):
    """Means over all executions. `error`: the standard error of `saved`, were they independent. `spread`: that of what
    another period will show after the change, and they need not be. `hit`: executions that gain."""

    before: float
    saved: float
    error: float
    spread: float
    hit: int
    executions: int

    @property
    def each(self) -> float:
        """What one saves that is hit."""
        return self.saved * self.executions / self.hit if self.hit else 0.0

    def is_at_least(self, share: float) -> bool:
        """Whether so much of the measure is saved, and something for sure."""
        return self.saved >= share * self.before and self.saved > Z_90 * self.error

    def promise(self, measure: Measure, step: str, text: str, *, surely: float = 1.0) -> Promise:
        """`surely`: the share of the saving that comes true at the least. `text` is followed by whom it is for."""
        after, share = self.before - self.saved, self.hit / self.executions
        margin = Z_90 * math.hypot(self.spread, _DRIFT * after)
        high = min(self.before - self.saved * surely + margin, self.before)
        return Promise(
            measure, step, self.before, max(after - margin, 0.0), high, share, f"{text} for {percent(share)}"
        )


def gain(look: Look, step: str, saving: str, measure: Measure = "mean_s") -> Gain:
    """`saving`: a SELECT of `execution_id` and `saved`. The measure is `mean_s` or `attempts` of the step, or
    `failed`."""
    versions = look.versions_of(step)
    of_row = TIME if measure == "mean_s" else "1"
    took = "(status = 'failed')" if measure == "failed" else "coalesce(took, 0)"
    spans = look.tables.rows(f"""
        WITH own AS (
          SELECT execution_id AS id, sum({of_row}) AS took FROM steps
          WHERE {look.attempts(versions)} AND step = {quoted(step)} GROUP BY ALL
        ), gains AS (SELECT execution_id AS id, sum(saved) AS saved FROM ({saving}) GROUP BY ALL),
        runs AS (
          SELECT ntile({_SPANS}) OVER (ORDER BY accepted_at, id) AS span,
            {took}::DOUBLE AS took, coalesce(saved, 0)::DOUBLE AS saved
          FROM executions LEFT JOIN own USING (id) LEFT JOIN gains USING (id) WHERE {look.executions(versions)}
        )
        SELECT count(*), count(*) FILTER (saved > 0), sum(took), sum(saved),
          sum(took * took), sum(took * saved), sum(saved * saved)
        FROM runs GROUP BY span""")  # noqa: S608
    if len(spans) < 2:
        return Gain(0.0, 0.0, 0.0, 0.0, 0, 0)
    count, hit, total, saved, of_totals, mixed, of_saved = map(sum, zip(*spans, strict=True))

    def variance(weight: float) -> float:
        """Of the mean of `weight * took - saved`: by executions, or by spans of time if they say more."""
        squares = weight * weight * of_totals - 2 * weight * mixed + of_saved
        means = [(weight * row[2] - row[3]) / row[0] for row in spans]
        by_spans = _variance(sum(means), sum(each * each for each in means), len(means))
        return max(_variance(weight * total - saved, squares, count), by_spans)

    # the range is to hold as it stands, and in proportion to what the old version takes in the same hours
    spread = math.sqrt(2 * max(variance(1.0), variance(saved / total if total else 0.0)))
    return Gain(
        total / count, saved / count, math.sqrt(_variance(saved, of_saved, count)), spread, hit, count
    )


def _variance(total: float, squares: float, count: int) -> float:
    """Of a mean."""
    return max(squares - total * total / count, 0.0) / (count - 1) / count


def round_up(value: float) -> float:
    """To a number that a person would write."""
    scale = 10.0 ** math.floor(math.log10(value))
    return round(next(each for each in _ROUND if each * scale >= value * (1 - 1e-9)) * scale, 6)


def figure(value: float) -> str:
    """With two digits that count, or all before the point."""
    return f"{value:,.0f}" if abs(value) >= 99.5 else f"{round(float(f'{value:.2g}'), 4):g}"


def percent(share: float) -> str:
    """As `0.4 %`."""
    return f"{figure(share * 100)} %"


def less(low: float, high: float, unit: str) -> str:
    """As `-24 to -27 s`."""
    return " to ".join(dict.fromkeys(f"-{figure(each)}" for each in (low, high))) + f" {unit}"


def written(seconds: float) -> str:
    """As a definition has a duration."""
    return f"{seconds:.0f}s" if seconds == int(seconds) else f"{seconds:g}s"
