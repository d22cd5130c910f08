"""Weighted quantiles."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence

Weighted = tuple[float, float]
"""A value and its weight, which must be positive."""


def decay_weights(count: int, half_life: float) -> list[float]:
    """Return `count` weights, newest first, that halve every `half_life` positions."""
    return [0.5 ** (place / half_life) for place in range(count)]


def effective_sample_size(weights: Sequence[float]) -> float:
    """Return Kish's effective sample size: the number of equally weighted values with the same information."""
    return sum(weights) ** 2 / sum(weight * weight for weight in weights) if weights else 0.0


def quantiles(values: Iterable[Weighted], shares: Iterable[float]) -> list[float]:
    """Return, for each share, the bound that the next value stays below with that probability. Needs at least one
    value.

    The k-th of n equally weighted values is placed at k / (n + 1), because the next value is equally likely to fall
    into any of the n + 1 gaps. With the usual (k - 1) / (n - 1), the 80% interval of 20 values would cover only 72%.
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
    """Interpolate linearly, and clamp outside the points. `xs` must ascend, and the first of equal values is used."""
    at = bisect_left(xs, x)
    if at == 0 or at == len(xs):
        return ys[0] if at == 0 else ys[-1]
    return ys[at - 1] + (ys[at] - ys[at - 1]) * (x - xs[at - 1]) / (xs[at] - xs[at - 1])
