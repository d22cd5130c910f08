"""Many pieces of work of which each reads the leader, as the handlers for one level of a GraphQL query do.

They run a few at a time, so that no turn of the event loop gets long. One that wants to read is held back until all
others are, or have ended; then all their reads go to the leader as one call, behind one read barrier. The work itself
knows nothing of that: it calls `Engine.get` and `ask` as ever.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, TypeVar

from node.caller import Caller, current_caller
from node.errors import ThaiyyalError

T = TypeVar("T")

BatchedRead = tuple[str, bytes]
"""A method of the leader, and what it is asked."""
BatchedResult = bytes | ThaiyyalError | None
"""None: ask for this one alone."""
ReadMany = Callable[[list[tuple[Caller | None, list[BatchedRead]]]], Awaitable[list[BatchedResult]]]

TASKS_PER_ITERATION: Final = 8
"""Begin or go on in one turn of the loop; each takes some 0.1 ms."""
READS_MAX: Final = 2000
"""Of one call; more are several."""
_PATIENCE_S: Final = 0.025
"""For those that wait for something else, as for the lines of a voter that is down: then others go on beside them."""

_current_batcher: ContextVar[_ReadBatcher | None] = ContextVar("thaiyyal_together", default=None)


async def run_batched(
    works: Sequence[Callable[[], Coroutine[Any, Any, T]]], read_many: ReadMany | None
) -> list[T]:
    """What each gives, in order; each has a task of its own. Raises what the first of them raises. Without `read_many`
    each reads by itself."""
    return await _ReadBatcher(read_many).run(works)


def is_in_batch() -> bool:
    """Is the running task such a piece of work?"""
    batcher = _current_batcher.get()
    return batcher is not None and batcher.can_defer(asyncio.current_task())


async def read_in_batch(method: str, payload: bytes) -> bytes | None:
    """For one that `is_among_others`: the leader's answer; None: ask by yourself. Raises what the leader raises."""
    batcher = _current_batcher.get()
    assert batcher is not None, "the caller has looked"
    result = await batcher.defer((method, payload))
    if isinstance(result, ThaiyyalError):
        raise result
    return result


class _ReadBatcher:
    """Owner of the tasks."""

    def __init__(self, read_many: ReadMany | None) -> None:
        self._read_many = read_many
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._turns: deque[Callable[[], None]] = deque()
        """Each lets one task begin, or go on."""
        self._deferred: dict[Caller | None, list[tuple[BatchedRead, asyncio.Future[BatchedResult]]]] = {}
        self._deferred_count = self._running = self._ended = 0
        self._changed = asyncio.Event()

    def can_defer(self, task: asyncio.Task[Any] | None) -> bool:
        return self._read_many is not None and task in self._tasks

    def defer(self, read: BatchedRead) -> asyncio.Future[BatchedResult]:
        result: asyncio.Future[BatchedResult] = asyncio.get_running_loop().create_future()
        self._deferred.setdefault(current_caller(), []).append((read, result))
        self._deferred_count += 1
        self._running -= 1
        self._changed.set()
        return result

    async def run(self, works: Sequence[Callable[[], Coroutine[Any, Any, T]]]) -> list[T]:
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
                if not self._turns:  # those that run may wait for one that is held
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
    if not future.done():  # else its task has given up waiting
        future.set_result(result)
