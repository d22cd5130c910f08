"""Compares two sides step by step, and attributes the difference to slower steps or a different mix of steps.

A step contributes `pace * weight` to the mean execution. Its pace is its time per start, including retries. Its weight
covers how often it starts, and how much of its time is on the critical path. A change in the product is split evenly
between the two factors (Kitagawa decomposition), so the parts add up and neither side is the baseline. More loop items
or a more frequent branch change only the weights.

The attempts of one execution are correlated. Executions are therefore hashed into `GROUPS` groups, and variances are
estimated by leaving out one group at a time.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, Final, NamedTuple

from msgspec import Struct

from node.features.analytics.insights.confidence_intervals import (
    ConfidenceInterval,
    EstimatedDifference,
    SampleEstimate,
    classify_difference,
    difference_of_means,
    executions_min,
    inconclusive_difference,
    jackknife_variance,
    student_quantile,
    variance_of_difference,
)
from node.features.analytics.insights.scope import ratio
from node.schema.json_fields import After, Count, Internal

GROUPS: Final = 64
_GROUPS_MIN: Final = 16
"""The fewest groups on each side that must contain a step. Thirty executions fill about 24 groups."""


class StepSums(NamedTuple):
    """A step's totals over some executions. `took_s` is the time in attempts, and `spent_s` adds the retry delays."""

    attempts: int = 0
    begun: int = 0
    took_s: float = 0.0
    spent_s: float = 0.0
    critical_s: float = 0.0


class ComparisonSide:
    """One side of a comparison. `executions` has each group's size, and `steps` the totals by step and group."""

    def __init__(self, executions: Sequence[int], steps: Mapping[str, Mapping[int, StepSums]]) -> None:
        self.executions = executions
        self.steps = steps
        self._count = sum(executions)
        self._totals = {
            step: StepSums(*map(sum, zip(*sums.values(), strict=True))) for step, sums in steps.items()
        }

    def count(self, without: int | None = None) -> int:
        """Return the number of executions, leaving out the group `without` if given."""
        return self._count - (0 if without is None else self.executions[without])

    def sums(self, step: str, without: int | None = None) -> StepSums:
        """Return a step's totals, leaving out the group `without` if given."""
        total = self._totals.get(step, StepSums())
        own = None if without is None else self.steps.get(step, {}).get(without)
        return total if own is None else StepSums._make(x - y for x, y in zip(total, own, strict=True))

    def groups(self) -> list[int]:
        """Return the groups that have executions."""
        return [group for group, count in enumerate(self.executions) if count]


class StepTimeComparison(Struct, frozen=True):
    """The differences for one step. `slower_s` and `mix_s` are its contributions to the decomposition."""

    step: str
    attempts: Internal[tuple[int, int]]
    time_per_attempt_s: EstimatedDifference
    attempts_per_execution: EstimatedDifference
    slower_s: float
    mix_s: float

    json_properties = ("attempts_a", "attempts_b")

    @property
    def attempts_a(self) -> Annotated[Count, After("step")]:
        """The number of attempts on the first side."""
        return self.attempts[0]

    @property
    def attempts_b(self) -> Annotated[Count, After("attempts_a")]:
        """The number of attempts on the second side."""
        return self.attempts[1]


class DurationDecomposition(Struct, frozen=True):
    """Four components that add up to the difference in mean duration.

    `other_steps_s` comes from steps that only one side has. `outside_steps_s` is the remainder: time in which the whole
    execution waited.
    """

    slower: EstimatedDifference
    mix: EstimatedDifference
    other_steps_s: float
    outside_steps_s: float


def decompose_step(a: StepSums, a_executions: int, b: StepSums, b_executions: int) -> tuple[float, float]:
    """Return (slower, mix) for a step that both sides have, in seconds per mean execution."""
    pace_a, pace_b = ratio(a.spent_s, a.begun), ratio(b.spent_s, b.begun)
    adds_a, adds_b = ratio(a.critical_s, a_executions), ratio(b.critical_s, b_executions)
    if not (a.begun and b.begun):
        return 0.0, adds_b - adds_a
    weights = [adds / pace for adds, pace in ((adds_a, pace_a), (adds_b, pace_b)) if pace > 1e-9]
    slower = (pace_b - pace_a) * ratio(sum(weights), len(weights))
    return slower, adds_b - adds_a - slower


def compare_steps(a: ComparisonSide, b: ComparisonSide) -> list[StepTimeComparison]:
    """Compare each step, largest change first. The confidence intervals hold jointly."""
    names = sorted({*a.steps, *b.steps})
    comparisons = 2 * len(names)
    compared = [
        StepTimeComparison(
            step,
            (a.sums(step).attempts, b.sums(step).attempts),
            _time_per_attempt(a, b, step, comparisons),
            _attempts_per_execution(a, b, step, comparisons),
            *(
                decompose_step(a.sums(step), a.count(), b.sums(step), b.count())
                if step in a.steps and step in b.steps
                else (0.0, 0.0)
            ),
        )
        for step in names
    ]
    return sorted(
        compared, key=lambda each: -abs(_contribution_s(b, each.step) - _contribution_s(a, each.step))
    )


def decompose_difference(a: ComparisonSide, b: ComparisonSide, difference_s: float) -> DurationDecomposition:
    """Decompose the difference in mean duration. Both sides must have executions."""
    shared = sorted(a.steps.keys() & b.steps.keys())

    def parts(without_a: int | None = None, without_b: int | None = None) -> tuple[float, float]:
        count_a, count_b = a.count(without_a), b.count(without_b)
        each = [decompose_step(a.sums(s, without_a), count_a, b.sums(s, without_b), count_b) for s in shared]
        return sum(slower for slower, _ in each), sum(mix for _, mix in each)

    whole = parts()
    other_s = sum(
        _contribution_s(b, step) - _contribution_s(a, step)
        for step in sorted(a.steps.keys() ^ b.steps.keys())
    )
    of_a, of_b = [parts(without_a=g) for g in a.groups()], [parts(without_b=g) for g in b.groups()]

    def with_interval(at: int) -> EstimatedDifference:
        if not _have_enough_data(a, b):
            return EstimatedDifference(None, None, whole[at], None, None, "too_few")
        variance = variance_of_difference(
            SampleEstimate(0.0, jackknife_variance([each[at] for each in of_a]), a.count()),
            SampleEstimate(0.0, jackknife_variance([each[at] for each in of_b]), b.count()),
        )
        half = student_quantile(min(len(of_a), len(of_b)) - 1) * math.sqrt(variance)
        return classify_difference(
            None, None, ConfidenceInterval(whole[at] - half, whole[at], whole[at] + half)
        )

    return DurationDecomposition(
        with_interval(0), with_interval(1), other_s, difference_s - sum(whole) - other_s
    )


def _contribution_s(side: ComparisonSide, step: str) -> float:
    return ratio(side.sums(step).critical_s, side.count())


def _have_enough_data(*sides: ComparisonSide) -> bool:
    return all(side.count() >= executions_min and len(side.groups()) >= _GROUPS_MIN for side in sides)


def _estimate(
    side: ComparisonSide, value: Callable[[ComparisonSide, int | None], float], n: int
) -> SampleEstimate:
    return SampleEstimate(
        value(side, None), jackknife_variance([value(side, group) for group in side.groups()]), n
    )


def _time_per_attempt(
    a: ComparisonSide, b: ComparisonSide, step: str, comparisons: int
) -> EstimatedDifference:
    def value(side: ComparisonSide, without: int | None) -> float:
        sums = side.sums(step, without)
        return ratio(sums.took_s, sums.attempts)

    groups = min(len(side.steps.get(step, ())) for side in (a, b))
    n_a, n_b = (min(side.sums(step).attempts, side.count()) for side in (a, b))
    if groups < _GROUPS_MIN or min(n_a, n_b) < executions_min:
        return inconclusive_difference(
            *(value(side, None) if step in side.steps else None for side in (a, b))
        )
    return difference_of_means(
        _estimate(a, value, n_a), _estimate(b, value, n_b), comparisons=comparisons, degrees=groups - 1
    )


def _attempts_per_execution(
    a: ComparisonSide, b: ComparisonSide, step: str, comparisons: int
) -> EstimatedDifference:
    def value(side: ComparisonSide, without: int | None) -> float:
        return ratio(side.sums(step, without).attempts, side.count(without))

    if not _have_enough_data(a, b):
        return inconclusive_difference(*(value(side, None) if side.count() else None for side in (a, b)))
    degrees = min(len(a.groups()), len(b.groups())) - 1
    return difference_of_means(
        _estimate(a, value, a.count()),
        _estimate(b, value, b.count()),
        comparisons=comparisons,
        degrees=degrees,
    )
