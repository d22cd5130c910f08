"""Extrapolates a running loop's remaining time from its pace so far, with the variation seen in past loops."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

_HALVES_MIN: Final = 9
_FACTOR_MAX: Final = math.log(10_000)


class PastLoop(NamedTuple):
    """A finished loop.

    `half_s` is the time until half of its items had ended, or 0 if unknown. `scaled_s` is its duration scaled to the
    item count of the running loop.
    """

    items: float
    took_s: float
    half_s: float
    scaled_s: float


def items_needed_for_pace(at_once: int) -> int:
    """Return how many items must have ended before a loop's pace is meaningful."""
    return max(8, 2 * at_once)


def remaining_by_pace(
    earlier: Sequence[PastLoop], *, for_s: float, items: int, done: int, at_once: int
) -> list[float | None]:
    """Return the remaining time if the loop deviates as each past loop did, with None for those without data."""
    drift, swings = _deviations_from_halves(earlier) or (0.0, _deviations_from_totals(earlier))
    left = max(items - done, 1)
    steady_s = for_s * max(left, (left + at_once) / 2) / done  # The last items do not fill all slots.
    chance = math.sqrt(1 / done + 1 / left)
    return [
        None if swing is None else steady_s * math.exp(min(drift + swing * chance, _FACTOR_MAX))
        for swing in swings
    ]


def _deviations_from_halves(earlier: Sequence[PastLoop]) -> tuple[float, Sequence[float | None]] | None:
    """Return the median log ratio of second-half to first-half duration, and each loop's deviation from it.

    Deviations are normalized to one item, since that of n items grows with the square root of n. Returns None if too
    few loops have a half time.
    """
    ratios = [
        math.log((each.took_s - each.half_s) / each.half_s) if 0 < each.half_s < each.took_s else None
        for each in earlier
    ]
    known = [ratio for ratio in ratios if ratio is not None]
    if len(known) < _HALVES_MIN:
        return None
    drift = sorted(known)[len(known) // 2]
    return drift, [
        None if ratio is None else (ratio - drift) * math.sqrt(each.items) / 2
        for ratio, each in zip(ratios, earlier, strict=True)
    ]


def _deviations_from_totals(earlier: Sequence[PastLoop]) -> Sequence[float | None]:
    """Return each loop's per-item deviation from the total durations, for when half times are missing.

    All variation between loops is attributed to their items, up to a standard deviation of one item's duration. This
    errs on the side of a wide interval.
    """
    usual_s = sorted(each.scaled_s for each in earlier)[len(earlier) // 2]
    swings = [
        math.log(each.scaled_s / usual_s) * math.sqrt(each.items) if each.scaled_s and usual_s else 0.0
        for each in earlier
    ]
    deviation = math.sqrt(sum(swing * swing for swing in swings) / len(swings))
    return [swing / max(deviation, 1.0) for swing in swings]
