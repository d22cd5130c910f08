"""Deduplicates operations by key. A request that arrives twice runs once, and both senders get the outcome."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable


class Deduplicator[T]:
    """Tracks running operations, and the outcomes of those that finished in the last `keep_s` seconds.

    At most `kept_max` outcomes are retained, and the oldest are evicted first. They matter only for requests that a
    broken connection delivers slightly late. Older operations are found in the replicated state.
    """

    def __init__(self, *, keep_s: float, kept_max: int, clock: Callable[[], float]) -> None:
        self._keep_s = keep_s
        self._kept_max = kept_max
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._in_flight: dict[str, list[asyncio.Future[T]]] = {}  # key -> waiters
        self._outcomes: dict[str, T] = {}
        self._order: deque[tuple[float, str]] = deque()
        self.joined_total = 0

    def __len__(self) -> int:
        return len(self._in_flight) + len(self._outcomes)

    def join(self, key: str) -> asyncio.Future[T] | None:
        """Return a new future for the outcome of the operation with this key, or None if there is no such
        operation.
        """
        waiting = self._in_flight.get(key)
        stored = self._outcomes.get(key)
        if waiting is None and stored is None:
            return None
        self.joined_total += 1
        future: asyncio.Future[T] = self._loop.create_future()
        if waiting is not None:
            waiting.append(future)
        elif stored is not None:
            future.set_result(stored)
        return future

    def begin(self, key: str) -> asyncio.Future[T]:
        """Register a new operation. The caller must end it exactly once, with `complete` or `forget`."""
        assert key not in self._in_flight, "an operation is begun once"
        assert key not in self._outcomes, "an operation is begun once"
        future: asyncio.Future[T] = self._loop.create_future()
        self._in_flight[key] = [future]
        return future

    def is_in_flight(self, key: str) -> bool:
        """Return whether the operation has started and not yet ended."""
        return key in self._in_flight

    def complete(self, key: str, outcome: T, *, late: T | None = None) -> None:
        """Deliver the outcome and retain it. `late` is an optional smaller value to retain for later duplicates."""
        self.forget(key, outcome)
        now = self._clock()
        self._outcomes[key] = outcome if late is None else late
        self._order.append((now + self._keep_s, key))
        self._expire(now)

    def forget(self, key: str, outcome: T) -> None:
        """Deliver the outcome without retaining it, for an operation that had no effect or an unknown one."""
        for future in self._in_flight.pop(key):
            if not future.done():
                future.set_result(outcome)

    def _expire(self, now: float) -> None:
        order = self._order
        while order and (order[0][0] <= now or len(order) > self._kept_max):
            del self._outcomes[order.popleft()[1]]
