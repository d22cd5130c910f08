"""Turns the timers of a workflow function's event loop into calls, and fires them in the order of their deadlines."""

from __future__ import annotations

import asyncio
import heapq
import sys
from collections.abc import Callable, Iterator
from types import FrameType

from thaiyyal.workflows.durations import loop_seconds, timer_s_max
from thaiyyal.workflows.event_loop import WorkflowLoop


class DurableTimers:
    """The timers that have not fired.

    `start_call` receives a timer, its seconds and its source line. It returns the number of the call, or None if the
    function may make no more calls.
    """

    def __init__(
        self,
        loop: WorkflowLoop,
        start_call: Callable[[asyncio.TimerHandle, float, str], int | None],
        cancel_call: Callable[[int], None],
        location_of: Callable[[FrameType], str],
        *,
        checks_durations: bool,
    ) -> None:
        self._loop, self._start_call, self._cancel_call = loop, start_call, cancel_call
        self._location_of, self._checks_durations = location_of, checks_durations
        self._numbers: dict[int, int] = {}  # of the calls, by the identity of the timer
        self._deadlines: list[tuple[float, int, asyncio.TimerHandle]] = []  # a heap
        self._next_location = ""
        self.endless_at = ""
        """The source line of the latest timer that is too long ever to fire."""

    async def sleep(self, seconds: float, location: str) -> None:
        """Sleep like `asyncio.sleep`, for a caller that is no longer on the stack."""
        self._next_location = location if seconds > 0 else ""
        await asyncio.sleep(seconds)

    def start(self, timer: asyncio.TimerHandle) -> None:
        """Make the call of a new timer."""
        location, self._next_location = self._next_location or self._location_of(sys._getframe()), ""
        seconds = timer.when() - self._loop.now
        if not (loop_seconds(seconds) if self._checks_durations else seconds) < timer_s_max:
            self.endless_at = location
        elif (number := self._start_call(timer, seconds, location)) is not None:
            self._numbers[id(timer)] = number
            heapq.heappush(self._deadlines, (timer.when(), number, timer))

    def cancel(self, timer: asyncio.TimerHandle) -> None:
        """Cancel the call of a timer that has not fired."""
        if (number := self._numbers.pop(id(timer), None)) is not None:
            self._cancel_call(number)

    def take_earlier(self, timer: asyncio.TimerHandle) -> Iterator[asyncio.TimerHandle]:
        """Remove a timer whose call has ended, and yield the earlier ones, whose events can be late after an outage."""
        number = self._numbers.pop(id(timer))
        while self._deadlines and self._deadlines[0][:2] <= (timer.when(), number):
            earlier = heapq.heappop(self._deadlines)[2]
            if id(earlier) in self._numbers:
                self.cancel(earlier)
                yield earlier

    def clear(self) -> None:
        """Drop the references to the timers, and so to the tasks that wait for them."""
        self._deadlines.clear()
