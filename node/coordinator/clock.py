"""Cluster time: what the leader's clock said, plus the monotonic time since. Applied times never go back.

Seconds since the Unix epoch, near to wall time but not equal to it: steps of the wall clock do not reach timers.

A leader's time arrives late, on a busy machine by seconds. If a new leader went on from there, cluster time would fall
behind wall time, and the next restart, after which wall time decides, would bring every timer so much too early. So the
word that was the least late counts, of the last while only: two machines' clocks do not run equally fast.
"""

from __future__ import annotations

import logging
import math
from typing import Final, Protocol

from node import clocks

log = logging.getLogger(__name__)

_SAMPLE_WINDOW_S: Final = 60.0
"""A word counts for as long at least, and for twice as long at most: clocks drift by some milliseconds meanwhile."""
_DRIFT_S: Final = 0.05
"""More than they do."""


class Clock(Protocol):
    """Where time comes from."""

    def monotonic(self) -> float:
        """Seconds that have passed, those included in which the machine slept; for intervals in this process."""
        ...

    def wall(self) -> float:
        """Unix seconds; for calendars and people."""
        ...


class SystemClock:
    """The machine's clocks."""

    monotonic = staticmethod(clocks.elapsed)
    wall = staticmethod(clocks.wall)


class ClusterClock:
    """This replica's idea of cluster time. Until it `is_known`, the wall clock or the log stands in for it."""

    def __init__(self, clock: Clock, *, jump_report_s: float = 60.0) -> None:
        self._clock = clock
        self._monotonic = clock.monotonic  # asked for several times for each execution
        self.is_known = False  # a leader has told it, or this replica has led
        self._offset = clock.wall() - clock.monotonic()  # of the monotonic clock
        self._best_offset = -math.inf  # the most that a leader was ahead of it, since `_lately`
        self._previous_best_offset = -math.inf
        self._window_started_at = -math.inf
        self._jump_report_s = jump_report_s

    def now(self) -> float:
        """Cluster time."""
        return self._offset + self._monotonic()

    def start(self, last_applied: float) -> None:
        """After a restart: nobody measured the time it took, so wall time decides, but never backwards."""
        wall = self._clock.wall()
        if last_applied and wall < last_applied:
            log.warning(
                "wall clock is behind cluster time, which goes on from the last entry: timers may be late",
                extra={"event": "coordinator.wall_clock_behind", "behind_s": last_applied - wall},
            )
        elif last_applied and wall - last_applied > self._jump_report_s:
            log.info(
                "cluster time moves on to wall time",
                extra={"event": "coordinator.time_moved", "ahead_s": wall - last_applied},
            )
        self._offset = max(wall, last_applied) - self._monotonic()
        self.is_known = True

    def observe(self, leader_time: float, late_s_max: float = math.inf) -> None:
        """Follow the leader's time, as a message tells it. An entry of the log may be of any age: `not_before`.

        `late_s_max`: of an answer, the time since the question. Words that were further ahead are of a leader whose
        time this one has not gone on with, and count no more.
        """
        self.is_known = True
        now = self._monotonic()
        offset, age = leader_time - now, now - self._window_started_at
        if self._offset > offset + late_s_max + _DRIFT_S:
            self._best_offset, self._previous_best_offset, self._window_started_at = offset, -math.inf, now
        elif age > _SAMPLE_WINDOW_S:
            self._previous_best_offset = self._best_offset if age < 2 * _SAMPLE_WINDOW_S else -math.inf
            self._best_offset, self._window_started_at = offset, now
        elif offset > self._best_offset:
            self._best_offset = offset
        self._offset = max(self._best_offset, self._previous_best_offset)

    def not_before(self, applied: float) -> None:
        """Move on if this replica lags behind what has been applied."""
        offset = applied - self._monotonic()
        if offset > self._offset:
            self._offset = self._best_offset = offset
