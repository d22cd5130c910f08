"""The event loop's default executor, which gives each partition its own threads."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from node.telemetry.logs import logged_partition


class PartitionThreads(ThreadPoolExecutor):
    """Runs `asyncio.to_thread` calls, so that those of one partition never queue after those of another."""

    def __init__(self, threads_max: int | None = None) -> None:
        """Create the executor. Each partition starts up to `threads_max` threads when it needs them."""
        super().__init__(threads_max, thread_name_prefix="asyncio")
        self._threads_max = threads_max
        self._others: dict[str, ThreadPoolExecutor] = {}

    def submit[**P, T](self, work: Callable[P, T], /, *arguments: P.args, **options: P.kwargs) -> Future[T]:
        """Queue a call for the threads of the running task's partition."""
        if not (name := logged_partition.get()):
            return super().submit(work, *arguments, **options)
        if name not in self._others:
            self._others[name] = ThreadPoolExecutor(self._threads_max, thread_name_prefix=name)
        return self._others[name].submit(work, *arguments, **options)

    def release(self, name: str) -> None:
        """End the threads of a partition that has stopped, once they are idle."""
        if (threads := self._others.pop(name, None)) is not None:
            threads.shutdown(wait=False)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """End the threads of all partitions."""
        for threads in list(self._others.values()):
            threads.shutdown(wait, cancel_futures=cancel_futures)
        super().shutdown(wait, cancel_futures=cancel_futures)
