"""Cluster time: the time that the leader last reported, plus the monotonic time since. Applied times never go back.

It is measured in Unix seconds and stays close to wall time, but jumps of the wall clock do not affect timers.

The leader's time arrives with a delay, which can be seconds on a busy machine. If a new leader continued from a delayed
sample, cluster time would fall behind wall time. The next restart, which uses wall time, would then fire every timer
too early. A replica therefore uses the least delayed sample. Only recent samples count, because clocks drift.
"""

from __future__ import annotations

import logging
import math
from typing import Final, Protocol

from node.system import clocks

log = logging.getLogger(__name__)

_SAMPLE_WINDOW_S: Final = 60.0
"""A sample stays valid for one to two of these periods, in which clocks drift by a few milliseconds."""
_DRIFT_S: Final = 0.05
"""An upper bound of that drift."""


class Clock(Protocol):
    """A source of monotonic and wall-clock time."""

    def monotonic(self) -> float:
        """Return elapsed seconds, including time in suspend. Use this for intervals within this process."""
        ...

    def wall(self) -> float:
        """Return Unix seconds. Use this for dates and for display."""
        ...


class SystemClock:
    """The machine's clocks."""

    monotonic = staticmethod(clocks.elapsed)
    wall = staticmethod(clocks.wall)


class ClusterClock:
    """This replica's estimate of cluster time. Until `is_known` is set, it is based on the wall clock or the log."""

    def __init__(self, clock: Clock, *, jump_report_s: float = 60.0) -> None:
        self._clock = clock
        self._monotonic = clock.monotonic  # Bound once, since each execution calls it several times.
        self.is_known = False  # Set once a leader has sent its time, or this replica has led.
        self._offset = clock.wall() - clock.monotonic()  # Cluster time minus monotonic time.
        self._best_offset = -math.inf  # The largest offset seen in the current window.
        self._previous_best_offset = -math.inf
        self._window_started_at = -math.inf
        self._jump_report_s = jump_report_s

    def now(self) -> float:
        """Return the current cluster time."""
        return self._offset + self._monotonic()

    def start(self, last_applied: float) -> None:
        """Set the clock after a restart. The downtime is unknown, so use wall time, but never go backwards."""
        wall = self._clock.wall()
        if last_applied and wall < last_applied:
            log.warning(
                "the wall clock is behind cluster time, which continues from the last log entry; timers may be late",
                extra={"event": "coordinator.wall_clock_behind", "behind_s": last_applied - wall},
            )
        elif last_applied and wall - last_applied > self._jump_report_s:
            log.info(
                "cluster time jumps forward to the wall clock",
                extra={"event": "coordinator.time_moved", "ahead_s": wall - last_applied},
            )
        self._offset = max(wall, last_applied) - self._monotonic()
        self.is_known = True

    def observe(self, leader_time: float, late_s_max: float = math.inf) -> None:
        """Adjust the clock to the leader's time in a message. Use `not_before` for log entries, which may be old.

        For a response, `late_s_max` is the time since the request. Earlier samples that are ahead by more than that
        came from a previous leader whose time was not continued, and are discarded.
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
        """Advance the clock if it is earlier than the time of an applied entry."""
        offset = applied - self._monotonic()
        if offset > self._offset:
            self._offset = self._best_offset = offset
