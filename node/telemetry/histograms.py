"""Histograms of durations. `observe` is one bisection and two additions, cheap enough for every task."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

# Upper bounds in seconds, from a disk sync to a long wait. There are few, because each label value has all of them.
FAST_BUCKETS: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0)
TASK_BUCKETS: Final = (0.002, 0.005, 0.015, 0.05, 0.2, 1.0, 5.0, 30.0, 300.0)


class Histogram:
    """Counts values by upper bound. The last count is for the values above all bounds."""

    __slots__ = ("bounds", "counts", "total")

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds: Final = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.total = 0.0

    def observe(self, value: float) -> None:
        """Record one value."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value

    def buckets(self) -> list[tuple[str, float]]:
        """Return the cumulative buckets in Prometheus format."""
        running = 0
        found: list[tuple[str, float]] = []
        for bound, count in zip(self.bounds, self.counts, strict=False):
            running += count
            found.append((str(float(bound)), running))
        return [*found, ("+Inf", running + self.counts[-1])]
