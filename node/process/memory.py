"""Memory that a load has left free goes back to the system when the load is over."""

from __future__ import annotations

import asyncio
import ctypes
import time
from collections.abc import Callable
from typing import Final

from node.beat import until_beat

CHECK_INTERVAL_S: Final = 5.0
WORK_S_MIN: Final = 2.0
"""Of processor time since the last giving back: less has left little."""
QUIET_SHARE: Final = 0.05
"""Of a core. A busier node would soon ask for the same pages again."""


def trim_heap() -> None:
    """glibc keeps what is freed in the middle of its heap until it is told; other libraries of C have no such call."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)


async def trim_heap_when_idle(
    used_s: Callable[[], float] = time.process_time, trim: Callable[[], None] = trim_heap
) -> None:
    """Until cancelled."""
    trimmed_at = checked_at = used_s()
    while True:
        await until_beat(CHECK_INTERVAL_S)
        now = used_s()
        if now - checked_at < QUIET_SHARE * CHECK_INTERVAL_S and now - trimmed_at >= WORK_S_MIN:
            trimmed_at = now
            await asyncio.to_thread(trim)
        checked_at = now
