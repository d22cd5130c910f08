"""How many of some spans of time were under way at once."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable


class Levels:
    """Of spans (begin, end). Means are used, and no moments: a recorded end is late by the way of its report."""

    __slots__ = ("_levels", "_sums", "_times")

    def __init__(self, spans: Iterable[tuple[float, float]]) -> None:
        changes = [change for begin, end in spans if end > begin for change in ((begin, 1), (end, -1))]
        changes.sort()
        self._times = [at for at, _ in changes]
        self._levels: list[int] = []
        self._sums: list[float] = []
        level, total, last = 0, 0.0, 0.0
        for at, more in changes:
            total += level * (at - last)
            level, last = level + more, at
            self._levels.append(level)
            self._sums.append(total)

    @property
    def peak(self) -> int:
        """The most."""
        return max(self._levels, default=0)

    def at(self, moment: float) -> int:
        """With those that begin then."""
        at = bisect_right(self._times, moment) - 1
        return self._levels[at] if at >= 0 else 0

    def mean(self, since: float, until: float) -> float:
        """0 for no time."""
        return (self._sum(until) - self._sum(since)) / (until - since) if until > since else 0.0

    def _sum(self, until: float) -> float:
        at = bisect_right(self._times, until) - 1
        return self._sums[at] + self._levels[at] * (until - self._times[at]) if at >= 0 else 0.0
