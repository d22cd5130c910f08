"""The local health score (Lifeguard, section IV-A: LHA-Probe).

A member is probably slow itself if its probes fail, if it receives no nacks from its relays, or if it has to refute
suspicions. It then probes less often, which gives late acks time to arrive.
"""

from __future__ import annotations


def failed_probe_delta(*, nacks_wanted: int, nacks_received: int) -> int:
    """Return the score change for a failed probe: the number of missing nacks, or 1 if none were expected."""
    if nacks_wanted == 0:
        return 1
    return max(0, nacks_wanted - nacks_received)


class Awareness:
    """Tracks the local health score, from 0 (healthy) to `score_max - 1`."""

    __slots__ = ("_score_max", "score")

    def __init__(self, score_max: int) -> None:
        self._score_max = score_max
        self.score = 0

    def apply(self, delta: int) -> None:
        """Add `delta` to the score, clamped to its range."""
        self.score = min(self._score_max - 1, max(0, self.score + delta))

    def probe_period_s(self, period_s: float) -> float:
        """Return the probe period scaled by the health score."""
        return period_s * (self.score + 1)
