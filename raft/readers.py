"""Tracks the callers that wait for a read barrier. The ReadIndex protocol itself is in `reads.py`."""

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
        self._requested: dict[int, list[ReadFuture]] = {}
        self._context = 0
        self._confirmed: list[tuple[int, int, list[ReadFuture]]] = []
        """Heap of (index to be applied first, context, readers)."""

    def start_batch(self) -> int:
        """Move all new readers into a batch, and return its context for `Core.read`."""
        readers, self.new = self.new, []
        self._context += 1
        self._requested[self._context] = readers
        return self._context

    def confirmed(self, contexts: Iterable[int], index: int) -> None:
        """Record that these batches may read as soon as `index` is applied."""
        for context in contexts:
            readers = self._requested.pop(context, None)
            if readers is not None:
                heappush(self._confirmed, (index, context, readers))

    def refused(self, contexts: Iterable[int]) -> None:
        """Tell these batches to retry, because no leader confirmed them."""
        for context in contexts:
            _resolve(self._requested.pop(context, ()), None)

    def applied(self, index: int) -> None:
        """Resolve the confirmed readers whose read index is at most `index`."""
        while self._confirmed and self._confirmed[0][0] <= index:
            _resolve(heappop(self._confirmed)[2], index)

    def take_all(self) -> list[ReadFuture]:
        """Remove and return all waiting readers. The caller must resolve them."""
        readers = self.new
        for _, _, confirmed in self._confirmed:
            readers.extend(confirmed)
        for requested in self._requested.values():
            readers.extend(requested)
        self.new = []
        self._confirmed.clear()
        self._requested.clear()
        return readers


def _resolve(readers: Iterable[ReadFuture], index: int | None) -> None:
    for reader in readers:
        if not reader.done():
            reader.set_result(index)
