"""Request counts and durations by route and status, as plain numbers that `/metrics` reads.

Routes are identified by their patterns, so the number of label values is bounded.
"""

from __future__ import annotations

from typing import Final

from node.telemetry.histograms import Histogram

# In seconds. The buckets are narrow for starts (1 to 50 ms), and wide for long polls.
BUCKETS: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)


class RequestCounters:
    """The request metrics of one API server. Only its event loop writes them."""

    def __init__(self) -> None:
        self.by_route: dict[tuple[str, int], int] = {}
        self.durations: dict[str, Histogram] = {}

    def count(self, route: str, status: int, duration_s: float) -> None:
        """Record a completed request."""
        key = (route, status)
        self.by_route[key] = self.by_route.get(key, 0) + 1
        durations = self.durations.get(route)
        if durations is None:
            durations = self.durations[route] = Histogram(BUCKETS)
        durations.observe(duration_s)
