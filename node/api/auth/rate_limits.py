"""How often one caller may ask: a token bucket each, on this node alone."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from node.errors import Overloaded

BURST_S: Final = 2.0
"""So many seconds' worth may come at once: a page that opens asks for several things."""
CALLERS_MAX: Final = 10_000
"""Those who asked last; some 200 bytes each. Who is forgotten begins with a full bucket."""


class CallerRateLimiter:
    """Owner of the buckets."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._buckets: OrderedDict[str, tuple[float, float]] = OrderedDict()  # who -> (left, at)

    def take(self, who: str, per_s_max: float, *, limit: str) -> None:
        """Count one request. Raises Overloaded, with the time until the next one is let in."""
        now = self._clock()
        full = max(per_s_max * BURST_S, 1.0)
        left, at = self._buckets.get(who, (full, now))
        left = min(left + (now - at) * per_s_max, full)
        allowed = left >= 1.0
        self._buckets[who] = (left - 1.0 if allowed else left, now)
        self._buckets.move_to_end(who)
        if len(self._buckets) > CALLERS_MAX:
            self._buckets.popitem(last=False)
        if not allowed:
            raise Overloaded(
                f"{who} asks more than {per_s_max:g} times a second (limit: {limit})",
                limit=limit,
                retry_after_s=(1.0 - left) / per_s_max,
            )
