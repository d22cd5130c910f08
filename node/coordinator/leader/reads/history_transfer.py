"""Serves this node's history to other nodes, and sets up the copying of history that it lacks."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator

import msgspec

from node.coordinator.clock import ClusterClock
from node.coordinator.replica import Replica
from node.coordinator.settings import Settings
from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.store.history_copy import (
    FetchPage,
    FetchRecord,
    HistoryCopier,
    chunks_of,
    encode_record,
    requested_log_index,
    serve_page,
)
from node.coordinator.state.store.stores import Stores
from node.coordinator.state.tables import encode as encode_control
from node.errors import RequestInvalid, Unavailable

log = logging.getLogger(__name__)


class HistoryTransfer:
    """Exchanges the records of ended executions with other nodes."""

    def __init__(
        self, replica: Replica, stores: Stores, settings: Settings, cluster_clock: ClusterClock
    ) -> None:
        self._replica = replica
        self._stores = stores
        self._settings = settings
        self._cluster_clock = cluster_clock
        self.copier: HistoryCopier | None = None
        self.fetch_record: FetchRecord | None = None

    def set_sources(self, fetch_page: FetchPage, fetch_record: FetchRecord) -> None:
        """Set the sources of missing history. Call this before `Coordinator.serve()`.

        `fetch_page` calls `page` on a node with a complete history. `fetch_record` calls `record` on any
        node that has the record, and returns None if none does.
        """
        self.copier = HistoryCopier(
            self._stores,
            fetch_page,
            self._settings,
            now=self._cluster_clock.now,
            sleep=asyncio.sleep,
        )
        self.fetch_record = fetch_record

    async def page(self, request: bytes) -> bytes:
        """Return a page of history for another node. Raises Unavailable or RequestInvalid."""
        try:
            index = requested_log_index(request)
            await self.wait_stored(index)
            return await serve_page(request, self._stores, self._settings)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise RequestInvalid(f"not a request for a page of history: {error}", status=400) from error

    async def wait_stored(self, index: int) -> None:
        """Wait until history.db has all executions that ended up to log entry `index`. Raises Unavailable."""
        if self._stores.history_index >= index:
            return
        if self._replica.applied_index < index:
            text = (
                f"this node has applied entry {self._replica.applied_index}, but entry {index} was requested"
            )
            raise Unavailable(text)
        try:
            async with asyncio.timeout(self._settings.history_source_wait_s):
                while self._stores.history_index < index:
                    if self._stores.is_flushing:
                        await self._stores.wait_flushed()
                    else:
                        await self._replica.flush()
        except TimeoutError:
            raise Unavailable("the store of this node is lagging; try again") from None

    async def record(self, execution_id: str) -> bytes | None:
        """Return the record of an ended execution for another node, or None if this node does not have it."""
        ended = self._stores.ended_in_memory(execution_id)
        if ended is not None:
            return encode_record(encode_execution(ended.execution), encode_control(ended.definition.plan))
        record = await self._stores.read_history(lambda history: history.record(execution_id))
        return encode_record(*record) if record is not None else None

    async def stream_page(self, caller: str, request: bytes) -> AsyncIterator[bytes]:
        """Stream `page` in frame-sized chunks. This is a handler for node.peers.rpc."""
        for chunk in chunks_of(await self.page(request)):
            yield chunk

    async def stream_record(self, caller: str, execution_id: bytes) -> AsyncIterator[bytes]:
        """Stream `record` in chunks. The stream is empty if there is no record."""
        for chunk in chunks_of(await self.record(execution_id.decode("utf-8", "replace")) or b""):
            yield chunk

    async def give_up_missing(self) -> None:
        """Treat the history as complete despite its gap. An operator does this when no node has the missing part."""
        log.warning("gave up copying the missing history", extra={"event": "coordinator.history_given_up"})
        await self._stores.close_gap()
