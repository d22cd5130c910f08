"""Sends the emitted values of this node's runners to the leader, and reads streams there.

A value is sent at once. The values that arrive while a call is running form the next batch.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from contextlib import suppress
from functools import partial
from typing import Any, Final

from msgspec import msgpack
from msgspec.structs import replace

from node.cluster.background import BackgroundService, NodeContext
from node.cluster.rpc.wire import decoded
from node.errors import ThaiyyalError
from node.features.executions.step_logs.background import CALL_TIMEOUT_S, DRAIN_S, StepLogService
from node.features.executions.step_logs.lines import STREAM_SUFFIX, StepLine
from node.features.executions.streams.sequencer import APPEND, CACHE_S, FOLLOW, StreamSequencer, first_batch
from node.features.executions.streams.stream import DROPPED, GAP, StreamPage, StreamReadRequest
from node.worker.messages import LogLine
from thaiyyal.contract.emitted_values import stored_size

OUTBOX_BYTES_MAX: Final = 32 * 1024 * 1024
"""The size of the values that wait for a leader. Further values are dropped, and their readers get a gap."""
RETRY_S: Final = 0.1


class StreamService(BackgroundService):
    """Forwards the emitted values of one node. On the leader, it also orders those of the whole cluster."""

    def __init__(self, node: NodeContext) -> None:
        super().__init__(node)
        self._outbox: list[StepLine] = []
        self._outbox_bytes = 0
        self._number = time.time_ns() // 1000  # higher than before a restart
        self._receipts: deque[tuple[int, asyncio.Future[None]]] = (
            deque()
        )  # with the number of their last line
        self._gaps: set[str] = set()  # streams whose last line in the outbox is a gap
        self._has_pending = asyncio.Event()
        self._sequencer: StreamSequencer | None = None
        if node.coordinator is not None:
            logs, barrier = partial(node.service, StepLogService), node.coordinator.commands.read_barrier
            self._sequencer = StreamSequencer(
                node.node_id, node.calls, node.watch, node.voters, logs, barrier
            )

    def on_emitted(self, lines: list[LogLine]) -> asyncio.Future[None] | None:
        now = time.time()
        for given in lines:
            self._number += 1
            key = f"{given.execution_id}{STREAM_SUFFIX}"
            unique = {"cause": f"{self._node.node_id} {self._number}"}
            line = StepLine(
                "",
                self._number,
                now,
                key,
                given.step,
                given.path,
                given.attempt,
                given.stream,
                given.text,
                unique | given.fields,
            )
            if self._outbox_bytes < OUTBOX_BYTES_MAX:
                self._gaps.discard(key)
            elif key in self._gaps or self._outbox_bytes >= 2 * OUTBOX_BYTES_MAX:
                continue
            elif line.text:
                self._gaps.add(key)
                line = replace(line, stream=GAP, text=DROPPED, fields=unique)
            self._outbox.append(line)
            self._outbox_bytes += stored_size(line.text)
        if not self._receipts or self._receipts[-1][0] < self._outbox[-1].number:
            self._receipts.append((self._outbox[-1].number, asyncio.get_running_loop().create_future()))
        self._has_pending.set()
        return self._receipts[-1][1]

    async def run(self) -> None:
        while True:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._has_pending.wait(), CACHE_S)
            while batch := first_batch(self._outbox):
                try:
                    await self._call_leader(APPEND, batch, CALL_TIMEOUT_S)
                except ThaiyyalError:
                    await asyncio.sleep(RETRY_S)
                    continue
                del self._outbox[: len(batch)]
                self._outbox_bytes -= sum([stored_size(line.text) for line in batch])
                while self._receipts and self._receipts[0][0] <= batch[-1].number:
                    self._receipts.popleft()[1].set_result(None)
            self._gaps.clear()
            self._has_pending.clear()
            if self._sequencer is not None:
                self._sequencer.evict()

    async def drain(self) -> None:
        if self._receipts:
            await asyncio.wait([self._receipts[-1][1]], timeout=DRAIN_S)

    async def close(self) -> None:
        if self._sequencer is not None:
            await self._sequencer.close()

    async def read(self, execution_id: str, after: int, wait_s: float) -> StreamPage:
        """Return the next entries of a stream. Raises `ThaiyyalError`, for example when the leader changes."""
        request = StreamReadRequest(execution_id, after, wait_s)
        return decoded(await self._call_leader(FOLLOW, request, wait_s + CALL_TIMEOUT_S), StreamPage)

    async def _call_leader(self, method: str, request: Any, timeout_s: float) -> bytes:
        leader = await self._node.watch.wait(CALL_TIMEOUT_S)
        return await self._node.calls.call(leader, method, msgpack.encode(request), timeout_s=timeout_s)
