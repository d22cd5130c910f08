"""The base classes of the generated blocking client, which run async calls in a background thread."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from queue import SimpleQueue
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, cast

if TYPE_CHECKING:
    from thaiyyal._client.async_client import Client


class BlockingClient:
    """The base class of `SyncClient`. It owns the thread and the event loop in which a `Client` runs."""

    def __init__(self, client: Client) -> None:
        self._calls = client
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="thaiyyal-client", daemon=True)
        self._thread.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections and end the thread."""
        if self._loop.is_closed():
            return
        self._wait(self._shut_down())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def _shut_down(self) -> None:
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        if others:
            await asyncio.wait(others)
        await self._calls.close()

    def _wait[T](self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def _iterate[T](self, source: AsyncIterator[T], *, buffered_max: int = sys.maxsize) -> Iterator[T]:
        """Turn an async iterator into a blocking one. The source waits if over `buffered_max` items are unread."""
        queue: SimpleQueue[T | BaseException | None] = SimpleQueue()
        buffer_slots = asyncio.Semaphore(buffered_max)

        async def feed() -> None:
            try:
                async for item in source:
                    queue.put(item)
                    await buffer_slots.acquire()
            except BaseException as error:
                queue.put(error)
                raise
            queue.put(None)

        feeding = asyncio.run_coroutine_threadsafe(feed(), self._loop)
        try:
            while (item := queue.get()) is not None:
                if isinstance(item, BaseException):
                    raise item
                if not self._loop.is_closed():
                    self._loop.call_soon_threadsafe(buffer_slots.release)
                yield item
        finally:
            if not self._loop.is_closed():
                feeding.cancel()


class BlockingCalls:
    """The base class of a blocking sub-API. `wait` runs a coroutine of `calls` in the thread of the client."""

    def __init__(self, calls: Any, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._run = wait

    def _wait[T](self, work: Coroutine[Any, Any, T]) -> T:
        return cast(T, self._run(work))

    def _iterate[T](self, source: AsyncIterator[T]) -> Iterator[T]:
        """Turn an async iterator into a blocking one. It does not read ahead, so a download needs little memory."""

        async def next_item() -> T | None:
            return await anext(source, None)

        while (item := self._wait(next_item())) is not None:
            yield item
