"""Counts how many time spans overlap at any time."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable


class ConcurrencyTimeline:
    """The concurrency of (start, end) spans over time.

    Prefer means to instant values, because a recorded end is late by the transit time of its report.
    """

    __slots__ = ("_levels", "_sums", "_times")

    def __init__(self, spans: Iterable[tuple[float, float]]) -> None:
        changes = [change for start, end in spans if end > start for change in ((start, 1), (end, -1))]
        changes.sort()
        self._times = [at for at, _ in changes]
        self._levels: list[int] = []
        self._sums: list[float] = []
        level, total, last = 0, 0.0, 0.0
        for at, delta in changes:
            total += level * (at - last)
            level, last = level + delta, at
            self._levels.append(level)
            self._sums.append(total)

    @property
    def peak(self) -> int:
        """The highest concurrency."""
        return max(self._levels, default=0)

    def at(self, time: float) -> int:
        """Return the concurrency at a time, including spans that start at that time."""
        at = bisect_right(self._times, time) - 1
        return self._levels[at] if at >= 0 else 0

    def mean(self, since: float, until: float) -> float:
        """Return the mean concurrency in a period, or 0 if the period is empty."""
        return (self._integral(until) - self._integral(since)) / (until - since) if until > since else 0.0

    def _integral(self, until: float) -> float:
        at = bisect_right(self._times, until) - 1
        return self._sums[at] + self._levels[at] * (until - self._times[at]) if at >= 0 else 0.0
