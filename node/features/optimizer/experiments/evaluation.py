"""Whether a promise is kept, by a measure of both versions over the same hours. Pure.

It is asked again and again while a release runs, so "surely" is 99 of 100, and not the 90 of a promise.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from node.features.optimizer.rows import BROKEN, KEPT, WORSE, ExperimentMeasurement
from node.features.optimizer.suggestion import PredictedImprovement

QUANTILES: Final = {"p50_s": 0.5, "p95_s": 0.95, "p99_s": 0.99}
REQUIRED_GAIN_SHARE: Final = 0.5
"""A promise is kept by so much of the least gain that it names: a release meets other hours than its evidence."""
NEGLIGIBLE_SHARE: Final = 0.05
"""A difference of so much of the old measure is none."""
NEGLIGIBLE_S: Final = 0.005
SLOWDOWN_SHARE: Final = 0.5
SLOWDOWN_S: Final = 0.05
"""Whatever was promised, the median execution must not surely take both so much and so many seconds longer."""
SAMPLE_SIZE_MIN: Final = 10
"""Executions of each version, below which nothing is sure."""
_AFFECTED: Final = 5  # executions that a rare gain is expected to show in
_Z: Final = 2.576
_COLD_CACHE_KINDS: Final = frozenset({"cache"})
"""Kinds whose gain is smaller while the version gets only a share of the starts."""

_METRIC_LABELS: Final = {
    "p50_s": "the median",
    "p95_s": "p95",
    "p99_s": "p99",
    "mean_s": "the mean time",
    "attempts": "attempts",
    "calls": "calls",
    "cpu_s": "processor seconds",
    "memory_gib_s": "GiB seconds",
    "failed": "failures",
}


class PredictionVerdict(NamedTuple):
    """`outcome` "": it is not settled. `may_grow`: nothing speaks against a larger share."""

    outcome: str
    may_grow: bool
    text: str


def compare_samples(measure: str, old: Sequence[float], new: Sequence[float]) -> ExperimentMeasurement:
    """Of one value for each execution. The intervals of both sides are joined as Zou and Donner (2008) do."""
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
    """Executions of each version before it can be settled: enough to have met what it is about."""
    tail = 1 - QUANTILES.get(prediction.measure, 0.0)
    share = prediction.share if 0 < prediction.share < 1 else 1.0
    return max(minimum, math.ceil(_AFFECTED / max(share, 1e-9) - 1e-6), math.ceil(3 / tail - 1e-6))


def evaluate_prediction(
    kind: str, prediction: PredictedImprovement, measured: ExperimentMeasurement, *, least: int, share: float
) -> PredictionVerdict:
    """`least`: the `min` of the release. `share`: of the starts, from 0 to 1, that the new version has."""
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
            "", may_grow, f"{required:,} executions of each version, and one has {count:,}"
        )
    if (m.high < 0 and m.old - m.new >= gain) if predicts_gain else m.high <= allowed:
        return PredictionVerdict(KEPT, True, text)
    if predicts_gain and m.low >= -gain:
        return PredictionVerdict(BROKEN, may_grow, f"it does not bring what was promised: {text}")
    return PredictionVerdict("", may_grow, f"a clear difference, or none: {text}")


def slowdown_reason(median: ExperimentMeasurement, minimum: int) -> str:
    """Why it is worse in what nobody has promised; "": it is not."""
    is_known = min(median.old_executions, median.new_executions) >= max(SAMPLE_SIZE_MIN, minimum)
    if is_known and median.low > max(SLOWDOWN_SHARE * median.old, SLOWDOWN_S):
        return f"it is slower: {measured_text('p50_s', '', median)}"
    return ""


def measured_text(measure: str, step: str, m: ExperimentMeasurement) -> str:
    """As `p95 of quote 8.1 s -> 4.2 s, in 600 and 200 executions`."""
    unit, times = (" %", 100) if measure == "failed" else ("", 1)
    if measure in (*QUANTILES, "mean_s"):
        unit = " s"
    old, new = (f"{each * times:{'.3g' if each * times < 1000 else ',.0f'}}{unit}" for each in (m.old, m.new))
    what = _METRIC_LABELS.get(measure, measure) + (f" of {step}" if step else "")
    return f"{what} {old} -> {new}, in {m.old_executions:,} and {m.new_executions:,} executions"
