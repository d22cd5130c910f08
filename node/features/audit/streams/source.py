"""The audit log reader that all streams on a leader share."""

from __future__ import annotations

import asyncio
from typing import Final
from weakref import WeakValueDictionary

from cachetools import FIFOCache

from node.coordinator.coordinator import Coordinator
from node.coordinator.state.store.audit import ChainPosition
from node.features.audit.storage.reader import AuditLog, AuditRecordRange
from node.features.audit.storage.stubs import parse_record_time

backlog_per_s_max: Final = 50_000
"""The limit on backlog records per second, across all streams."""
_SHARED_MAX: Final = 4  # Cached reads, each of at most about 1 MB.


class AuditStreamSource:
    """Shares and rate-limits reads of the audit log. Errors from `AuditLog` propagate."""

    def __init__(self, leader: Coordinator) -> None:
        self._leader = leader
        self._shared: FIFOCache[int, AuditRecordRange] = FIFOCache(_SHARED_MAX)
        self._reading: WeakValueDictionary[int, asyncio.Lock] = WeakValueDictionary()
        self._backlog_due = 0.0

    def now(self) -> float:
        """Return the cluster time."""
        return self._leader.cluster_clock.now()

    @property
    def head_number(self) -> int:
        """The number of the newest record, which may not be readable yet."""
        return self._leader.state.audit.number

    async def head(self) -> ChainPosition:
        """Wait until the newest record is readable, and return its position."""
        return await self._leader.singleton(AuditLog).head(is_patient=True)

    async def read(self, after: int, up_to: int) -> AuditRecordRange:
        """Read records like `AuditLog.read`."""
        return await self._leader.singleton(AuditLog).read(after, up_to)

    async def read_new(self, after: int) -> AuditRecordRange:
        """Read the stored records that follow `after`, without forcing a flush. Streams at one position
        share the read.
        """
        # Lock per position, so that a stream that waits for an archive does not block the others.
        async with self._reading.setdefault(after, asyncio.Lock()):
            read = self._shared.get(after) or await self.read(after, self.head_number)
            if read.texts:
                self._shared[after] = read
            return read

    async def read_backlog(self, after: int, up_to: int) -> AuditRecordRange:
        """Read backlog records, waiting for the shared rate limit."""
        time = asyncio.get_running_loop().time
        await asyncio.sleep(max(0.0, self._backlog_due - time()))
        read = await self.read(after, up_to)
        self._backlog_due = max(self._backlog_due, time()) + len(read.texts) / backlog_per_s_max
        return read

    async def time_after(self, after: int) -> float | None:
        """Return the time of the first surviving record that follows `after`, or None if it is not readable yet."""
        read = await self.read(after, after + 1)
        if read.start.number > after:
            read = await self.read(read.start.number, read.start.number + 1)
        return parse_record_time(read.texts[0]) / 1000 if read.texts else None
