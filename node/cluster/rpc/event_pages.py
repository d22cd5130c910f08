"""Groups the events of an execution into pages, for streaming to another node."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncGenerator
from typing import Final

from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import ExecutionEvent

_EVENTS_PAGE: Final = 500  # events per chunk, about 50 kB
_EVENTS_WAITING_MAX: Final = 1000  # unsent events at which reading pauses


async def event_pages(
    coordinator: Coordinator, execution_id: str, after: int, *, stale: bool = False
) -> AsyncGenerator[list[ExecutionEvent]]:
    """Yield an execution's events, with those that are available at the same time in one list."""
    waiting: deque[ExecutionEvent] = deque()
    changed = asyncio.Event()

    async def gather() -> None:
        source = coordinator.executions.events(execution_id, after=after, stale=stale)
        async with contextlib.aclosing(source):  # type: ignore[type-var]
            async for event in source:
                waiting.append(event)
                changed.set()
                while len(waiting) >= _EVENTS_WAITING_MAX:
                    taken.clear()
                    await taken.wait()

    taken = asyncio.Event()
    gathering = asyncio.create_task(gather(), name="forward.events")
    gathering.add_done_callback(lambda _: changed.set())
    try:
        while waiting or not gathering.done():
            await changed.wait()
            changed.clear()
            while waiting:
                yield [waiting.popleft() for _ in range(min(len(waiting), _EVENTS_PAGE))]
                taken.set()
        gathering.result()
    finally:
        gathering.cancel()
        await asyncio.wait({gathering})
