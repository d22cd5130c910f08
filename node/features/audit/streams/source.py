"""The audit log as all streams of a leader read it."""

from __future__ import annotations

import asyncio
from typing import Final
from weakref import WeakValueDictionary

from node.coordinator.audit_log.reader import AuditRecordRange
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.store.audit import ChainPosition
from node.features.audit.streams.formatter import parse_record_time

backlog_per_s_max: Final = 50_000
"""Records, of all streams together."""
_SHARED_MAX: Final = 4  # reads of about 1 MB at most


class AuditStreamSource:
    """Every coroutine raises what `AuditLog` does."""

    def __init__(self, leader: Coordinator) -> None:
        self._leader = leader
        self._shared: dict[int, AuditRecordRange] = {}
        self._reading: WeakValueDictionary[int, asyncio.Lock] = WeakValueDictionary()
        self._backlog_due = 0.0

    def now(self) -> float:
        """Cluster time."""
        return self._leader.cluster_clock.now()

    @property
    def head_number(self) -> int:
        """Of the last record, which may not be readable yet."""
        return self._leader.state.audit.number

    async def head(self) -> ChainPosition:
        """See AuditLog."""
        return await self._leader.audit_log.head(is_patient=True)

    async def read_new(self, after: int) -> AuditRecordRange:
        """What the store has behind this record; it is never flushed for that. Streams in step share one read."""
        # by place: who waits for an archive holds up no other
        async with self._reading.setdefault(after, asyncio.Lock()):
            read = self._shared.get(after) or await self._leader.audit_log.read(after, self.head_number)
            if read.texts:
                self._shared[after] = read
                if len(self._shared) > _SHARED_MAX:
                    del self._shared[next(iter(self._shared))]
            return read

    async def read_backlog(self, after: int, up_to: int) -> AuditRecordRange:
        """Of a backlog, when it is its turn."""
        time = asyncio.get_running_loop().time
        await asyncio.sleep(max(0.0, self._backlog_due - time()))
        read = await self._leader.audit_log.read(after, up_to)
        self._backlog_due = max(self._backlog_due, time()) + len(read.texts) / backlog_per_s_max
        return read

    async def time_after(self, after: int) -> float | None:
        """Of the first record behind this one that there still is; None while it cannot be read."""
        read = await self._leader.audit_log.read(after, after + 1)
        if read.start.number > after:
            read = await self._leader.audit_log.read(read.start.number, read.start.number + 1)
        return parse_record_time(read.texts[0]) / 1000 if read.texts else None
