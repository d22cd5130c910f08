"""How many of some spans of time were under way at once."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable


class ConcurrencyTimeline:
    """Of spans (begin, end). Means are used, and no moments: a recorded end is late by the way of its report."""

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
        """The most."""
        return max(self._levels, default=0)

    def at(self, time: float) -> int:
        """With those that begin then."""
        at = bisect_right(self._times, time) - 1
        return self._levels[at] if at >= 0 else 0

    def mean(self, since: float, until: float) -> float:
        """0 for no time."""
        return (self._integral(until) - self._integral(since)) / (until - since) if until > since else 0.0

    def _integral(self, until: float) -> float:
        at = bisect_right(self._times, until) - 1
        return self._sums[at] + self._levels[at] * (until - self._times[at]) if at >= 0 else 0.0
