"""Commands on their way through a running leader: into an entry of the log, and on until that is applied."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from time import perf_counter
from typing import Any

from raft.errors import RaftError
from raft.machine import RaftCounters, RaftMeter
from raft.messages import encode_commands
from raft.settings import Settings

COMMAND_OVERHEAD_BYTES = 5
"""Of msgpack, around one command."""


class ProposalQueue:
    """Every command that was taken gets one answer: what `apply` returned for it, or an error."""

    def __init__(self, settings: Settings, counters: RaftCounters, meter: RaftMeter | None) -> None:
        self._settings = settings
        self._counters = counters
        self._meter = meter
        self._loop = asyncio.get_running_loop()
        self.queue: deque[tuple[bytes, asyncio.Future[Any]]] = deque()
        """Commands that are in no entry yet, and who waits for them."""
        self.queued_bytes = 0
        self.waiting: deque[tuple[int, float, list[asyncio.Future[Any]]]] = deque()
        """(index, when appended, who waits for its commands' results), ascending."""

    def add(self, command: bytes) -> asyncio.Future[Any]:
        """The last of the queue. Its bounds are the caller's to keep."""
        future: asyncio.Future[Any] = self._loop.create_future()
        self.queue.append((command, future))
        self.queued_bytes += len(command) + COMMAND_OVERHEAD_BYTES
        return future

    def pack(self, first_index: int, budget_bytes: int) -> list[bytes]:
        """Turn what waits into entries, the first of them at `first_index`: as many commands to an entry as its bounds
        allow. Returns the entries' payloads."""
        queue, settings = self.queue, self._settings
        count_max, bytes_max = settings.commands_per_entry_max, settings.entry_bytes_max
        payloads: list[bytes] = []
        now = perf_counter()
        while queue and budget_bytes > 0:
            commands: list[bytes] = []
            futures: list[asyncio.Future[Any]] = []
            size = COMMAND_OVERHEAD_BYTES
            while queue and len(commands) < count_max:
                command, future = queue[0]
                size += len(command) + COMMAND_OVERHEAD_BYTES
                if size > bytes_max and commands:
                    break
                queue.popleft()
                commands.append(command)
                futures.append(future)
            payload = encode_commands(commands)
            budget_bytes -= len(payload)
            self.waiting.append((first_index + len(payloads), now, futures))
            payloads.append(payload)
            self._counters.proposals += len(commands)
        self.queued_bytes = (
            sum([len(command) + COMMAND_OVERHEAD_BYTES for command, _ in queue]) if queue else 0
        )
        return payloads

    def wait(self, index: int) -> asyncio.Future[Any]:
        """For an entry without commands, the last one of the log."""
        future: asyncio.Future[Any] = self._loop.create_future()
        self.waiting.append((index, perf_counter(), [future]))
        return future

    def resolve_next(self, results: Sequence[object]) -> None:
        """The first entry that is waited for was applied."""
        _, since, futures = self.waiting.popleft()
        took = perf_counter() - since
        self._counters.commit_latency_s += (took - self._counters.commit_latency_s) * 0.1
        if self._meter is not None:
            self._meter.committed(took)
        for future, result in zip(futures, results, strict=True):
            if not future.done():
                future.set_result(result)

    def reject_queued(self, error: RaftError) -> None:
        """What is in no entry never will be."""
        fail_futures([future for _, future in self.queue], error)
        self.queue.clear()
        self.queued_bytes = 0

    def fail_in_flight(self, make_error: Callable[[int], RaftError]) -> None:
        """Nobody here will know what becomes of the entries: `unknown(index)` says so."""
        waiting, self.waiting = self.waiting, deque()
        for index, _, futures in waiting:
            fail_futures(futures, make_error(index))


def fail_futures(futures: Iterable[asyncio.Future[Any]], error: BaseException) -> None:
    """The error for all who still wait."""
    for future in futures:
        if not future.done():
            future.set_exception(error)
