"""Fills the gap in `history.db` by copying pages from a node whose history is complete.

A replica that installed a snapshot never saw the executions that ended before it. `HistoryCopier` requests them, newest
first, and `serve_page` responds. Each page is committed with the new position, so copying resumes after a crash.
Existing rows are unchanged unless they have been encrypted since (rewritten.py). The audit log is copied next, and then
the recordings, including those of live executions.

This module is independent of the transport. Both sides exchange bytes, which `chunks_of` and `join_chunks` carry over
streams.
"""

from __future__ import annotations

import asyncio
import logging
import sqlite3
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any, Final

import msgspec
from msgspec import Struct

from node.coordinator.settings import Settings
from node.coordinator.state.store.audit import AuditRange
from node.coordinator.state.store.history_pages import HistoryPage
from node.coordinator.state.store.recording_rows import RecordingsPage
from node.coordinator.state.store.stores import Stores
from node.errors import ThaiyyalError, Unavailable
from thaiyyal._backoff import backoff_s

log = logging.getLogger(__name__)

FetchPage = Callable[[bytes], Awaitable[bytes]]
"""Sends a request to a node with a complete history, and returns the response.

That node is the leader, or another voter if this node leads. After a `ThaiyyalError`, the request is retried later.
"""

FetchRecord = Callable[[str], Awaitable[bytes | None]]
"""Fetches an ended execution from the other replicas. Raises `ThaiyyalError` if not all of them were reached."""

CHUNK_BYTES: Final = 1024 * 1024
PLANS_KNOWN_MAX: Final = 500  # hashes sent with a request: 17 KB
SCAN_MAX: Final = 5_000  # rows scanned per page: about 5 ms
RETRY_S_MAX: Final = 10.0


class HistoryPageRequest(Struct, array_like=True, frozen=True):
    """A request for executions that ended by entry `log_index`, at `since` or later, with numbers less than
    `below`.
    """

    log_index: int
    since: float
    below: int
    plans_known: list[bytes] = []
    audit: tuple[int, int] | None = None
    """Requests the audit records in (first, second] instead. The response is an `AuditRange`."""
    recordings: tuple[int, int] | None = None
    """Requests recordings instead, by (below, first) of a `RecordingsGap`. The response is a `RecordingsPage`."""


_encode: Final = msgspec.msgpack.Encoder().encode
_request_decoder: Final = msgspec.msgpack.Decoder(HistoryPageRequest)
_page_decoder: Final = msgspec.msgpack.Decoder(HistoryPage)
_range_decoder: Final = msgspec.msgpack.Decoder(AuditRange)
_recordings_decoder: Final = msgspec.msgpack.Decoder(RecordingsPage)


async def serve_page(request: bytes, stores: Stores, settings: Settings) -> bytes:
    """Return the requested page. The caller must first flush `history.db` up to the request's `log_index`.

    Raises `Unavailable` if this node's history is incomplete, and `msgspec.DecodeError` for a malformed request.
    """
    page_request = _request_decoder.decode(request)
    if not stores.is_complete:
        raise Unavailable("the history of this node is also incomplete; use another voter")
    if stores.history_index < page_request.log_index:
        raise Unavailable(
            f"history is written up to entry {stores.history_index}, but entry {page_request.log_index} was requested"
        )
    if page_request.audit is not None:
        after, up_to = page_request.audit
        bytes_max = settings.history_page_bytes_max
        return _encode(await stores.read_history(lambda reader: reader.audit_range(after, up_to, bytes_max)))
    if page_request.recordings is not None:
        below, first = page_request.recordings
        found = await stores.read_history(
            lambda reader: reader.recordings_page(
                below=below,
                first=first,
                since=page_request.since,
                scan_max=SCAN_MAX,
                bytes_max=settings.history_page_bytes_max,
            )
        )
        return _encode(found)
    page = await stores.read_history(
        lambda reader: reader.page(
            below=page_request.below,
            since=page_request.since,
            plans_known=set(page_request.plans_known),
            scan_max=SCAN_MAX,
            bytes_max=settings.history_page_bytes_max,
        )
    )
    return _encode(page)


def requested_log_index(request: bytes) -> int:
    """Return the `log_index` of an encoded request. Raises `msgspec.DecodeError`."""
    return _request_decoder.decode(request).log_index


class HistoryCopier:
    """Copies history while there is a gap. Each replica runs one on its event loop, and wakes it after a snapshot."""

    def __init__(
        self,
        stores: Stores,
        fetch_page: FetchPage,
        settings: Settings,
        *,
        now: Callable[[], float],
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        """Create the copier. `now` returns the cluster time."""
        self._stores = stores
        self._fetch_page = fetch_page
        self._settings = settings
        self._now = now
        self._sleep = sleep
        self._wake = asyncio.Event()
        self._plans_known: deque[bytes] = deque(maxlen=PLANS_KNOWN_MAX)
        self.rows_copied = 0
        self.bytes_copied = 0
        self.problem: str | None = None
        """The reason that the last page could not be copied, or None."""

    def wake(self) -> None:
        """Check again whether there is a gap."""
        self._wake.set()

    async def run(self) -> None:
        """Copy until cancelled. Errors of the source and a full disk are retried, and other errors propagate."""
        failures = 0
        while True:
            self._wake.clear()
            if self._stores.is_complete:
                await self._wake.wait()
                continue
            try:
                size = await self.copy_next()
            except (ThaiyyalError, sqlite3.OperationalError, msgspec.DecodeError) as error:
                failures += 1
                if self.problem is None:
                    log.warning(
                        "history cannot be copied now; it will be tried again",
                        extra={"event": "coordinator.history_copy_failed", "error": str(error)},
                    )
                self.problem = str(error)
                await self._sleep(
                    backoff_s(min(failures, 10), self._settings.history_copy_retry_s, RETRY_S_MAX)
                )
                continue
            failures = 0
            self.problem = None
            await self._sleep(size / self._settings.history_copy_bytes_per_s_max)

    async def copy_next(self) -> int:
        """Copy the next missing page, which must exist. Recordings come last, because they need their executions."""
        if self._stores.gap is not None:
            return await self.copy_page()
        return await (self.copy_audit() if self._stores.audit_gap is not None else self.copy_recordings())

    async def copy_page(self) -> int:
        """Copy one page of executions, and return its size. There must be a gap. Raises the errors that
        `run` retries.
        """
        gap = self._stores.gap
        assert gap is not None, "copied while there is a gap"
        request = HistoryPageRequest(gap.log_index, gap.since, gap.below, list(self._plans_known))
        response = await self._fetch_page(_encode(request))
        page = _page_decoder.decode(response)
        if page.below is not None and page.below >= gap.below:
            raise Unavailable(f"the page after {gap.below} leads to {page.below}: the source is damaged")
        added = await self._stores.copy_in(page, gap, now=self._now())
        self._plans_known.extend(plan.hash for plan in page.plans)
        if self._stores.gap is None:
            self._plans_known.clear()
        self._record_progress(added, len(response))
        return len(response)

    async def copy_audit(self) -> int:
        """Copy one page of the audit log, oldest records first, and return its size."""
        gap = self._stores.audit_gap
        assert gap is not None, "copied while there is a gap"
        request = HistoryPageRequest(self._stores.history_index, 0.0, 0, audit=(gap.next - 1, gap.last))
        response = await self._fetch_page(_encode(request))
        self._record_progress(await self._stores.copy_audit(_range_decoder.decode(response)), len(response))
        return len(response)

    async def copy_recordings(self) -> int:
        """Copy one page of recordings, and return its size.

        The source must be at least as current as this history, so that events from the log continue without a hole.
        """
        gap = self._stores.recordings_gap
        assert gap is not None, "copied while there is a gap"
        index = max(gap.log_index, self._stores.history_index)
        response = await self._fetch_page(
            _encode(HistoryPageRequest(index, gap.since, 0, recordings=(gap.below, gap.first)))
        )
        page = _recordings_decoder.decode(response)
        if page.next is not None and (page.next[0], -page.next[1]) >= (gap.below, -gap.first):
            raise Unavailable(
                f"the recordings below {gap.below} lead to {page.next[0]}: the source is damaged"
            )
        await self._stores.copy_recordings(page, gap)
        self._record_progress(0, len(response))
        return len(response)

    def _record_progress(self, rows: int, size: int) -> None:
        self.rows_copied += rows
        self.bytes_copied += size
        if self._stores.is_complete:
            log.info(
                "history is complete",
                extra={"event": "coordinator.history_complete", "rows": self.rows_copied},
            )

    def stats(self) -> dict[str, Any]:
        """Return the gauges for the status page."""
        return {
            "rows_copied": self.rows_copied,
            "bytes_copied": self.bytes_copied,
            "problem": self.problem,
        }


_record_decoder: Final = msgspec.msgpack.Decoder(tuple[bytes, bytes])


def encode_record(execution: bytes, control: bytes) -> bytes:
    """Encode an execution and its control plan for sending to another node."""
    return _encode((execution, control))


def decode_record(data: bytes) -> tuple[bytes, bytes]:
    """Decode the result of `encode_record`. Raises `Unavailable` for any other bytes."""
    try:
        return _record_decoder.decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Unavailable(f"another node sent an invalid execution: {error}") from error


def chunks_of(data: bytes) -> Iterator[bytes]:
    """Split data into chunks that fit in a frame. Empty data yields no chunks."""
    for at in range(0, len(data), CHUNK_BYTES):
        yield data[at : at + CHUNK_BYTES]


async def join_chunks(chunks: AsyncIterator[bytes]) -> bytes:
    """Reassemble the chunks that `chunks_of` produced."""
    return b"".join([chunk async for chunk in chunks])
