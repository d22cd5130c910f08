"""Estimates from history what a change would save a step, and formats numbers for users."""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from node.coordinator.prediction.proportions import Z_90
from node.features.optimizer.rules.rule import RuleContext, sql_literal
from node.features.optimizer.suggestion import OptimizerMetric, PredictedImprovement

STEP_TIME_SQL: Final = "ran_s + queued_s + limited_s + waited_s + retried_s"
"""The total time of a `steps` row, as predictions in seconds define it."""

_SPANS: Final = 12
_DRIFT: Final = 0.03
"""The minimum relative variation between two periods, however many executions they have."""
_ROUND_NUMBERS: Final = (1, 1.5, 2, 2.5, 3, 4, 5, 6, 8, 10)


class EstimatedGain(NamedTuple):
    """The savings of a change, as means over all executions.

    `error` is the standard error of `saved` if executions are independent. `spread` is the standard error of a later
    period's value after the change, without that assumption. `affected` counts the executions that gain.
    """

    before: float
    saved: float
    error: float
    spread: float
    affected: int
    executions: int

    @property
    def per_affected(self) -> float:
        """The mean saving of an affected execution."""
        return self.saved * self.executions / self.affected if self.affected else 0.0

    def is_at_least(self, share: float) -> bool:
        """Return whether at least this share of the metric is saved, and the saving is statistically significant."""
        return self.saved >= share * self.before and self.saved > Z_90 * self.error

    def to_prediction(
        self, measure: OptimizerMetric, step: str, text: str, *, certain_share: float = 1.0
    ) -> PredictedImprovement:
        """Return the gain as a prediction.

        `certain_share` is the fraction of the saving that is realized in the worst case. The share of affected
        executions is appended to `text`.
        """
        after, share = self.before - self.saved, self.affected / self.executions
        margin = Z_90 * math.hypot(self.spread, _DRIFT * after)
        high = min(self.before - self.saved * certain_share + margin, self.before)
        return PredictedImprovement(
            measure,
            step,
            self.before,
            max(after - margin, 0.0),
            high,
            share,
            f"{text} for {format_percent(share)}",
        )


def estimate_gain(
    context: RuleContext, step: str, saving: str, measure: OptimizerMetric = "mean_s"
) -> EstimatedGain:
    """Estimate the gain from `saving`, a SELECT that returns `execution_id` and `saved`.

    The metric is the step's `mean_s` or `attempts_filter`, or the execution's `failed`.
    """
    versions = context.versions_of(step)
    of_row = STEP_TIME_SQL if measure == "mean_s" else "1"
    took = "(status = 'failed')" if measure == "failed" else "coalesce(took, 0)"
    spans = context.tables.rows(f"""
        WITH own AS (
          SELECT execution_id AS id, sum({of_row}) AS took FROM steps
          WHERE {context.attempts_filter(versions)} AND step = {sql_literal(step)} GROUP BY ALL
        ), gains AS (SELECT execution_id AS id, sum(saved) AS saved FROM ({saving}) GROUP BY ALL),
        runs AS (
          SELECT ntile({_SPANS}) OVER (ORDER BY accepted_at, id) AS span,
            {took}::DOUBLE AS took, coalesce(saved, 0)::DOUBLE AS saved
          FROM executions LEFT JOIN own USING (id) LEFT JOIN gains USING (id)
          WHERE {context.executions_filter(versions)}
        )
        SELECT count(*), count(*) FILTER (saved > 0), sum(took), sum(saved),
          sum(took * took), sum(took * saved), sum(saved * saved)
        FROM runs GROUP BY span""")  # noqa: S608
    if len(spans) < 2:
        return EstimatedGain(0.0, 0.0, 0.0, 0.0, 0, 0)
    count, affected, total, saved, of_totals, mixed, of_saved = map(sum, zip(*spans, strict=True))

    def variance(weight: float) -> float:
        """Return the variance of the mean of `weight * took - saved`: by execution or by period, whichever
        is larger.
        """
        squares = weight * weight * of_totals - 2 * weight * mixed + of_saved
        means = [(weight * row[2] - row[3]) / row[0] for row in spans]
        by_spans = _variance_of_mean(sum(means), sum(each * each for each in means), len(means))
        return max(_variance_of_mean(weight * total - saved, squares, count), by_spans)

    # The range must hold both in absolute terms, and relative to the old version over the same period.
    spread = math.sqrt(2 * max(variance(1.0), variance(saved / total if total else 0.0)))
    return EstimatedGain(
        total / count,
        saved / count,
        math.sqrt(_variance_of_mean(saved, of_saved, count)),
        spread,
        affected,
        count,
    )


def _variance_of_mean(total: float, squares: float, count: int) -> float:
    return max(squares - total * total / count, 0.0) / (count - 1) / count


def round_up(value: float) -> float:
    """Round up to a number that a person would choose, such as 1.5, 25 or 800."""
    scale = 10.0 ** math.floor(math.log10(value))
    return round(next(each for each in _ROUND_NUMBERS if each * scale >= value * (1 - 1e-9)) * scale, 6)


def format_number(value: float) -> str:
    """Format a number with two significant digits, or as an integer if it has more digits."""
    return f"{value:,.0f}" if abs(value) >= 99.5 else f"{round(float(f'{value:.2g}'), 4):g}"


def format_percent(share: float) -> str:
    """Format a fraction as a percentage, such as `0.4 %`."""
    return f"{format_number(share * 100)} %"


def format_reduction(low: float, high: float, unit: str) -> str:
    """Format a range of savings, such as `-24 to -27 s`."""
    return " to ".join(dict.fromkeys(f"-{format_number(each)}" for each in (low, high))) + f" {unit}"


def duration_literal(seconds: float) -> str:
    """Format seconds as a duration in the workflow language."""
    return f"{seconds:.0f}s" if seconds == int(seconds) else f"{seconds:g}s"
