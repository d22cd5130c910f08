"""A small event loop in virtual time, which is much faster than asyncio. Coroutines may await only its futures."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Coroutine, Generator
from typing import Any


class Future:
    """A result for one waiter. Only the first `settle` counts, and an exception is raised in the waiter."""

    __slots__ = ("is_done", "value", "waiter")

    def __init__(self) -> None:
        self.is_done = False
        self.value: Any = None
        self.waiter: Callable[[], None] | None = None

    def settle(self, value: Any = None) -> None:
        if not self.is_done:
            self.is_done, self.value = True, value
            if self.waiter is not None:
                self.waiter()

    def __await__(self) -> Generator[Future, None, Any]:
        if not self.is_done:
            yield self
        if isinstance(self.value, Exception):
            raise self.value
        return self.value


class Scheduler:
    """Runs callbacks in the order of their times."""

    def __init__(self) -> None:
        self.now = 0.0
        self._events: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        self._count = 0

    def later(self, delay_s: float, callback: Callable[..., None], *arguments: Any) -> None:
        self._count += 1
        heapq.heappush(self._events, (self.now + delay_s, self._count, callback, arguments))

    def sleep(self, seconds: float) -> Future:
        future = Future()
        self.later(seconds, future.settle)
        return future

    def spawn(
        self, coroutine: Coroutine[Any, Any, None], is_alive: Callable[[], bool] = lambda: True
    ) -> None:
        """Start a coroutine. Once `is_alive` returns False, it is never resumed."""

        def step() -> None:
            if not is_alive():
                coroutine.close()
                return
            try:
                while (future := coroutine.send(None)) is None:  # `asyncio.sleep(0)`
                    pass
                future.waiter = step
            except StopIteration:
                return

        step()

    def run(self, until: float) -> None:
        events = self._events
        while events and events[0][0] <= until:
            self.now, _, callback, arguments = heapq.heappop(events)
            callback(*arguments)
        self.now = until
