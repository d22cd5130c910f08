"""Pure statistics that decide whether a prediction was met, by comparing both versions over the same period.

The test is repeated throughout a release, so it uses 99% confidence rather than the 90% of a prediction.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from node.features.optimizer.rows import BROKEN, KEPT, WORSE, ExperimentMeasurement
from node.features.optimizer.suggestion import PredictedImprovement

QUANTILES: Final = {"p50_s": 0.5, "p95_s": 0.95, "p99_s": 0.99}
REQUIRED_GAIN_SHARE: Final = 0.5
"""The share of the smallest predicted gain that counts as success.

It is below 1 because the release runs in a different period than the evidence came from.
"""
NEGLIGIBLE_SHARE: Final = 0.05
"""A difference of up to this fraction of the old value is ignored."""
NEGLIGIBLE_S: Final = 0.005
SLOWDOWN_SHARE: Final = 0.5
SLOWDOWN_S: Final = 0.05
"""Any experiment fails if the median is significantly slower by both this time and `SLOWDOWN_SHARE`."""
SAMPLE_SIZE_MIN: Final = 10
"""The executions that each version needs before any conclusion is drawn."""
_AFFECTED: Final = 5
"""The sample must be large enough that a rare gain is expected to affect this many of its executions."""
_Z: Final = 2.576
_COLD_CACHE_KINDS: Final = frozenset({"cache"})
"""The suggestion kinds whose gain is smaller while the version gets only a share of the starts."""

_METRIC_LABELS: Final = {
    "p50_s": "the median",
    "p95_s": "p95",
    "p99_s": "p99",
    "mean_s": "the mean time",
    "attempts": "attempts",
    "calls": "calls",
    "cpu_s": "CPU seconds",
    "memory_gib_s": "GiB seconds",
    "failed": "failures",
}


class PredictionVerdict(NamedTuple):
    """The evaluation of one prediction. `outcome` is empty while undecided. `may_grow` allows a larger share."""

    outcome: str
    may_grow: bool
    text: str


def compare_samples(measure: str, old: Sequence[float], new: Sequence[float]) -> ExperimentMeasurement:
    """Compare two samples that have one value for each execution.

    Their confidence intervals are combined by the method of Zou and Donner (2008).
    """
    (a, a_low, a_high), (b, b_low, b_high) = (_interval(measure, sorted(each)) for each in (old, new))
    low, high = b - a - math.hypot(b - b_low, a_high - a), b - a + math.hypot(b_high - b, a - a_low)
    return ExperimentMeasurement(a, b, low, high, len(old), len(new))


def _interval(measure: str, values: list[float]) -> tuple[float, float, float]:
    if not (n := len(values)):
        return 0.0, 0.0, 0.0
    if (q := QUANTILES.get(measure)) is not None:
        spread = _Z * math.sqrt(n * q * (1 - q))
        ranks = math.ceil(n * q), math.floor(n * q - spread), math.ceil(n * q + spread) + 1
        at, low, high = (values[min(max(rank, 1), n) - 1] for rank in ranks)
        return at, low, high
    mean = math.fsum(values) / n
    spread = _Z * math.sqrt(math.fsum((each - mean) ** 2 for each in values) / max(n - 1, 1) / n)
    return mean, mean - spread, mean + spread


def required_executions(prediction: PredictedImprovement, minimum: int) -> int:
    """Return how many executions each version needs for the predicted effect to show."""
    tail = 1 - QUANTILES.get(prediction.measure, 0.0)
    share = prediction.share if 0 < prediction.share < 1 else 1.0
    return max(minimum, math.ceil(_AFFECTED / max(share, 1e-9) - 1e-6), math.ceil(3 / tail - 1e-6))


def evaluate_prediction(
    kind: str, prediction: PredictedImprovement, measured: ExperimentMeasurement, *, least: int, share: float
) -> PredictionVerdict:
    """Evaluate a prediction against a measurement.

    `minimum` is the release's `min` setting. `share` is the new version's fraction of the starts.
    """
    m, text = measured, measured_text(prediction.measure, prediction.step, measured)
    count, required = min(m.old_executions, m.new_executions), required_executions(prediction, least)
    negligible = max(
        NEGLIGIBLE_SHARE * m.old, NEGLIGIBLE_S if prediction.measure in (*QUANTILES, "mean_s") else 0.0
    )
    gain = prediction.before - prediction.high
    if gain > 0 and prediction.before > 0:
        gain = (
            min(gain, gain / prediction.before * m.old)
            * REQUIRED_GAIN_SHARE
            * (share if kind in _COLD_CACHE_KINDS else 1)
        )
    predicts_gain = prediction.high < prediction.before
    allowed = negligible if predicts_gain else max(negligible, -gain)
    if count >= min(SAMPLE_SIZE_MIN, least) and m.low > allowed:
        return PredictionVerdict(WORSE, False, f"it is worse: {text}")
    may_grow = count >= min(SAMPLE_SIZE_MIN, least) and m.new - m.old <= allowed
    if count < required:
        return PredictionVerdict(
            "", may_grow, f"{required:,} executions of each version; one version has only {count:,}"
        )
    if (m.high < 0 and m.old - m.new >= gain) if predicts_gain else m.high <= allowed:
        return PredictionVerdict(KEPT, True, text)
    if predicts_gain and m.low >= -gain:
        return PredictionVerdict(BROKEN, may_grow, f"it does not deliver the predicted improvement: {text}")
    return PredictionVerdict("", may_grow, f"a conclusive result: {text}")


def slowdown_reason(median: ExperimentMeasurement, minimum: int) -> str:
    """Return an explanation if the median duration got much worse, and otherwise an empty string."""
    is_known = min(median.old_executions, median.new_executions) >= max(SAMPLE_SIZE_MIN, minimum)
    if is_known and median.low > max(SLOWDOWN_SHARE * median.old, SLOWDOWN_S):
        return f"it is slower: {measured_text('p50_s', '', median)}"
    return ""


def measured_text(measure: str, step: str, m: ExperimentMeasurement) -> str:
    """Format a measurement, such as `p95 of quote 8.1 s -> 4.2 s, in 600 and 200 executions`."""
    unit, times = (" %", 100) if measure == "failed" else ("", 1)
    if measure in (*QUANTILES, "mean_s"):
        unit = " s"
    old, new = (f"{each * times:{'.3g' if each * times < 1000 else ',.0f'}}{unit}" for each in (m.old, m.new))
    what = _METRIC_LABELS.get(measure, measure) + (f" of {step}" if step else "")
    return f"{what} {old} -> {new}, in {m.old_executions:,} and {m.new_executions:,} executions"
