"""Threads for blocking disk work: one queue each, results handed back on the event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any


class WorkerThread:
    """One daemon thread that runs functions in the order given.

    Cheaper than an executor per call: no futures, one wake-up of the loop. The queue is bounded by its
    users, each of which has at most a stated number of jobs under way.
    """

    def __init__(self, name: str, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._jobs: SimpleQueue[
            tuple[Callable[[], Any], Callable[[Any, BaseException | None], None]] | None
        ] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, work: Callable[[], Any], done: Callable[[Any, BaseException | None], None]) -> None:
        """Run `work` in the thread, then `done(result, error)` on the loop (unless that has been closed)."""
        self._jobs.put((work, done))

    async def run(self, work: Callable[[], Any]) -> Any:
        """The same for a coroutine: waits, and raises what `work` raised. Cancelling does not stop the
        work."""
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
        """Finish what was submitted, then end the thread."""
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
            except BaseException as error:  # handed to the owner, who decides
                failure = error
            try:
                self._loop.call_soon_threadsafe(done, result, failure)
            except RuntimeError:
                return  # the loop was closed: nobody is left to tell
