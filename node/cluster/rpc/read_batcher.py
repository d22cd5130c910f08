"""Batches the leader reads of many concurrent tasks, such as the resolvers for one level of a GraphQL query.

The tasks run a few at a time, to keep event loop iterations short. A task that reads is suspended until all the others
have also read or have ended. The reads are then sent to the leader in one call, with one read barrier. This is
transparent to the tasks, which use the `Engine` as usual.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any, Final

from node.authorization.caller import Caller, current_caller
from node.errors import ThaiyyalError

BatchedRead = tuple[str, bytes]
"""An RPC method of the leader, and the encoded request."""
BatchedResult = bytes | ThaiyyalError | None
"""The response or error of one read. None means that it must be sent individually."""
ReadMany = Callable[[list[tuple[Caller | None, list[BatchedRead]]]], Awaitable[list[BatchedResult]]]

TASKS_PER_ITERATION: Final = 8
"""The number of tasks that start or resume in one event loop iteration. Each takes about 0.1 ms."""
READS_MAX: Final = 2000
"""The number of reads at which a batch is sent. Further reads go into another call."""
_PATIENCE_S: Final = 0.025
"""How long tasks that are blocked on something else, such as an unreachable voter, can delay the others."""

_current_batcher: ContextVar[_ReadBatcher | None] = ContextVar("thaiyyal_together", default=None)


async def run_batched[T](
    works: Sequence[Callable[[], Coroutine[Any, Any, T]]], read_many: ReadMany
) -> list[T]:
    """Run each function in its own task and return the results in order, or raise the first one's error."""
    return await _ReadBatcher(read_many).run(works)


def is_in_batch(read_many: ReadMany | None = None) -> bool:
    """Return whether the reads of the running task are batched, and go to the partition of `read_many` if given."""
    batcher = _current_batcher.get()
    return (
        batcher is not None
        and read_many in (None, batcher._read_many)
        and batcher.can_defer(asyncio.current_task())
    )


async def read_in_batch(method: str, payload: bytes) -> bytes | None:
    """Add a read to the batch and return the leader's response, or None if it must be sent individually.

    Call this only if `is_in_batch()`. Raises the leader's error.
    """
    batcher = _current_batcher.get()
    assert batcher is not None, "the caller has looked"
    result = await batcher.defer((method, payload))
    if isinstance(result, ThaiyyalError):
        raise result
    return result


class _ReadBatcher:
    """Runs the tasks of one batch and collects their reads."""

    def __init__(self, read_many: ReadMany) -> None:
        self._read_many = read_many
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._turns: deque[Callable[[], None]] = deque()
        """Callbacks that each start or resume one task."""
        self._deferred: dict[Caller | None, list[tuple[BatchedRead, asyncio.Future[BatchedResult]]]] = {}
        self._deferred_count = self._running = self._ended = 0
        self._changed = asyncio.Event()

    def can_defer(self, task: asyncio.Task[Any] | None) -> bool:
        return task in self._tasks

    def defer(self, read: BatchedRead) -> asyncio.Future[BatchedResult]:
        result: asyncio.Future[BatchedResult] = asyncio.get_running_loop().create_future()
        self._deferred.setdefault(current_caller(), []).append((read, result))
        self._deferred_count += 1
        self._running -= 1
        self._changed.set()
        return result

    async def run[T](self, works: Sequence[Callable[[], Coroutine[Any, Any, T]]]) -> list[T]:
        before = _current_batcher.set(self)
        self._turns.extend(partial(self._begin, work) for work in works)
        try:
            while self._ended < len(works):
                await self._advance()
            return [task.result() for task in self._tasks]
        finally:
            _current_batcher.reset(before)
            if left := [task for task in self._tasks if task.cancel()]:
                await asyncio.wait(left)

    async def _advance(self) -> None:
        free_slots = TASKS_PER_ITERATION - self._running
        if self._deferred_count >= READS_MAX or not (self._turns or self._running):
            await self._read()
        elif free_slots <= 0 or not self._turns:
            self._changed.clear()
            try:
                async with asyncio.timeout(_PATIENCE_S):
                    await self._changed.wait()
                return
            except TimeoutError:
                free_slots = TASKS_PER_ITERATION
                if not self._turns:  # the running tasks may be waiting for a suspended one
                    await self._read()
        for _ in range(min(free_slots, len(self._turns))):
            self._running += 1
            self._turns.popleft()()

    def _begin(self, work: Callable[[], Coroutine[Any, Any, Any]]) -> None:
        task = asyncio.create_task(work(), name="engine.together")
        task.add_done_callback(self._end)
        self._tasks[task] = None

    def _end(self, task: asyncio.Task[Any]) -> None:
        self._running -= 1
        self._ended += 1
        self._changed.set()

    async def _read(self) -> None:
        deferred, count = self._deferred, self._deferred_count
        if self._read_many is None or not count:
            return
        self._deferred, self._deferred_count = {}, 0
        results: list[BatchedResult]
        try:
            results = await self._read_many(
                [(by, [read for read, _ in each]) for by, each in deferred.items()]
            )
        except ThaiyyalError as error:
            results = [error] * count
        waiting = [future for each in deferred.values() for _, future in each]
        self._turns.extendleft(partial(_resolve, *each) for each in zip(waiting, results, strict=True))


def _resolve(future: asyncio.Future[BatchedResult], result: BatchedResult) -> None:
    if not future.done():  # its task may have stopped waiting
        future.set_result(result)
