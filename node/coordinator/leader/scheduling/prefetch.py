"""How many attempts a worker is given ahead of what it runs.

A worker takes hundreds, since of I/O it can have as many under way; but what it has is ordered no more: it runs first
come, first served, whatever its priority and flow. So the leader sends ahead only what keeps the worker busy. What a
report tells of its run, taken from the time that it was away, is how long it waited at the worker. While that is short
and the worker has all it may, the window grows; above `target_s` it shrinks to what would have waited so long. With
long tasks that is one more than there are slots; with short ones it grows to what the worker takes, and with I/O too,
however late its reports are: it never waits for a slot. The way to another region and back is no wait: what the slots
run meanwhile is given besides.

Pure; one per worker, of one leader.
"""

from __future__ import annotations

from typing import Final

START_PER_SLOT: Final = 8
RUN_S_MIN: Final = 0.0003
"""What the shortest task costs a runner, with the way to it."""
_SHARE: Final = 0.1  # of a new run in the mean
IDLE_S: Final = 10.0
"""After so long without work nothing is known of the tasks that come next."""


class PrefetchWindow:
    """The bound of one worker. Times are of one monotonic clock."""

    __slots__ = (
        "_cut_at",
        "_ended_at",
        "_least",
        "_run_s",
        "_slots",
        "_slow_at",
        "_start",
        "_target_s",
        "aim",
        "size",
        "way_s",
    )

    def __init__(self, slots: int, target_s: float) -> None:
        self._slots = slots
        self._least = slots + 1.0
        self._run_s = 0.0  # the mean; 0: none has ended
        self._start = max(float(slots * START_PER_SLOT), self._least)
        self._target_s = target_s
        self._cut_at = float("-inf")
        self._slow_at = float("-inf")  # when something had waited too long last
        self._ended_at = float("inf")
        self.size = self._start
        self.aim = 0.0
        """What its slots run within `target_s`, with what runs; 0: not known."""
        self.way_s = 0.0
        """To its region and back, where that is not the leader's."""

    def resize(self, slots: int) -> None:
        """The worker has so many slots now."""
        factor = slots / max(self._slots, 1)
        self.size *= factor
        self.aim *= factor
        self._slots = slots
        self._least = slots + 1.0
        self._start = max(float(slots * START_PER_SLOT), self._least)
        self.size = max(self.size, self._least)

    def on_attempt_ended(
        self, wait_s: float, ran_s: float, dispatched_at: float, in_flight: int, now: float
    ) -> None:
        """An attempt has reported that waited so long at the worker, and ran so long; `under_way` counts it.

        The wait is measured where reports are taken, so it holds this node's own delays: what short tasks run in
        `target_s` is never too much.
        """
        self._ended_at = now
        self._run_s += (ran_s - self._run_s) * (_SHARE if self._run_s else 1.0)
        run_s = self._run_s if self._run_s > RUN_S_MIN else RUN_S_MIN
        aim = self._slots * (1.0 + self._target_s / run_s)
        least = aim / 2
        if least < self._least:
            least = self._least
        way_s = self.way_s
        if way_s:
            in_transit = self._slots * way_s / run_s
            aim, least, wait_s = aim + in_transit, least + in_transit, wait_s - way_s
        self.aim = aim
        if self.size < least:
            self.size = least
        if wait_s > self._target_s:
            self._slow_at = now
            if dispatched_at > self._cut_at:  # what was handed out before the last cut says nothing new
                self._cut_at = now
                share = (self._target_s + way_s) / (wait_s + way_s)
                fitting = min(self.size, float(in_flight)) * max(share, 0.25)
                self.size = max(least, fitting)
        elif in_flight >= self.size - 1.0 and wait_s < self._target_s / 2 and dispatched_at > self._slow_at:
            # This wait is that of a smaller window. Where tasks queue for the slots, it would lead past the aim.
            is_queueing = now - self._slow_at < IDLE_S and run_s > RUN_S_MIN and self.size < 2 * aim
            self.size = max(self.size, min(self.size + 2.0, aim)) if is_queueing else self.size + 2.0

    def on_io_attempt_ended(self, dispatched_at: float, in_flight: int, now: float) -> None:
        """An attempt has reported that awaited something, and so began at once: what it was away for longer than it ran
        was the way there and back. On a busy machine that is long, and fewer attempts would not make it shorter."""
        self._ended_at = now
        if in_flight >= self.size - 1.0 and dispatched_at > self._slow_at:
            self.size += 2.0

    def reset_if_idle(self, now: float) -> None:
        """Something is handed out to a worker that has nothing."""
        if now - self._ended_at > IDLE_S:
            self.size = self._start
            self._run_s = self.aim = 0.0
            self._ended_at = float("inf")
