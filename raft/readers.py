"""Who waits for a linearizable read point, on a running member. What makes a read linearizable is in `reads.py`."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from heapq import heappop, heappush

ReadFuture = asyncio.Future[int | None]
"""Gets the applied index at which it may read; None: no leader confirmed it, ask again."""


class PendingReads:
    """All who come in one turn of the loop share one question to the core."""

    def __init__(self) -> None:
        self.new: list[ReadFuture] = []
        """For the next question."""
        self._requested: dict[int, list[ReadFuture]] = {}
        self._context = 0
        self._confirmed: list[tuple[int, int, list[ReadFuture]]] = []
        """Heap of (index to be applied first, context, readers)."""

    def start_batch(self) -> int:
        """The context of a question for all new ones."""
        readers, self.new = self.new, []
        self._context += 1
        self._requested[self._context] = readers
        return self._context

    def confirmed(self, contexts: Iterable[int], index: int) -> None:
        """They may read as soon as `index` is applied."""
        for context in contexts:
            readers = self._requested.pop(context, None)
            if readers is not None:
                heappush(self._confirmed, (index, context, readers))

    def refused(self, contexts: Iterable[int]) -> None:
        """There is no leader to confirm it."""
        for context in contexts:
            _resolve(self._requested.pop(context, ()), None)

    def applied(self, index: int) -> None:
        """Let those read who waited for no more than this."""
        while self._confirmed and self._confirmed[0][0] <= index:
            _resolve(heappop(self._confirmed)[2], index)

    def take_all(self) -> list[ReadFuture]:
        """Nobody waits here any more; the caller answers them."""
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
