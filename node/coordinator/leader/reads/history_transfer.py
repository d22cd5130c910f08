"""Serves this node's history to other nodes, and sets up the copying of history that it lacks."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

import msgspec

from node.coordinator.state.state import encode_execution
from node.coordinator.state.store.history_copy import (
    FetchPage,
    FetchRecord,
    HistoryCopier,
    chunks_of,
    encode_record,
    requested_log_index,
    serve_page,
)
from node.coordinator.state.tables import encode as encode_control
from node.errors import RequestInvalid, Unavailable

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

log = logging.getLogger(__name__)


def set_history_sources(coordinator: Coordinator, fetch_page: FetchPage, fetch_record: FetchRecord) -> None:
    """Set the sources of missing history. Call this before `serve()`.

    `fetch_page` calls `history_page` on a node with a complete history. `fetch_record` calls `history_record` on any
    node that has the record, and returns None if none does.
    """
    coordinator._copier = HistoryCopier(
        coordinator.stores,
        fetch_page,
        coordinator.settings,
        now=coordinator.cluster_clock.now,
        sleep=asyncio.sleep,
    )
    coordinator.fetch_record = fetch_record


async def history_page(coordinator: Coordinator, request: bytes) -> bytes:
    """Return a page of history for another node. Raises Unavailable or RequestInvalid."""
    try:
        index = requested_log_index(request)
        await wait_history(coordinator, index)
        return await serve_page(request, coordinator.stores, coordinator.settings)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise RequestInvalid(f"not a request for a page of history: {error}", status=400) from error


async def wait_history(coordinator: Coordinator, index: int) -> None:
    """Wait until history.db has all executions that ended up to log entry `index`. Raises Unavailable."""
    if coordinator.stores.history_index >= index:
        return
    if coordinator.replica.applied_index < index:
        text = f"this node has applied entry {coordinator.replica.applied_index}, {index} is asked for"
        raise Unavailable(text)
    try:
        async with asyncio.timeout(coordinator.settings.history_source_wait_s):
            while coordinator.stores.history_index < index:
                if coordinator.stores.is_flushing:
                    await coordinator.stores.wait_flushed()
                else:
                    await coordinator.replica.flush()
    except TimeoutError:
        raise Unavailable("the store of this node is behind; ask again") from None


async def history_record(coordinator: Coordinator, execution_id: str) -> bytes | None:
    """Return the record of an ended execution for another node, or None if this node does not have it."""
    ended = coordinator.stores.ended_in_memory(execution_id)
    if ended is not None:
        return encode_record(encode_execution(ended.execution), encode_control(ended.definition.plan))
    record = await coordinator.stores.read_history(lambda history: history.record(execution_id))
    return encode_record(*record) if record is not None else None


async def stream_history_page(coordinator: Coordinator, caller: str, request: bytes) -> AsyncIterator[bytes]:
    """Stream `history_page` in frame-sized chunks. This is a handler for node.peers.rpc."""
    for chunk in chunks_of(await coordinator.history_page(request)):
        yield chunk


async def stream_history_record(
    coordinator: Coordinator, caller: str, execution_id: bytes
) -> AsyncIterator[bytes]:
    """Stream `history_record` in chunks. The stream is empty if there is no record."""
    for chunk in chunks_of(await coordinator.history_record(execution_id.decode("utf-8", "replace")) or b""):
        yield chunk


async def give_up_missing_history(coordinator: Coordinator) -> None:
    """Treat the history as complete despite its gap. An operator does this when no node has the missing part."""
    log.warning("missing history is given up", extra={"event": "coordinator.history_given_up"})
    await coordinator.stores.close_gap()
