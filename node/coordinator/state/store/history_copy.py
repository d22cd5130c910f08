"""Closing the gap in history.db: finished executions are copied, page by page, from a node whose history is whole.

A replica that was given a snapshot never sees what ended before it. `HistoryCopier` asks for pages, newest first; a
page and the place after it are one transaction, so a node that dies goes on where it was. What is here already stays
as it is, unless it was sealed since (rewritten.py). The audit log follows, then the recordings, those of live
executions too. `answer_page` is the other side.

Nothing here knows the wire: both sides are bytes; `chunks_of` and `joined` carry them over streams.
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
from node.coordinator.state.store.history import HistoryPage
from node.coordinator.state.store.recording_rows import RecordingsPage
from node.coordinator.state.store.stores import Stores
from node.errors import ThaiyyalError, Unavailable

log = logging.getLogger(__name__)

FetchPage = Callable[[bytes], Awaitable[bytes]]
"""Hands a request to a node whose history is whole (the leader, or another voter when this node leads) and returns its
answer. Raises ThaiyyalError: it is asked again later."""

FetchRecord = Callable[[str], Awaitable[bytes | None]]
"""Asks the other nodes with a replica for an ended execution. Raises ThaiyyalError when not all could be asked."""

CHUNK_BYTES: Final = 1024 * 1024
PLANS_KNOWN_MAX: Final = 500  # hashes sent with a request: 17 KB
SCAN_MAX: Final = 5_000  # rows looked at for one page: some 5 ms
RETRY_S_MAX: Final = 10.0


class HistoryPageRequest(Struct, array_like=True, frozen=True):
    """Asks for what ended up to entry `log_index`, at `since` or later, with a number below `below`."""

    log_index: int
    since: float
    below: int
    plans_known: list[bytes] = []
    audit: tuple[int, int] | None = None
    """Asks for records of the audit log instead, behind the first number, up to the second. Answer: AuditRange."""
    recordings: tuple[int, int] | None = None
    """Asks for recordings instead: (below, first) of a RecordingsGap. Answer: RecordingsPage."""


_encode: Final = msgspec.msgpack.Encoder().encode
_request_decoder: Final = msgspec.msgpack.Decoder(HistoryPageRequest)
_page_decoder: Final = msgspec.msgpack.Decoder(HistoryPage)
_range_decoder: Final = msgspec.msgpack.Decoder(AuditRange)
_recordings_decoder: Final = msgspec.msgpack.Decoder(RecordingsPage)


async def serve_page(request: bytes, stores: Stores, settings: Settings) -> bytes:
    """The page that is asked for. The caller has seen to it that history.db is as far as the request's log_index.

    Raises Unavailable when this history is not whole itself, msgspec.DecodeError.
    """
    page_request = _request_decoder.decode(request)
    if not stores.is_complete:
        raise Unavailable("the history of this node is not whole itself; ask another voter")
    if stores.history_index < page_request.log_index:
        raise Unavailable(
            f"history is written up to entry {stores.history_index}, {page_request.log_index} is asked for"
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
    """The log_index of a request. Raises msgspec.DecodeError."""
    return _request_decoder.decode(request).log_index


class HistoryCopier:
    """Copies while there is a gap. `wake` after a snapshot was installed. One per replica; on its loop."""

    def __init__(
        self,
        stores: Stores,
        fetch_page: FetchPage,
        settings: Settings,
        *,
        now: Callable[[], float],
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        """`now`: cluster time."""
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
        """Why the last page was not copied; None when it was."""

    def wake(self) -> None:
        """There may be a gap now."""
        self._wake.set()

    async def run(self) -> None:
        """Until cancelled. Errors of the source and a full disk are waited out; all else ends it."""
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
                    min(self._settings.history_copy_retry_s * 2 ** min(failures, 10), RETRY_S_MAX)
                )
                continue
            failures = 0
            self.problem = None
            await self._sleep(size / self._settings.history_copy_bytes_per_s_max)

    async def copy_next(self) -> int:
        """One page of what is missing, of which there must be something. Recordings need their executions."""
        if self._stores.gap is not None:
            return await self.copy_page()
        return await (self.copy_audit() if self._stores.audit_gap is not None else self.copy_recordings())

    async def copy_page(self) -> int:
        """Copy one page of the gap, which there must be; its bytes. Raises what `run` waits out."""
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
        """The same for the audit log, oldest records first."""
        gap = self._stores.audit_gap
        assert gap is not None, "copied while there is a gap"
        request = HistoryPageRequest(self._stores.history_index, 0.0, 0, audit=(gap.next - 1, gap.last))
        response = await self._fetch_page(_encode(request))
        self._record_progress(await self._stores.copy_audit(_range_decoder.decode(response)), len(response))
        return len(response)

    async def copy_recordings(self) -> int:
        """The same for recordings. The source is as far as this history, so what the log brings here follows on."""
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
                "history is whole",
                extra={"event": "coordinator.history_complete", "rows": self.rows_copied},
            )

    def stats(self) -> dict[str, Any]:
        """Gauges for the status page."""
        return {
            "rows_copied": self.rows_copied,
            "bytes_copied": self.bytes_copied,
            "problem": self.problem,
        }


_record_decoder: Final = msgspec.msgpack.Decoder(tuple[bytes, bytes])


def encode_record(execution: bytes, control: bytes) -> bytes:
    """(encoded execution, encoded control plan) for the wire."""
    return _encode((execution, control))


def decode_record(data: bytes) -> tuple[bytes, bytes]:
    """Raises Unavailable for bytes that encode_record did not make."""
    try:
        return _record_decoder.decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Unavailable(f"another node sent no execution: {error}") from error


def chunks_of(data: bytes) -> Iterator[bytes]:
    """Pieces that fit a frame; none of nothing."""
    for at in range(0, len(data), CHUNK_BYTES):
        yield data[at : at + CHUNK_BYTES]


async def join_chunks(chunks: AsyncIterator[bytes]) -> bytes:
    """The other side of `chunks_of`."""
    return b"".join([chunk async for chunk in chunks])
