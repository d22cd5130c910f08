"""Iterates over many rows without blocking the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import Final

_CHUNK_SIZE: Final = 1000  # Rows per event loop iteration.
_READ_CHUNK_SIZE: Final = 200  # Rows from disk per event loop iteration, in about 5 ms.


async def scan_lazily[T](items: Iterator[T]) -> AsyncIterator[T]:
    """Yield the items of an iterator that reads from disk and tolerates changes, such as `LiveExecutions.select`."""
    for count, item in enumerate(items, 1):
        yield item
        if count % _READ_CHUNK_SIZE == 0:
            await asyncio.sleep(0)


async def scan_in_chunks[T](items: Iterable[T]) -> AsyncIterator[T]:
    """Yield the items from a snapshot, and let the event loop run between chunks."""
    for count, item in enumerate(list(items), 1):
        if count % _CHUNK_SIZE == 0:
            await asyncio.sleep(0)
        yield item
