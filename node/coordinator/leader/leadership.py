"""Tracks whether this node leads, and schedules callbacks that are cancelled when it stops leading."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from node.coordinator.clock import Clock, ClusterClock

log = logging.getLogger(__name__)

SUSPEND_THRESHOLD_S: Final = 0.5
"""If the event loop's clock falls behind real time by this much, the machine was suspended."""


class Leadership:
    """The leadership of this node, and the delayed callbacks that depend on it."""

    def __init__(self, clock: Clock, cluster_clock: ClusterClock) -> None:
        self._clock = clock
        self._cluster_clock = cluster_clock
        self._loop = asyncio.get_running_loop()
        self.is_leading = False
        self._handles: set[asyncio.TimerHandle] = set()  # Scheduled retries and requeues.
        self._deadlines: dict[object, tuple[float, Callable[[], None], asyncio.TimerHandle]] = {}
        """Deadlines in cluster time, by name: (due, callback, timer)."""
        self._clock_offset = clock.monotonic() - self._loop.time()

    def later(self, delay_s: float, callback: Callable[[], None]) -> asyncio.TimerHandle:
        """Run the callback after a delay, unless this node loses the leadership in the meantime."""

        def run() -> None:
            self._handles.discard(handle)
            if self.is_leading:
                callback()

        handle = self._loop.call_later(delay_s, run)
        self._handles.add(handle)
        return handle

    def cancel_later(self, handle: asyncio.TimerHandle) -> None:
        """Cancel a callback that `later` has scheduled."""
        handle.cancel()
        self._handles.discard(handle)

    def later_in_cluster_time(self, name: object, delay_s: float, callback: Callable[[], None]) -> None:
        """Run the callback like `later`, but count time in suspend too. Replaces any deadline with the same `name`."""
        self.cancel_in_cluster_time(name)

        def run() -> None:
            del self._deadlines[name]
            callback()

        self._deadlines[name] = (self._cluster_clock.now() + delay_s, run, self.later(delay_s, run))

    def cancel_in_cluster_time(self, name: object) -> None:
        """Cancel the deadline with this name, if there is one."""
        found = self._deadlines.pop(name, None)
        if found is not None:
            self.cancel_later(found[2])

    def cancel_all(self) -> None:
        """Cancel all callbacks, because the leadership has changed."""
        for handle in self._handles:
            handle.cancel()
        self._handles.clear()
        self._deadlines.clear()

    def detect_suspend(self, on_resumed: Callable[[], None]) -> None:
        """Call `on_resumed` and reschedule the deadlines if the machine was suspended.

        A suspend stops the event loop's clock. Call this every second.
        """
        offset = self._clock.monotonic() - self._loop.time()
        slept_s, self._clock_offset = offset - self._clock_offset, offset
        if slept_s < SUSPEND_THRESHOLD_S or not self.is_leading:
            return
        log.info(
            "the machine was suspended", extra={"event": "coordinator.slept", "seconds": round(slept_s, 1)}
        )
        on_resumed()
        for name, (due, run, handle) in list(self._deadlines.items()):
            self.cancel_later(handle)
            self._deadlines[name] = (due, run, self.later(max(due - self._cluster_clock.now(), 0.0), run))
