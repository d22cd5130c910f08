"""Is the other side of a link still there? Pure: times are arguments.

Whatever comes in proves it; so each side says something in every ping interval, a ping if it has nothing else to say. A
clogged connection that moves proves it, too: the other side is slow, not gone. Silence of three ping intervals ends the
link. A tick that comes late proves nothing about the other side (this process did not run): the silence then starts
anew, with a ping.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

SILENT_INTERVALS_MAX: Final = 3
_LATE_INTERVALS: Final = 1.5
"""Ticks are an interval apart at most."""
_QUIET_INTERVALS: Final = 1.1
"""So long is nothing heard before a ping asks: heartbeats that are an interval apart need none between them."""
_RTT_WEIGHT: Final = 0.25
_RTT_INTERVALS: Final = 30
"""A busy link is asked all the same after so many ping intervals: for its round trip time."""


class LivenessVerdict(Enum):
    FINE = "fine"
    PING = "ping"
    DEAD = "dead"


class LivenessTracker:
    """Pings and answers of one link."""

    def __init__(self, *, now: float, interval_s: float, phase: float = 0.0) -> None:
        """`phase` in 0..1 spreads the pings of many links."""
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
        """`handed_bytes` were given to the connection in all, `clogged_bytes` of them still wait in it."""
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
        """A ping goes out: its sequence number."""
        self._sequence += 1
        self._pinged_at = now
        self._ping_at = now + self._interval_s
        self._measure_at = now + self._interval_s * _RTT_INTERVALS
        return self._sequence

    def pong(self, now: float, sequence: int) -> None:
        """An answer came; only one to the newest ping says how long it took."""
        self._heard_at = now
        if sequence != self._sequence or self._pinged_at is None:
            return
        sample = now - self._pinged_at
        self._pinged_at = None
        self.rtt_s = sample if self.rtt_s is None else self.rtt_s + _RTT_WEIGHT * (sample - self.rtt_s)

    @property
    def tick_within_s(self) -> float:
        """After a tick, until the next one: an interval, and half of it when the silence may end the link soon."""
        is_long = self.silent_s > (SILENT_INTERVALS_MAX - 1) * self._interval_s
        return self._interval_s / 2 if is_long else self._interval_s

    @property
    def silent_s(self) -> float:
        """How long nothing was heard, at the last tick."""
        return self._ticked_at - self._heard_at
