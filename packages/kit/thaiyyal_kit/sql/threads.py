"""A dedicated thread for one session of a blocking driver.

In a shared pool, sessions that wait for a lock could occupy all threads and starve the session that holds it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any


class Thread:
    def __init__(self) -> None:
        self._executor = ThreadPoolExecutor(1, "session")
        self._last: Future[Any] | None = None

    @property
    def is_busy(self) -> bool:
        return self._last is not None and not self._last.done()

    async def run[T](self, function: Callable[..., T], *arguments: Any) -> T:
        running = self._executor.submit(function, *arguments)
        self._last = running
        return await asyncio.wrap_future(running)

    async def end(self, last: Callable[[], None]) -> None:
        """Run `last` after the current call, and stop the thread.

        This waits at most a second, but `last` always runs.
        """
        ending = asyncio.wrap_future(self._executor.submit(last))
        self._executor.shutdown(wait=False)
        await asyncio.wait([ending], timeout=1.0)
