"""Operations by key: what arrives twice is carried out once, and both are answered."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class Deduplicator(Generic[T]):
    """Owner of the operations under way, and of the outcomes of the last `keep_s`.

    `kept_max` bounds the outcomes: the oldest go first. They only matter for requests that a broken link delivers
    late, within moments; what was carried out before is also found in the replicated state.
    """

    def __init__(self, *, keep_s: float, kept_max: int, clock: Callable[[], float]) -> None:
        self._keep_s = keep_s
        self._kept_max = kept_max
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._in_flight: dict[str, list[asyncio.Future[T]]] = {}  # -> who waits
        self._outcomes: dict[str, T] = {}
        self._order: deque[tuple[float, str]] = deque()
        self.joined_total = 0

    def __len__(self) -> int:
        return len(self._in_flight) + len(self._outcomes)

    def join(self, key: str) -> asyncio.Future[T] | None:
        """The outcome of the operation under this key, for this caller alone; None when there is none."""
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
        """A new one. Its owner ends it by `keep` or `forget`, exactly once."""
        assert key not in self._in_flight, "an operation is begun once"
        assert key not in self._outcomes, "an operation is begun once"
        future: asyncio.Future[T] = self._loop.create_future()
        self._in_flight[key] = [future]
        return future

    def is_in_flight(self, key: str) -> bool:
        """Begun and not ended."""
        return key in self._in_flight

    def complete(self, key: str, outcome: T, *, late: T | None = None) -> None:
        """It is decided. `late`: what those are answered that join from now on, if it is something smaller."""
        self.forget(key, outcome)
        now = self._clock()
        self._outcomes[key] = outcome if late is None else late
        self._order.append((now + self._keep_s, key))
        self._expire(now)

    def forget(self, key: str, outcome: T) -> None:
        """It had no effect, or nobody knows: those who wait are told, and a repetition looks for itself."""
        for future in self._in_flight.pop(key):
            if not future.done():
                future.set_result(outcome)

    def _expire(self, now: float) -> None:
        order = self._order
        while order and (order[0][0] <= now or len(order) > self._kept_max):
            del self._outcomes[order.popleft()[1]]
