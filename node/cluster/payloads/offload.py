"""Moves work on large values off the event loop.

Encryption and decryption copy a value several times. With 50 MB in one go, a leader would miss its heartbeats.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from node.values.references import CHUNK_BYTES


async def offload_if_large[T](size: int, work: Callable[[], T]) -> T:
    """Run `work` on `size` bytes of values, in a thread if they are large, so that the loop can run between copies."""
    return work() if size <= CHUNK_BYTES else await asyncio.to_thread(work)
