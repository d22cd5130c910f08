"""Reports API calls that produced no command to the leader, in batches that are retried until accepted.

On a voter, the service also runs the jobs in `maintenance.py`.
"""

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
"""The interval between reports. Each report is one Raft log entry, however many calls it holds."""
RETRY_S: Final = 5.0
DRAIN_S: Final = 0.5
"""The time allowed at shutdown for the leader to record the last calls."""


class AuditReporter(BackgroundService):
    """Buffers this node's unreported calls and sends them to the leader."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service, including segment maintenance if the node has a coordinator."""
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
        """Queue a call for the audit log without blocking. `AuditCallBuffer` bounds the memory use."""
        self._buffer.add(call, self._loop.time())
        self._wake.set()

    async def run(self) -> None:
        """Report calls and run maintenance until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            if self._maintenance is not None:
                tasks.create_task(self._maintenance.run(), name="audit.custody")
            await self._report_loop()

    async def close(self) -> None:
        """Release the resources of the maintenance jobs."""
        if self._maintenance is not None:
            self._maintenance.close()

    def figures(self) -> Mapping[str, Any]:
        """Return the values of the audit log metrics."""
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
                    "could not record rejected calls in the audit log; will retry",
                    extra={"event": "audit.report_failed", "error": error.message},
                )
                self._wake.set()
                await asyncio.sleep(RETRY_S)

    async def _send(self) -> None:
        """Send one batch. A failed batch is resent unchanged, and newer calls wait for the next one."""
        async with self._send_lock:
            self._sending = self._sending or self._buffer.take()
            if self._sending:
                await self._call_leader(RecordAuditCalls(self._node_id, self._sending))
                self._sending = []
        if self._buffer:
            self._wake.set()

    async def drain(self, timeout_s: float = DRAIN_S) -> None:
        """Send the remaining calls, giving up if no leader accepts them in time."""
        with contextlib.suppress(TimeoutError, ThaiyyalError):
            async with asyncio.timeout(timeout_s):
                await self._send()
                await self._send()
