"""A walk over many rows that leaves the event loop to others."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import Final, TypeVar

T = TypeVar("T")

_CHUNK_SIZE: Final = 1000  # rows looked at between two turns of the loop


async def scan_in_chunks(items: Iterable[T]) -> AsyncIterator[T]:
    """A copy of these, with pauses."""
    for count, item in enumerate(list(items), 1):
        if count % _CHUNK_SIZE == 0:
            await asyncio.sleep(0)
        yield item
