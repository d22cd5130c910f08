"""Tracks the last error of each connection.

Each node remembers its own errors and reports them to every new leader. They are not replicated.
"""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import Final

from cachetools import FIFOCache
from msgspec import Struct, msgpack

from node.cluster.background import NodeContext
from node.cluster.rpc.leader_client import LeaderClient
from node.errors import ThaiyyalError
from node.schema.json_fields import Internal, NullIfEmpty, Timestamp

REPORT: Final = "connections.tell"
ERRORS: Final = "connections.errors"

last_errors_max: Final = 20_000
"""The limit on errors that a node remembers, or a leader for all nodes. The oldest is evicted."""
_BATCH_SIZE: Final = 500
_PAUSE_S: Final = 1.0
_TIMEOUT_S: Final = 5.0


class LastConnectionError(Struct, frozen=True, array_like=True):
    """An error of the connection revision with this `stamp`. `at` is the wall-clock time on its node."""

    stamp: Internal[str]
    at: Timestamp
    node: str
    code: str
    text: str
    field: NullIfEmpty[str]


_Report = list[tuple[str, str, LastConnectionError | None]]


class ConnectionErrorTracker:
    """Holds this node's last connection errors and, on the leader, those of all nodes."""

    def __init__(self, node: NodeContext, leader_client: LeaderClient) -> None:
        self._leader_client = leader_client
        self._coordinator = node.coordinator
        self._own: FIFOCache[tuple[str, str], LastConnectionError] = FIFOCache(last_errors_max)
        self._unreported: set[tuple[str, str]] = set()
        # by tenant, name, node
        self._reported: FIFOCache[tuple[str, str, str], LastConnectionError] = FIFOCache(last_errors_max)
        self._wake = asyncio.Event()
        self._report_lock = asyncio.Lock()
        node.watch.add_listener(self._leader_changed)
        if node.coordinator is not None:
            node.calls.serve(REPORT, self._on_report)
            node.calls.serve(ERRORS, self._on_errors)

    def has_error(self, tenant: str, name: str) -> bool:
        """Return whether the last use of the connection on this node failed."""
        return (tenant, name) in self._own

    def record(self, tenant: str, name: str, error: LastConnectionError | None) -> None:
        """Record the outcome of using a connection. None means success."""
        self._own.pop((tenant, name), None)
        if error is not None:
            self._own[tenant, name] = error
        if len(self._unreported) < last_errors_max:
            self._unreported.add((tenant, name))
        self._wake.set()

    async def run(self) -> None:
        """Report changes to the leader until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            await self.report()
            await asyncio.sleep(_PAUSE_S)

    async def report(self) -> None:
        """Send a batch of unreported changes to the leader. If that fails, they are sent later."""
        async with self._report_lock:
            if keys := list(islice(self._unreported, _BATCH_SIZE)):
                self._unreported.difference_update(keys)
                try:
                    await self._call_leader(REPORT, [(*key, self._own.get(key)) for key in keys])
                except ThaiyyalError:
                    self._unreported.update(keys)
        if self._unreported:
            self._wake.set()

    async def newest(self, tenant: str, stamps: dict[str, str]) -> dict[str, LastConnectionError]:
        """Return the latest errors of the connections' current revisions, by name. Raises `ThaiyyalError`."""
        return msgpack.decode(
            await self._call_leader(ERRORS, (tenant, stamps)), type=dict[str, LastConnectionError]
        )

    async def _call_leader(self, method: str, what: object) -> bytes:
        return await self._leader_client.call(
            method, msgpack.encode(what), patience_s=_TIMEOUT_S, repeatable=True
        )

    def _leader_changed(self, leader_id: str | None, term: int) -> None:
        self._reported.clear()
        if self._own:
            self._unreported.update(self._own)
            self._wake.set()

    async def _on_report(self, caller: str, payload: bytes) -> bytes:
        for tenant, name, error in msgpack.decode(payload, type=_Report):
            self._reported.pop((tenant, name, caller), None)
            if error is not None:
                self._reported[tenant, name, caller] = error
        return b""

    async def _on_errors(self, caller: str, payload: bytes) -> bytes:
        assert self._coordinator is not None
        tenant, stamps = msgpack.decode(payload, type=tuple[str, dict[str, str]])
        up = self._coordinator.leader.scheduler.workers
        return msgpack.encode(
            {
                name: error
                for (owner, name, node), error in self._reported.items()
                if owner == tenant and stamps.get(name) == error.stamp and node in up
            }
        )
