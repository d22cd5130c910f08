"""Whether a promise is kept, by a measure of both versions over the same hours. Pure.

It is asked again and again while a release runs, so "surely" is 99 of 100, and not the 90 of a promise.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from node.features.optimizing.rows import BROKEN, KEPT, WORSE, Measured
from node.features.optimizing.suggestion import Promise

QUANTILES: Final = {"p50_s": 0.5, "p95_s": 0.95, "p99_s": 0.99}
PART_KEPT: Final = 0.5
"""A promise is kept by so much of the least gain that it names: a release meets other hours than its evidence."""
SAME: Final = 0.05
"""A difference of so much of the old measure is none."""
SAME_S: Final = 0.005
SLOWER: Final = 0.5
SLOWER_S: Final = 0.05
"""Whatever was promised, the median execution must not surely take both so much and so many seconds longer."""
FEW: Final = 10
"""Executions of each version, below which nothing is sure."""
_AFFECTED: Final = 5  # executions that a rare gain is expected to show in
_Z: Final = 2.576
_OF_EMPTY_CACHE: Final = frozenset({"cache"})
"""Kinds whose gain is smaller while the version gets only a share of the starts."""

_WORDS: Final = {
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


class Verdict(NamedTuple):
    """`outcome` "": it is not settled. `may_grow`: nothing speaks against a larger share."""

    outcome: str
    may_grow: bool
    text: str


def compared(measure: str, old: Sequence[float], new: Sequence[float]) -> Measured:
    """Of one value for each execution. The intervals of both sides are joined as Zou and Donner (2008) do."""
    (a, a_low, a_high), (b, b_low, b_high) = (_interval(measure, sorted(each)) for each in (old, new))
    low, high = b - a - math.hypot(b - b_low, a_high - a), b - a + math.hypot(b_high - b, a - a_low)
    return Measured(a, b, low, high, len(old), len(new))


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


def needed(promise: Promise, least: int) -> int:
    """Executions of each version before it can be settled: enough to have met what it is about."""
    tail = 1 - QUANTILES.get(promise.measure, 0.0)
    share = promise.share if 0 < promise.share < 1 else 1.0
    return max(least, math.ceil(_AFFECTED / max(share, 1e-9) - 1e-6), math.ceil(3 / tail - 1e-6))


def verdict(kind: str, promise: Promise, measured: Measured, *, least: int, share: float) -> Verdict:
    """`least`: the `min` of the release. `share`: of the starts, from 0 to 1, that the new version has."""
    m, text = measured, measured_text(promise.measure, promise.step, measured)
    count, wanted = min(m.old_executions, m.new_executions), needed(promise, least)
    same = max(SAME * m.old, SAME_S if promise.measure in (*QUANTILES, "mean_s") else 0.0)
    gain = promise.before - promise.high
    if gain > 0 and promise.before > 0:
        gain = (
            min(gain, gain / promise.before * m.old) * PART_KEPT * (share if kind in _OF_EMPTY_CACHE else 1)
        )
    is_sure = promise.high < promise.before
    allowed = same if is_sure else max(same, -gain)
    if count >= min(FEW, least) and m.low > allowed:
        return Verdict(WORSE, False, f"it is worse: {text}")
    may_grow = count >= min(FEW, least) and m.new - m.old <= allowed
    if count < wanted:
        return Verdict("", may_grow, f"{wanted:,} executions of each version, and one has {count:,}")
    if (m.high < 0 and m.old - m.new >= gain) if is_sure else m.high <= allowed:
        return Verdict(KEPT, True, text)
    if is_sure and m.low >= -gain:
        return Verdict(BROKEN, may_grow, f"it does not bring what was promised: {text}")
    return Verdict("", may_grow, f"a clear difference, or none: {text}")


def slowed(median: Measured, least: int) -> str:
    """Why it is worse in what nobody has promised; "": it is not."""
    is_known = min(median.old_executions, median.new_executions) >= max(FEW, least)
    if is_known and median.low > max(SLOWER * median.old, SLOWER_S):
        return f"it is slower: {measured_text('p50_s', '', median)}"
    return ""


def measured_text(measure: str, step: str, m: Measured) -> str:
    """As `p95 of quote 8.1 s -> 4.2 s, in 600 and 200 executions`."""
    unit, times = (" %", 100) if measure == "failed" else ("", 1)
    if measure in (*QUANTILES, "mean_s"):
        unit = " s"
    old, new = (f"{each * times:{'.3g' if each * times < 1000 else ',.0f'}}{unit}" for each in (m.old, m.new))
    what = _WORDS.get(measure, measure) + (f" of {step}" if step else "")
    return f"{what} {old} -> {new}, in {m.old_executions:,} and {m.new_executions:,} executions"
