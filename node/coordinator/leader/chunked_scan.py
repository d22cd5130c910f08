"""Iterates over many rows without blocking the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import Final, TypeVar

T = TypeVar("T")

_CHUNK_SIZE: Final = 1000  # Rows per event loop iteration.


async def scan_in_chunks(items: Iterable[T]) -> AsyncIterator[T]:
    """Yield the items from a snapshot, and let the event loop run between chunks."""
    for count, item in enumerate(list(items), 1):
        if count % _CHUNK_SIZE == 0:
            await asyncio.sleep(0)
        yield item
