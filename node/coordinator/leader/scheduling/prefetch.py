"""Limits how many attempts are prefetched to a worker.

A worker accepts hundreds of attempts, because it can run that many I/O tasks at once. But it runs them in arrival
order, regardless of priority and flow, so the leader sends only enough to keep it busy.

An attempt's wait at the worker is the time from dispatch to report, minus its run time. The window grows while it is
full and waits are short. If a wait exceeds `target_s`, the window shrinks to the size that would have met the target.
For long tasks, that is the number of slots plus one. For short tasks, the window grows to the worker's capacity. It
also does for I/O tasks, however late they report, because they never wait for a slot.

A task that waits inside its step needs no slot, so it does not count towards the window (workers/rebalancing.py).

The round trip to a distant worker does not count as waiting. The tasks that the slots run in that time are added to the
window.

The leader has one window per worker, in memory only. This module does no I/O.
"""

from __future__ import annotations

from typing import Final

START_PER_SLOT: Final = 8
RUN_S_MIN: Final = 0.0003
"""The time that the shortest task costs a runner, including its delivery."""
_SHARE: Final = 0.1  # Weight of a new run in the moving average.
IDLE_S: Final = 10.0
"""The idle time after which the measurements are discarded, because the next tasks may be different."""


class PrefetchWindow:
    """The adaptive prefetch limit of one worker. All times come from the same monotonic clock."""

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
        self._run_s = 0.0  # Mean run time, or 0 until an attempt has ended.
        self._start = max(float(slots * START_PER_SLOT), self._least)
        self._target_s = target_s
        self._cut_at = float("-inf")
        self._slow_at = float("-inf")  # When an attempt last waited too long.
        self._ended_at = float("inf")
        self.size = self._start
        self.aim = 0.0
        """The target size: the running tasks plus those that the slots run within `target_s`. It is 0 if unknown."""
        self.way_s = 0.0
        """The round-trip time to the worker, or 0 if it is nearby."""

    def resize(self, slots: int) -> None:
        """Scale the window to the worker's new number of slots."""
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
        """Adjust the window for a reported attempt. `in_flight` includes that attempt.

        The wait is measured on the leader, so it includes this node's own delays. The window therefore has a lower
        bound, based on how many tasks the slots run within `target_s`.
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
            if dispatched_at > self._cut_at:  # Attempts dispatched before the last cut reflect the old size.
                self._cut_at = now
                share = (self._target_s + way_s) / (wait_s + way_s)
                fitting = min(self.size, float(in_flight)) * max(share, 0.25)
                self.size = max(least, fitting)
        elif in_flight >= self.size - 1.0 and wait_s < self._target_s / 2 and dispatched_at > self._slow_at:
            # This wait was measured with a smaller window. If tasks queue for slots, growing would overshoot the
            # target.
            is_queueing = now - self._slow_at < IDLE_S and run_s > RUN_S_MIN and self.size < 2 * aim
            self.size = max(self.size, min(self.size + 2.0, aim)) if is_queueing else self.size + 2.0

    def on_io_attempt_ended(self, dispatched_at: float, in_flight: int, now: float) -> None:
        """Adjust the window for a reported I/O attempt, which started without waiting for a slot.

        Any time beyond its run time was spent in transit. That can be long on a busy machine, but a smaller window
        would not shorten it.
        """
        self._ended_at = now
        if in_flight >= self.size - 1.0 and dispatched_at > self._slow_at:
            self.size += 2.0

    def cut(self, now: float) -> None:
        """Shrink the window to its minimum, because tasks wait at this worker while another is free."""
        self.size = self._least
        self._cut_at = self._slow_at = now

    def reset_if_idle(self, now: float) -> None:
        """Reset the window after a long idle period. Called when a task is dispatched to a worker that has none."""
        if now - self._ended_at > IDLE_S:
            self.size = self._start
            self._run_s = self.aim = 0.0
            self._ended_at = float("inf")
