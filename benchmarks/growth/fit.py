"""Fits a power law to measured points."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final, NamedTuple

TOLERATED: Final = 0.15
"""The run-to-run variation of measured exponents on a shared machine. Cache effects alone account for 0.1."""
_POINTS: Final = 3


class PowerLaw(NamedTuple):
    """cost = factor * size ** exponent"""

    factor: float
    exponent: float

    def __str__(self) -> str:
        return f"{self.factor:.2g} · n^{self.exponent:.2f}"


def power_law(costs: Mapping[int, float]) -> PowerLaw | None:
    """Fit by least squares on a log-log scale, or return None if there are fewer than two points.

    Only the three largest sizes are used, because fixed costs hide the growth at smaller ones.
    """
    points = [(math.log(size), math.log(cost)) for size, cost in sorted(costs.items()) if cost > 0][-_POINTS:]
    if len(points) < 2:
        return None
    mean_x = sum(x for x, _ in points) / len(points)
    mean_y = sum(y for _, y in points) / len(points)
    exponent = sum((x - mean_x) * (y - mean_y) for x, y in points) / sum((x - mean_x) ** 2 for x, _ in points)
    return PowerLaw(math.exp(mean_y - exponent * mean_x), exponent)
