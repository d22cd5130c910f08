"""Tracks commands on the leader from their proposal until they are applied."""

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
"""The msgpack overhead per command."""


class ProposalQueue:
    """Batches commands into entries, and resolves each command once, with its `apply` result or an error."""

    def __init__(self, settings: Settings, counters: RaftCounters, meter: RaftMeter | None) -> None:
        self._settings = settings
        self._counters = counters
        self._meter = meter
        self._loop = asyncio.get_running_loop()
        self.queue: deque[tuple[bytes, asyncio.Future[Any]]] = deque()
        """Commands that are not yet in an entry, with their futures."""
        self.queued_bytes = 0
        self.waiting: deque[tuple[int, float, list[asyncio.Future[Any]]]] = deque()
        """Appended entries that are not yet applied, as (index, append time, futures), in index order."""

    def add(self, command: bytes) -> asyncio.Future[Any]:
        """Queue `command` and return its future. The caller enforces the queue limits."""
        future: asyncio.Future[Any] = self._loop.create_future()
        self.queue.append((command, future))
        self.queued_bytes += len(command) + COMMAND_OVERHEAD_BYTES
        return future

    def pack(self, first_index: int, budget_bytes: int) -> list[bytes]:
        """Batch queued commands into entries that start at `first_index`, and return their payloads.

        Each entry holds as many commands as its limits allow. Batching stops when `budget_bytes` is used up.
        """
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
        """Return a future for the entry at `index`, which must be the newest entry and have no commands."""
        future: asyncio.Future[Any] = self._loop.create_future()
        self.waiting.append((index, perf_counter(), [future]))
        return future

    def resolve_next(self, results: Sequence[object]) -> None:
        """Resolve the futures of the oldest waiting entry, which has just been applied."""
        _, since, futures = self.waiting.popleft()
        took = perf_counter() - since
        self._counters.commit_latency_s += (took - self._counters.commit_latency_s) * 0.1
        if self._meter is not None:
            self._meter.committed(took)
        for future, result in zip(futures, results, strict=True):
            if not future.done():
                future.set_result(result)

    def reject_queued(self, error: RaftError) -> None:
        """Fail all commands that are not yet in an entry. They will never be appended."""
        fail_futures([future for _, future in self.queue], error)
        self.queue.clear()
        self.queued_bytes = 0

    def fail_in_flight(self, make_error: Callable[[int], RaftError]) -> None:
        """Fail each appended entry's futures with `make_error(index)`, because its outcome is unknown."""
        waiting, self.waiting = self.waiting, deque()
        for index, _, futures in waiting:
            fail_futures(futures, make_error(index))


def fail_futures(futures: Iterable[asyncio.Future[Any]], error: BaseException) -> None:
    """Set `error` on every future that is still pending."""
    for future in futures:
        if not future.done():
            future.set_exception(error)
