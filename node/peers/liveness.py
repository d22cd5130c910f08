"""Failure detection for one peer connection. It reads no clock; times are passed in.

Any incoming message proves that the peer is alive, so each side sends something in every ping interval, if only a ping.
A backlog that is draining also proves it. Three intervals of silence end the connection.

A late tick means that this process was stalled, and says nothing about the peer. The silence is then counted anew,
starting with a ping.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

SILENT_INTERVALS_MAX: Final = 3
_LATE_INTERVALS: Final = 1.5
"""The gap after which a tick counts as late. Ticks are normally at most one interval apart."""
_QUIET_INTERVALS: Final = 1.1
"""The silence that triggers a ping. It exceeds one interval, so that regular heartbeats need no pings."""
_RTT_WEIGHT: Final = 0.25
_RTT_INTERVALS: Final = 30
"""The number of intervals after which even a busy connection is pinged, to measure its round-trip time."""


class LivenessVerdict(Enum):
    FINE = "fine"
    PING = "ping"
    DEAD = "dead"


class LivenessTracker:
    """Tracks the pings, silence and round-trip time of one connection."""

    def __init__(self, *, now: float, interval_s: float, phase: float = 0.0) -> None:
        """Start tracking. `phase`, from 0 to 1, staggers the pings of many connections."""
        self._interval_s = interval_s
        self.silent_s_max = SILENT_INTERVALS_MAX * interval_s
        self._heard_at = self._sent_at = now
        self._handed_bytes = 0
        self._ticked_at = now
        self._ping_at = self._measure_at = now + interval_s * phase
        self._sequence = 0
        self._pinged_at: float | None = None
        self._buffered_bytes = self._moved_bytes = 0
        self.rtt_s: float | None = None

    def heard(self, now: float) -> None:
        self._heard_at = now

    def tick(self, now: float, *, handed_bytes: int, buffered_bytes: int) -> LivenessVerdict:
        """Decide whether to ping or give up. Of the `handed_bytes` written in total, `buffered_bytes` are unsent."""
        if handed_bytes != self._handed_bytes:
            self._handed_bytes, self._sent_at = handed_bytes, now
        moved = handed_bytes - buffered_bytes
        if self._buffered_bytes and moved > self._moved_bytes:
            self._heard_at = now
        self._buffered_bytes, self._moved_bytes = buffered_bytes, moved
        late = now - self._ticked_at > _LATE_INTERVALS * self._interval_s
        self._ticked_at = now
        if late:
            self._heard_at = max(self._heard_at, now - self._interval_s)
            self._ping_at = self._measure_at = now
        elif now - self._heard_at > self.silent_s_max:
            return LivenessVerdict.DEAD
        is_unheard = now - self._heard_at >= _QUIET_INTERVALS * self._interval_s
        is_silent = is_unheard or now - self._sent_at >= self._interval_s
        return (
            LivenessVerdict.PING
            if now >= (self._ping_at if is_silent else self._measure_at)
            else LivenessVerdict.FINE
        )

    def ping(self, now: float) -> int:
        """Record an outgoing ping and return its sequence number."""
        self._sequence += 1
        self._pinged_at = now
        self._ping_at = now + self._interval_s
        self._measure_at = now + self._interval_s * _RTT_INTERVALS
        return self._sequence

    def pong(self, now: float, sequence: int) -> None:
        """Record a pong. Only a pong for the latest ping updates the round-trip time."""
        self._heard_at = now
        if sequence != self._sequence or self._pinged_at is None:
            return
        sample = now - self._pinged_at
        self._pinged_at = None
        self.rtt_s = sample if self.rtt_s is None else self.rtt_s + _RTT_WEIGHT * (sample - self.rtt_s)

    @property
    def tick_within_s(self) -> float:
        """The maximum time to the next tick: one interval, or half of one if the connection may soon time out."""
        is_long = self.silent_s > (SILENT_INTERVALS_MAX - 1) * self._interval_s
        return self._interval_s / 2 if is_long else self._interval_s

    @property
    def silent_s(self) -> float:
        """The time since the peer was last heard, as of the last tick."""
        return self._ticked_at - self._heard_at
