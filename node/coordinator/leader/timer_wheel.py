"""A timer wheel for one clock: buckets of deadlines, and a heap of bucket numbers. Setting and clearing are cheap.

A timer never fires early, because it goes into the bucket that ends after its deadline. A negative deadline goes into
the first bucket. Clearing leaves at most a number in the heap, so the many deadlines that are never reached, such as
execution timeouts, use no memory after their executions end.
"""

from __future__ import annotations

import heapq
from typing import Final

from node.coordinator.state.timers import TimerKey


class TimerWheel:
    """Groups deadlines into buckets of `granularity_s`, so a timer may fire up to that much late."""

    def __init__(self, granularity_s: float = 0.01) -> None:
        self._granularity_s: Final = granularity_s
        self._buckets: dict[int, dict[TimerKey, None]] = {}
        self._heap: list[int] = []
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def set(self, key: TimerKey, due: float) -> None:
        """Fire `key` after `due`."""
        number = int((due if due > 0.0 else 0.0) / self._granularity_s) + 1
        bucket = self._buckets.get(number)
        if bucket is None:
            self._buckets[number] = {key: None}
            heapq.heappush(self._heap, number)
            self._count += 1
        elif key not in bucket:
            bucket[key] = None
            self._count += 1

    def clear(self, key: TimerKey, due: float) -> None:
        """Cancel a timer that was set with this `due`. Does nothing if it has already fired."""
        number = int((due if due > 0.0 else 0.0) / self._granularity_s) + 1
        bucket = self._buckets.get(number)
        if bucket is None or key not in bucket:
            return
        del bucket[key]
        self._count -= 1
        if not bucket:
            del self._buckets[number]
            if len(self._heap) > 64 and len(self._heap) > 4 * len(self._buckets):
                self._heap = list(self._buckets)
                heapq.heapify(self._heap)

    def pop_due(self, now: float, *, count_max: int) -> list[TimerKey]:
        """Remove and return up to `count_max` expired timers, oldest bucket first."""
        due: list[TimerKey] = []
        while self._heap and self._heap[0] * self._granularity_s <= now and len(due) < count_max:
            number = self._heap[0]
            bucket = self._buckets.get(number)
            if bucket is None:
                heapq.heappop(self._heap)
                continue
            remaining = count_max - len(due)
            if len(bucket) <= remaining:
                due.extend(bucket)
                del self._buckets[number]
                heapq.heappop(self._heap)
            else:
                taken = list(bucket)[:remaining]
                for key in taken:
                    del bucket[key]
                due.extend(taken)
        self._count -= len(due)
        return due

    def next_due(self) -> float | None:
        """Return the time at which the next bucket expires, or None if there are no timers."""
        while self._heap:
            number = self._heap[0]
            if number in self._buckets:
                return number * self._granularity_s
            heapq.heappop(self._heap)
        return None
