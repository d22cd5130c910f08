"""Quantiles of values that do not all count the same."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence

Weighted = tuple[float, float]
"""A value, and how much it counts: more than 0."""


def decay_weights(count: int, half_life: float) -> list[float]:
    """Weights for so many, the newest first. One that is `half_life` places further back counts half."""
    return [0.5 ** (place / half_life) for place in range(count)]


def effective_sample_size(weights: Sequence[float]) -> float:
    """How many values of equal weight would tell as much (Kish)."""
    return sum(weights) ** 2 / sum(weight * weight for weight in weights) if weights else 0.0


def quantiles(values: Iterable[Weighted], shares: Iterable[float]) -> list[float]:
    """For each share, what the next value will be below so often. There must be a value.

    Of n equal weights the k-th stands at k / (n + 1), since the next one is as likely to fall into any of the n + 1
    gaps. The usual (k - 1) / (n - 1) would make the 80 % range of 20 values hold 72 of 100.
    """
    ordered = sorted(values)
    weights = [weight for _, weight in ordered]
    whole = sum(weights)
    of_next = whole / effective_sample_size(weights)
    places, below = [], of_next / 2
    for weight in weights:
        places.append((below + weight / 2) / (whole + of_next))
        below += weight
    sizes = [value for value, _ in ordered]
    return [interpolate(places, sizes, share) for share in shares]


def interpolate(xs: Sequence[float], ys: Sequence[float], x: float) -> float:
    """On the line through these points, which is level beyond them. `xs` ascend; of equal ones the first counts."""
    at = bisect_left(xs, x)
    if at == 0 or at == len(xs):
        return ys[0] if at == 0 else ys[-1]
    return ys[at - 1] + (ys[at] - ys[at - 1]) * (x - xs[at - 1]) / (xs[at] - xs[at - 1])
