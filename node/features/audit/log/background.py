"""From this node to the leader: calls that left no command, gathered for a moment, sent until they are taken. And on a
voter all that custody.py does."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Mapping
from typing import Any, Final, Self

from node.cluster.background import BackgroundService, NodeContext
from node.cluster.rpc.queries import LeaderCaller
from node.coordinator.state.audit.audit_records import ReportedCall
from node.errors import ThaiyyalError
from node.features.audit.log.call_buffer import AuditCallBuffer
from node.features.audit.log.maintenance import AuditMaintenance
from node.features.audit.log.queries import RecordAuditCalls
from node.features.audit.log.status import collect_audit_metrics

log = logging.getLogger(__name__)

GATHER_S: Final = 1.0
"""Between reports: one entry of the log each, whatever is refused meanwhile."""
RETRY_S: Final = 5.0
DRAIN_S: Final = 0.5
"""At a stop: for the leader to record the calls that were refused last."""


class AuditReporter(BackgroundService):
    """Owner of what this node still has to tell."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """See Part."""
        service = cls(node.node_id, node.call_leader)
        if node.coordinator is not None:
            service._maintenance = AuditMaintenance(node, node.coordinator)
        return service

    def __init__(self, node_id: str, call_leader: LeaderCaller, *, gather_s: float = GATHER_S) -> None:
        self._node_id = node_id
        self._call_leader = call_leader
        self._gather_s = gather_s
        self._buffer = AuditCallBuffer()
        self._sending: list[ReportedCall] = []
        self._send_lock = asyncio.Lock()
        self._wake = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._maintenance: AuditMaintenance | None = None

    def on_audit_event(self, call: ReportedCall) -> None:
        """Never waits, and is bounded: see Reports."""
        self._buffer.add(call, self._loop.time())
        self._wake.set()

    async def run(self) -> None:
        """Until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            if self._maintenance is not None:
                tasks.create_task(self._maintenance.run(), name="audit.custody")
            await self._report_loop()

    async def close(self) -> None:
        """See Part."""
        if self._maintenance is not None:
            self._maintenance.close()

    def figures(self) -> Mapping[str, Any]:
        """See Part."""
        return collect_audit_metrics(self._maintenance) if self._maintenance is not None else {}

    async def _report_loop(self) -> None:
        while True:
            await self._wake.wait()
            await asyncio.sleep(self._gather_s)
            self._wake.clear()
            try:
                await self._send()
            except ThaiyyalError as error:
                log.warning(
                    "refused calls cannot be recorded now; it will be tried again",
                    extra={"event": "audit.report_failed", "error": error.message},
                )
                self._wake.set()
                await asyncio.sleep(RETRY_S)

    async def _send(self) -> None:
        """What was not taken is sent again as it was; what came meanwhile waits for the next report."""
        async with self._send_lock:
            self._sending = self._sending or self._buffer.take()
            if self._sending:
                await self._call_leader(RecordAuditCalls(self._node_id, self._sending))
                self._sending = []
        if self._buffer:
            self._wake.set()

    async def drain(self, timeout_s: float = DRAIN_S) -> None:
        """Tell the rest, if somebody leads."""
        with contextlib.suppress(TimeoutError, ThaiyyalError):
            async with asyncio.timeout(timeout_s):
                await self._send()
                await self._send()
