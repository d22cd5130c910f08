"""The difference between two sides, with an interval that has the true one in 95 of 100 comparisons.

Executions are taken to be independent of each other. `among`: so many differences are looked at together; their
intervals are widened, so that all of them hold at once in 95 of 100 (Bonferroni).
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from statistics import NormalDist, fmean
from typing import Final, Literal, NamedTuple

from msgspec import Struct

from node.coordinator.prediction.proportions import wilson

CONFIDENCE: Final = 0.95
executions_min: Final = 30
"""On each side. Of fewer, with the long tails that durations have, no interval holds."""

DifferenceVerdict = Literal["higher", "lower", "no_difference", "too_few"]


class EstimatedDifference(Struct, frozen=True):
    """`difference` = b - a, between `low` and `high`. None: it cannot be told."""

    a: float | None
    b: float | None
    difference: float | None
    low: float | None
    high: float | None
    verdict: DifferenceVerdict


class SampleEstimate(NamedTuple):
    """`variance`: of the estimate, not of single values. `n`: how many independent things it is made of."""

    value: float
    variance: float
    n: int


class ConfidenceInterval(NamedTuple):
    """An estimate with an interval of its own."""

    low: float
    value: float
    high: float


def normal_quantile(comparisons: int = 1) -> float:
    """1.96 for one."""
    return NormalDist().inv_cdf(1 - (1 - CONFIDENCE) / 2 / comparisons)


def student_quantile(degrees: int, comparisons: int = 1) -> float:
    """Abramowitz and Stegun, 26.7.5: within a thousandth from 10 degrees of freedom on."""
    z = normal_quantile(comparisons)
    first = (z**3 + z) / 4
    second = (5 * z**5 + 16 * z**3 + 3 * z) / 96
    third = (3 * z**7 + 19 * z**5 + 17 * z**3 - 15 * z) / 384
    return z + first / degrees + second / degrees**2 + third / degrees**3


def inconclusive_difference(a: float | None, b: float | None) -> EstimatedDifference:
    """Of too few."""
    return EstimatedDifference(a, b, None if a is None or b is None else b - a, None, None, "too_few")


def classify_difference(
    a: float | None, b: float | None, interval: ConfidenceInterval
) -> EstimatedDifference:
    """What is less than the tables' microsecond is an error of rounding."""
    low, difference, high = interval
    verdict: DifferenceVerdict = "higher" if low > 1e-7 else "lower" if high < -1e-7 else "no_difference"
    return EstimatedDifference(a, b, difference, low, high, verdict)


def variance_of_difference(a: SampleEstimate, b: SampleEstimate) -> float:
    """The greater of Welch's and the pooled one. A small side of durations has mostly met none of the rare long ones,
    and looks both faster and steadier than it is: Welch's alone calls equal sides different in up to 4 of 10 cases."""
    pooled = (a.variance * a.n**2 + b.variance * b.n**2) / (a.n * b.n)
    return max(a.variance + b.variance, pooled)


def difference_of_means(
    a: SampleEstimate, b: SampleEstimate, *, comparisons: int = 1, degrees: int | None = None
) -> EstimatedDifference:
    """`degrees` of freedom: where the variances are of groups."""
    half = student_quantile(degrees or min(a.n, b.n) - 1, comparisons) * math.sqrt(
        variance_of_difference(a, b)
    )
    difference = b.value - a.value
    return classify_difference(
        a.value, b.value, ConfidenceInterval(difference - half, difference, difference + half)
    )


def difference_of_intervals(a: ConfidenceInterval, b: ConfidenceInterval) -> EstimatedDifference:
    """Of two that need not be symmetric (Newcombe's square-and-add)."""
    difference = b.value - a.value
    low = difference - math.hypot(b.value - b.low, a.high - a.value)
    high = difference + math.hypot(b.high - b.value, a.value - a.low)
    return classify_difference(a.value, b.value, ConfidenceInterval(low, difference, high))


def proportion_interval(count: int, n: int) -> ConfidenceInterval:
    """Wilson's interval, with the correction for continuity: failures are few."""
    low, high = wilson(count, n, corrected=True)
    return ConfidenceInterval(low, count / n, high)


def median_interval_quantiles(n: int) -> list[float]:
    """The quantiles of n values that are a `Between` of their median, whatever their distribution is."""
    half = min(normal_quantile() / 2 / math.sqrt(n) + 0.5 / n, 0.5)
    return [0.5 - half, 0.5, 0.5 + half]


def jackknife_variance(values: Sequence[float]) -> float:
    """Of an estimate, given what it is without each of some equal groups of its rows."""
    mean = fmean(values)
    return sum((value - mean) ** 2 for value in values) * (len(values) - 1) / len(values)
