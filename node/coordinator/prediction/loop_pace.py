"""A loop that is well under way goes on as fast as it has so far, give or take what earlier ones did."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

_HALVES_MIN: Final = 9
_FACTOR_MAX: Final = math.log(10_000)


class PastLoop(NamedTuple):
    """A loop that has ended. `half_s`: until half of its items had, or 0. `scaled_s`: what it would have taken with as
    many items as the one under way."""

    items: float
    took_s: float
    half_s: float
    scaled_s: float


def items_needed_for_pace(at_once: int) -> int:
    """Items that must have ended before they tell a pace."""
    return max(8, 2 * at_once)


def remaining_by_pace(
    earlier: Sequence[PastLoop], *, for_s: float, items: int, done: int, at_once: int
) -> list[float | None]:
    """For each earlier one, how long the rest takes if it strays as that one did; None where it does not tell."""
    drift, swings = _deviations_from_halves(earlier) or (0.0, _deviations_from_totals(earlier))
    left = max(items - done, 1)
    steady_s = for_s * max(left, (left + at_once) / 2) / done  # the last ones do not fill its slots
    chance = math.sqrt(1 / done + 1 / left)
    return [
        None if swing is None else steady_s * math.exp(min(drift + swing * chance, _FACTOR_MAX))
        for swing in swings
    ]


def _deviations_from_halves(earlier: Sequence[PastLoop]) -> tuple[float, Sequence[float | None]] | None:
    """In logarithms: how much longer second halves usually take than first ones, and how far each strayed from that,
    as one item's share of it. n items stray as much as the root of n."""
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
    """Without halves, all that loops differ from each other is put down to their items, up to a deviation of an item's
    whole time. That is too wide rather than too narrow."""
    usual_s = sorted(each.scaled_s for each in earlier)[len(earlier) // 2]
    swings = [
        math.log(each.scaled_s / usual_s) * math.sqrt(each.items) if each.scaled_s and usual_s else 0.0
        for each in earlier
    ]
    deviation = math.sqrt(sum(swing * swing for swing in swings) / len(swings))
    return [swing / max(deviation, 1.0) for swing in swings]
