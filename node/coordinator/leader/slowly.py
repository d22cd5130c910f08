"""A walk over many rows that leaves the event loop to others."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import Final, TypeVar

T = TypeVar("T")

_AT_ONCE: Final = 1000  # rows looked at between two turns of the loop


async def slowly(items: Iterable[T]) -> AsyncIterator[T]:
    """A copy of these, with pauses."""
    for place, item in enumerate(list(items), 1):
        if place % _AT_ONCE == 0:
            await asyncio.sleep(0)
        yield item
