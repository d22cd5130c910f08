"""Estimates the difference between two samples, with a 95% confidence interval.

Executions are assumed to be independent. `comparisons` is the number of differences that are examined together. Their
intervals are widened so that they hold jointly with 95% confidence (Bonferroni correction).
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from statistics import NormalDist, fmean
from typing import Annotated, Final, Literal, NamedTuple

from msgspec import Struct

from node.coordinator.prediction.proportions import wilson
from node.schema.json_fields import Doc, schema_name

CONFIDENCE: Final = 0.95
executions_min: Final = 30
"""The fewest executions on each side. Durations have long tails, so intervals from smaller samples are unreliable."""

DifferenceVerdict = Literal["higher", "lower", "no_difference", "too_few"]


_VERDICTS: Final = {
    "higher": "higher",
    "lower": "lower",
    "no_difference": "no significant difference",
    "too_few": f"too few executions to compare: each side needs {executions_min}",
}


@schema_name("AnalyticsDifference")
class EstimatedDifference(Struct, frozen=True):
    """The difference b - a, with a confidence interval from `low` to `high`. Unknown values are None."""

    a: float | None
    b: float | None
    difference: Annotated[
        float | None, Doc("The estimate of b minus a. The confidence interval is from `low` to `high`.")
    ]
    low: float | None
    high: float | None
    verdict: DifferenceVerdict

    json_properties = ("text",)

    @property
    def text(self) -> str:
        """The verdict in words."""
        return _VERDICTS[self.verdict]


class SampleEstimate(NamedTuple):
    """An estimate from `n` independent observations. `variance` is that of the estimate, not of single values."""

    value: float
    variance: float
    n: int


class ConfidenceInterval(NamedTuple):
    """An estimate with its lower and upper confidence limits."""

    low: float
    value: float
    high: float


def normal_quantile(comparisons: int = 1) -> float:
    """Return the critical value of the normal distribution, which is 1.96 for one comparison."""
    return NormalDist().inv_cdf(1 - (1 - CONFIDENCE) / 2 / comparisons)


def student_quantile(degrees: int, comparisons: int = 1) -> float:
    """Return the critical value of Student's t-distribution.

    The approximation (Abramowitz and Stegun, 26.7.5) is accurate to a thousandth from 10 degrees of freedom upward.
    """
    z = normal_quantile(comparisons)
    first = (z**3 + z) / 4
    second = (5 * z**5 + 16 * z**3 + 3 * z) / 96
    third = (3 * z**7 + 19 * z**5 + 17 * z**3 - 15 * z) / 384
    return z + first / degrees + second / degrees**2 + third / degrees**3


def inconclusive_difference(a: float | None, b: float | None) -> EstimatedDifference:
    """Return a difference without an interval, for samples that are too small."""
    return EstimatedDifference(a, b, None if a is None or b is None else b - a, None, None, "too_few")


def classify_difference(
    a: float | None, b: float | None, interval: ConfidenceInterval
) -> EstimatedDifference:
    """Return a difference with its verdict. Values below the tables' microsecond resolution are rounding errors."""
    low, difference, high = interval
    verdict: DifferenceVerdict = "higher" if low > 1e-7 else "lower" if high < -1e-7 else "no_difference"
    return EstimatedDifference(a, b, difference, low, high, verdict)


def variance_of_difference(a: SampleEstimate, b: SampleEstimate) -> float:
    """Return the larger of Welch's variance and the pooled variance.

    A small sample usually contains none of the rare long durations, so it looks faster and steadier than it is. With
    Welch's variance alone, equal sides would be reported as different in up to 40% of cases.
    """
    pooled = (a.variance * a.n**2 + b.variance * b.n**2) / (a.n * b.n)
    return max(a.variance + b.variance, pooled)


def difference_of_means(
    a: SampleEstimate, b: SampleEstimate, *, comparisons: int = 1, degrees: int | None = None
) -> EstimatedDifference:
    """Return the difference of two means. Pass the `degrees` of freedom if the variances come from groups."""
    half = student_quantile(degrees or min(a.n, b.n) - 1, comparisons) * math.sqrt(
        variance_of_difference(a, b)
    )
    difference = b.value - a.value
    return classify_difference(
        a.value, b.value, ConfidenceInterval(difference - half, difference, difference + half)
    )


def difference_of_intervals(a: ConfidenceInterval, b: ConfidenceInterval) -> EstimatedDifference:
    """Return the difference of two estimates whose intervals may be asymmetric (Newcombe's square-and-add)."""
    difference = b.value - a.value
    low = difference - math.hypot(b.value - b.low, a.high - a.value)
    high = difference + math.hypot(b.high - b.value, a.value - a.low)
    return classify_difference(a.value, b.value, ConfidenceInterval(low, difference, high))


def proportion_interval(count: int, n: int) -> ConfidenceInterval:
    """Return the Wilson interval of a proportion, with continuity correction because failures are rare."""
    low, high = wilson(count, n, corrected=True)
    return ConfidenceInterval(low, count / n, high)


def median_interval_quantiles(n: int) -> list[float]:
    """Return the three quantiles that give a distribution-free `ConfidenceInterval` for the median of n values."""
    half = min(normal_quantile() / 2 / math.sqrt(n) + 0.5 / n, 0.5)
    return [0.5 - half, 0.5, 0.5 + half]


def jackknife_variance(values: Sequence[float]) -> float:
    """Return an estimate's variance, given its value with each of several equal groups of rows left out."""
    mean = fmean(values)
    return sum((value - mean) ** 2 for value in values) * (len(values) - 1) / len(values)
