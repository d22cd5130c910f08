"""Tracks the callers that wait for a read barrier or a leadership check.

The ReadIndex protocol itself is in `reads.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from heapq import heappop, heappush

ReadFuture = asyncio.Future[int | None]
"""Resolves to the applied index at which to read, or to None if the read is unconfirmed and must be retried."""


class PendingReads:
    """Batches the reads of one event loop iteration into a single request to the core."""

    def __init__(self) -> None:
        self.new: list[ReadFuture] = []
        """Readers that wait for the next batch."""
        self.new_checks: list[ReadFuture] = []
        """Leadership checks that wait for the next batch. They read nothing, so they do not wait for `applied`."""
        self._requested: dict[int, tuple[list[ReadFuture], list[ReadFuture]]] = {}
        """The (readers, leadership checks) of each unconfirmed batch."""
        self._context = 0
        self._confirmed: list[tuple[int, int, list[ReadFuture]]] = []
        """Heap of (index to be applied first, context, readers)."""

    def start_batch(self) -> int:
        """Move all new readers into a batch, and return its context for `Core.read`."""
        self._context += 1
        self._requested[self._context] = (self.new, self.new_checks)
        self.new, self.new_checks = [], []
        return self._context

    def confirmed(self, contexts: Iterable[int], index: int) -> None:
        """Record that these batches may read as soon as `index` is applied."""
        for context in contexts:
            readers, checks = self._requested.pop(context, ([], []))
            _resolve(checks, index)
            if readers:
                heappush(self._confirmed, (index, context, readers))

    def refused(self, contexts: Iterable[int]) -> None:
        """Tell these batches to retry, because no leader confirmed them."""
        for context in contexts:
            for futures in self._requested.pop(context, ()):
                _resolve(futures, None)

    def applied(self, index: int) -> None:
        """Resolve the confirmed readers whose read index is at most `index`."""
        while self._confirmed and self._confirmed[0][0] <= index:
            _resolve(heappop(self._confirmed)[2], index)

    def take_all(self) -> list[ReadFuture]:
        """Remove and return all waiting readers. The caller must resolve them."""
        readers = self.new + self.new_checks
        for _, _, confirmed in self._confirmed:
            readers.extend(confirmed)
        for requested, checks in self._requested.values():
            readers += requested + checks
        self.new, self.new_checks = [], []
        self._confirmed.clear()
        self._requested.clear()
        return readers


def _resolve(readers: Iterable[ReadFuture], index: int | None) -> None:
    for reader in readers:
        if not reader.done():
            reader.set_result(index)
