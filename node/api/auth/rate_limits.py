"""Limits the request rate of each caller with a token bucket. The limits apply per node."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cachetools import LRUCache

from node.errors import Overloaded

BURST_S: Final = 2.0
"""The burst size, in seconds of the rate. A page sends several requests when it loads."""
CALLERS_MAX: Final = 10_000
"""The most recent callers to track, at about 200 bytes each. An evicted caller gets a full bucket."""


class CallerRateLimiter:
    """Holds the token bucket of each caller."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._buckets: LRUCache[str, tuple[float, float]] = LRUCache(
            CALLERS_MAX
        )  # caller -> (tokens left, time)

    def take(self, who: str, per_s_max: float, *, limit: str) -> None:
        """Count one request, or raise `Overloaded` with the time until the next one is allowed."""
        now = self._clock()
        full = max(per_s_max * BURST_S, 1.0)
        left, at = self._buckets.get(who, (full, now))
        left = min(left + (now - at) * per_s_max, full)
        allowed = left >= 1.0
        self._buckets[who] = (left - 1.0 if allowed else left, now)
        if not allowed:
            raise Overloaded(
                f"rate limit exceeded for {who}: more than {per_s_max:g} per second (limit: {limit})",
                limit=limit,
                retry_after_s=(1.0 - left) / per_s_max,
            )
