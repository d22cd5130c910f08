"""Orders the values of all streams on the leader, stores them on a majority of the voters, and serves readers.

A reader sees a value only after a majority has stored it. A new leader loads a stream from a majority, so it knows
every offset that a reader can have.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from math import inf
from typing import Final
from weakref import WeakValueDictionary

from msgspec import Struct, msgpack

from node.cluster.leader_watch import LeaderWatch
from node.cluster.rpc.wire import decoded
from node.errors import NotLeader, ThaiyyalError, Unavailable
from node.features.executions.step_logs.background import BATCH_BYTES_MAX, CALL_TIMEOUT_S, StepLogService
from node.features.executions.step_logs.lines import (
    READ,
    STREAM_SUFFIX,
    GatheredStepLogs,
    StepLine,
    StepLogReadRequest,
    StepLogReadResult,
)
from node.features.executions.streams.stream import Stream, StreamPage, StreamReadRequest
from node.peers.rpc import PeerRpc
from thaiyyal.contract.emitted_values import stored_size

APPEND: Final = "streams.append"
"""Sends lines to the leader, which responds when a majority of the voters has stored them."""
COPY: Final = "streams.copy"
"""Sends a `StreamCopy` from the leader to a voter."""
FOLLOW: Final = "streams.follow"
"""Reads a stream at the leader: `StreamReadRequest` -> `StreamPage`."""

CACHE_BYTES_MAX: Final = 128 * 1024 * 1024
"""The memory for the streams that were used most recently. Any other stream is loaded again."""
CACHE_S: Final = 60.0
"""The time for which an unused stream stays in memory."""
SETTLE_S: Final = 1.0
"""The time that workers get to send their values to a new leader, before it declares any stream complete."""


class StreamCopy(Struct, frozen=True, array_like=True):
    """Lines for a voter to store. With `is_repair`, they are from an earlier leader, and may have been erased since."""

    term: int
    lines: list[StepLine]
    is_repair: bool = False


@dataclass(eq=False)
class _CachedStream:
    key: str
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    stream: Stream = field(default_factory=Stream)
    origin: GatheredStepLogs = field(default_factory=lambda: GatheredStepLogs([]))
    version: tuple[int, int] | None = None  # the term and the store's revision for which it is valid
    used_at: float = 0.0
    counted_bytes: int = 0


class StreamSequencer:
    """Serves the calls about streams on a node that stores step logs."""

    def __init__(
        self,
        node_id: str,
        calls: PeerRpc,
        watch: LeaderWatch,
        voters: Callable[[], frozenset[str]],
        logs: Callable[[], StepLogService],
        read_barrier: Callable[[], Awaitable[None]],
    ) -> None:
        self._node_id = node_id
        self._calls = calls
        self._watch = watch
        self._voters = voters
        self._logs = logs
        self._read_barrier = read_barrier
        self._in_use: WeakValueDictionary[str, _CachedStream] = WeakValueDictionary()
        self._recent: dict[str, _CachedStream] = {}  # least recently used first
        self._recent_bytes = 0
        self._wakeups: WeakValueDictionary[str, asyncio.Event] = WeakValueDictionary()
        self._unfinished_calls: set[asyncio.Task[bytes | None]] = set()
        self._leader_changed_at = -inf
        watch.add_listener(self._on_leader_change)
        calls.serve(APPEND, self._on_append)
        calls.serve(COPY, self._on_copy)
        calls.serve(FOLLOW, self._on_follow)

    def _on_leader_change(self, leader_id: str | None, term: int) -> None:
        self._leader_changed_at = time.monotonic()
        while self._wakeups:
            self._wakeups.popitem()[1].set()

    async def close(self) -> None:
        """Cancel the calls to slow voters."""
        for call in self._unfinished_calls:
            call.cancel()
        await asyncio.gather(*self._unfinished_calls, return_exceptions=True)

    async def _on_append(self, caller: str, payload: bytes) -> bytes:
        by_key = defaultdict[str, list[StepLine]](list)
        for line in decoded(payload, list[StepLine]):
            by_key[line.execution_id].append(line)
        streams = [self._cached(key) for key in sorted(by_key)]
        async with AsyncExitStack() as locks:
            for cached in streams:
                await locks.enter_async_context(cached.lock)
            version, now = self._version(), time.time()
            loads = [self._load(cached, version) for cached in streams if cached.version != version]
            for error in await asyncio.gather(*loads, return_exceptions=True):
                if error is not None:
                    raise error
            new: list[StepLine] = []
            for cached in streams:
                cached.version = None  # If the copy fails, the stream is loaded again.
                new += filter(
                    None, [cached.stream.append(each, now, version[0]) for each in by_key[cached.key]]
                )
            if new:
                await self._call_majority(COPY, StreamCopy(version[0], new))
            for cached in streams:
                cached.version = version
                self._retain(cached)
                if (wakeup := self._wakeups.pop(cached.key, None)) is not None:
                    wakeup.set()
        return b""

    async def _on_copy(self, caller: str, payload: bytes) -> bytes:
        copy, logs = decoded(payload, StreamCopy), self._logs()
        if copy.term < self._watch.term:
            raise NotLeader(f"node {caller} is no longer the leader")
        await logs.add(await logs.missing_lines(copy.lines) if copy.is_repair else copy.lines)
        return b""

    async def _on_follow(self, caller: str, payload: bytes) -> bytes:
        request = decoded(payload, StreamReadRequest)
        key = request.execution_id + STREAM_SUFFIX
        if not request.wait_s:  # The reader concludes from an empty page that the stream is complete.
            await asyncio.sleep(self._leader_changed_at + SETTLE_S - time.monotonic())
            await self._read_barrier()
        wakeup = self._wakeups.setdefault(key, asyncio.Event())
        page = await self._page(key, request.after)
        if not page.entries and request.wait_s:
            with suppress(TimeoutError):
                await asyncio.wait_for(wakeup.wait(), request.wait_s)
            page = await self._page(key, request.after)
        return msgpack.encode(page)

    async def _page(self, key: str, after: int) -> StreamPage:
        cached = self._cached(key)
        async with cached.lock:
            if cached.version != (version := self._version()):
                await self._load(cached, version)
            self._retain(cached)
            entries, is_continuous = cached.stream.entries_after(after, BATCH_BYTES_MAX)
            return StreamPage(entries, None if is_continuous else cached.origin)

    def _version(self) -> tuple[int, int]:
        if self._watch.leader_id != self._node_id:
            raise NotLeader("this node is not the leader")
        return self._watch.term, self._logs().revision

    async def _load(self, cached: _CachedStream, version: tuple[int, int]) -> None:
        responses = await self._call_majority(READ, StepLogReadRequest(cached.key))
        own, *others = copies = [decoded(response, StepLogReadResult) for response in responses]
        lines = own.lines
        if theirs := [line for copy in others for line in copy.lines]:
            lines = lines + await self._logs().missing_lines(theirs)
        stream = Stream(lines)
        # The previous leader may have failed while it copied its last lines.
        on_all = set.intersection(*[{line.number for line in copy.lines} for copy in copies])
        rare = [entry.line for entry in reversed(stream.entries) if entry.line.number not in on_all]
        if rare:
            await self._call_majority(COPY, StreamCopy(version[0], first_batch(rare), is_repair=True))
        cached.stream, cached.version = stream, version
        cached.origin = GatheredStepLogs(
            [entry.line for entry in stream.entries[:1]],
            [copy.coverage for copy in copies if copy.coverage.since < inf],  # A new voter notes it later.
            any(copy.is_reclassified for copy in copies),
        )

    async def _call_majority(self, method: str, request: Struct) -> list[bytes]:
        """Call all voters, and return this node's response and those that complete a majority."""
        payload, voters = msgpack.encode(request), self._voters()
        calls = [
            asyncio.create_task(self._try_call(voter, method, payload)) for voter in voters - {self._node_id}
        ]
        for call in calls:
            self._unfinished_calls.add(call)
            call.add_done_callback(self._unfinished_calls.discard)
        responses = [await self._calls.call(self._node_id, method, payload, timeout_s=CALL_TIMEOUT_S)]
        while len(responses) <= len(voters) // 2:
            if not calls:
                raise Unavailable(
                    "most voters cannot store or read streams; check their disks and connections"
                )
            done, waiting = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
            responses += [response for call in done if (response := call.result()) is not None]
            calls = list(waiting)
        return responses

    async def _try_call(self, voter: str, method: str, payload: bytes) -> bytes | None:
        with suppress(ThaiyyalError):
            if self._calls.reaches(voter):  # Otherwise, calls would pile up while a voter is down.
                return await self._calls.call(voter, method, payload, timeout_s=CALL_TIMEOUT_S)
        return None

    def _cached(self, key: str) -> _CachedStream:
        return self._in_use.get(key) or self._in_use.setdefault(key, _CachedStream(key))

    def _retain(self, cached: _CachedStream) -> None:
        if self._recent.pop(cached.key, None) is not None:
            self._recent_bytes -= cached.counted_bytes
        cached.used_at, cached.counted_bytes = time.monotonic(), cached.stream.memory_bytes
        self._recent[cached.key] = cached
        self._recent_bytes += cached.counted_bytes
        self.evict()

    def evict(self) -> None:
        """Remove the streams from memory that have not been used recently, or that exceed its limit."""
        while (oldest := next(iter(self._recent.values()), None)) is not None and (
            self._recent_bytes > CACHE_BYTES_MAX or oldest.used_at < time.monotonic() - CACHE_S
        ):
            self._recent_bytes -= self._recent.pop(oldest.key).counted_bytes


def first_batch(lines: Sequence[StepLine]) -> list[StepLine]:
    """Return as many of the first lines as fit into one message."""
    size = 0
    for count, line in enumerate(lines):
        size += stored_size(line.text)
        if size > BATCH_BYTES_MAX and count:
            return list(lines[:count])
    return list(lines)
