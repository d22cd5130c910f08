"""Threads for blocking disk I/O. Each has its own queue, and delivers results on the event loop."""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any


class WorkerThread:
    """A daemon thread that runs functions in submission order.

    A call is cheaper than with an executor, because it needs no future and wakes the loop once. The queue itself is
    unbounded, so each caller limits its own pending jobs.
    """

    def __init__(self, name: str, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._jobs: SimpleQueue[
            tuple[Callable[[], Any], Callable[[Any, BaseException | None], None]] | None
        ] = SimpleQueue()
        # The `done` callbacks inherit it, and with it the owner's log fields.
        context = contextvars.copy_context()
        self._thread = threading.Thread(target=context.run, args=(self._run,), name=name, daemon=True)
        self._thread.start()

    def submit(self, work: Callable[[], Any], done: Callable[[Any, BaseException | None], None]) -> None:
        """Run `work` in the thread, then `done(result, error)` on the loop (unless that has been closed)."""
        self._jobs.put((work, done))

    async def run(self, work: Callable[[], Any]) -> Any:
        """Run `work` in the thread, and return its result or raise its error. Cancelling does not stop the work."""
        future: asyncio.Future[Any] = self._loop.create_future()

        def done(result: Any, error: BaseException | None) -> None:
            if future.done():
                return
            if error is None:
                future.set_result(result)
            else:
                future.set_exception(error)

        self.submit(work, done)
        return await future

    async def close(self) -> None:
        """Finish the submitted jobs, then stop the thread."""
        await self.run(lambda: None)
        self._jobs.put(None)
        self._thread.join()

    def _run(self) -> None:
        while True:
            job = self._jobs.get()
            if job is None:
                return
            work, done = job
            result: Any = None
            failure: BaseException | None = None
            try:
                result = work()
            except BaseException as error:  # passed to the `done` callback
                failure = error
            try:
                self._loop.call_soon_threadsafe(done, result, failure)
            except RuntimeError:
                return  # the loop is closed, so there is no one to notify
