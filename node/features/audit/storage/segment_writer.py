"""Writes audit records to the files of a new segment.

Each record costs 10 µs of Python, so all but small segments are built by a short-lived, low-priority process. The event
loop only passes the blocks to it.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import BinaryIO, Final

import msgspec
from msgspec.structs import replace

from node.errors import Conflict, Unavailable
from node.features.audit.storage import segmenter
from node.features.audit.storage.files import SegmentDrafts, SegmentFiles
from node.features.audit.storage.index import BLOCK_RECORDS, SegmentDamaged
from node.features.audit.storage.segmenter import Segmenter, SegmenterRequest, SegmenterResponse
from node.features.audit.storage.segments import BEFORE_ALL, AuditSegment
from node.supervision.framing import encode_frame
from node.supervision.helper_process import HelperProcess

log = logging.getLogger(__name__)

IN_THREAD_RECORDS_MAX: Final = 2 * BLOCK_RECORDS
"""Segments up to this size are built in a thread, because starting a process would take just as long."""
START_S_MAX: Final = 30.0
RESPONSE_S_MAX: Final = 120.0
"""The timeout for one block, which normally takes 40 ms."""

_Handler = Callable[[SegmenterRequest], Awaitable[SegmenterResponse]]


@contextlib.asynccontextmanager
async def write_segment(
    files: SegmentFiles, before: AuditSegment, count: int, blocks: AsyncIterator[list[bytes]]
) -> AsyncIterator[AuditSegment]:
    """Build the segment after `before` from `count` records, which arrive one block at a time.

    Its files are stored only if the `with` block succeeds. Raises `SegmentDamaged`, Unavailable or OSError.
    """
    with files.drafts() as drafts:
        segment = await _build(drafts, before, count, blocks)
        yield segment
        await files.store(segment, drafts)


async def rebuild_segment(
    drafts: SegmentDrafts, segment: AuditSegment, blocks: AsyncIterator[list[bytes]]
) -> AuditSegment:
    """Write another version of a segment to `drafts`. Raises Conflict if it does not match the segment's seal."""
    made = await _build(drafts, predecessor_of(segment), segment.count, blocks)
    if (made.last, made.hash, made.root) != (segment.last, segment.hash, segment.root):
        raise Conflict(f"the new version of segment {segment.number} does not match its seal")
    return made


def predecessor_of(segment: AuditSegment) -> AuditSegment:
    """Return as much of the previous segment as is needed to build this one."""
    return replace(BEFORE_ALL, number=segment.number - 1, last=segment.first - 1, hash=segment.previous)


async def _build(
    drafts: SegmentDrafts, before: AuditSegment, count: int, blocks: AsyncIterator[list[bytes]]
) -> AuditSegment:
    async with _segmenter(count) as handler:
        async for texts in blocks:
            await _write(handler, SegmenterRequest(before, count, b"\n".join([*texts, b""])), drafts.records)
        segment = await _write(handler, SegmenterRequest(before, count), drafts.index)
    assert segment is not None
    return segment


async def _handle_in_thread(local: Segmenter, request: SegmenterRequest) -> SegmenterResponse:
    return await asyncio.to_thread(local.handle, request)


async def _write(handler: _Handler, request: SegmenterRequest, file: BinaryIO) -> AuditSegment | None:
    async with _time_limit(RESPONSE_S_MAX):
        response = await handler(request)
    if response.damage:
        raise SegmentDamaged(response.damage)
    await asyncio.to_thread(file.write, response.data)
    return response.segment


@contextlib.asynccontextmanager
async def _time_limit(seconds: float) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError:
        raise Unavailable(
            f"the process that compresses the records did not respond for {seconds:g} s"
        ) from None


@contextlib.asynccontextmanager
async def _segmenter(count: int) -> AsyncIterator[_Handler]:
    """Yield the function that builds a segment of `count` records.

    If no process can be started, a thread does the work, because rows that are never finalized would eventually be
    deleted.
    """
    async with contextlib.AsyncExitStack() as ending:
        handler: _Handler = partial(_handle_in_thread, Segmenter())
        try:
            if count > IN_THREAD_RECORDS_MAX:
                process = await HelperProcess.start(segmenter.__name__, detach="group")
                ending.push_async_callback(process.stop)
                async with _time_limit(START_S_MAX), _reporting_exit(process):
                    await process.ready()
                handler = partial(_call, process)
        except (OSError, Unavailable) as error:
            log.warning(
                "cannot start a process to compress the audit log; the node is compressing it in its own "
                "process, and is slower until it finishes",
                extra={"event": "audit.packed_here", "error": str(error)},
            )
        yield handler


async def _call(process: HelperProcess, request: SegmenterRequest) -> SegmenterResponse:
    async with _reporting_exit(process):
        await process.send(encode_frame(request))
        return msgspec.msgpack.decode(await process.receive(sys.maxsize), type=SegmenterResponse)


@contextlib.asynccontextmanager
async def _reporting_exit(process: HelperProcess) -> AsyncIterator[None]:
    try:
        yield
    except EOFError, ConnectionError:
        status = await process.wait()
        raise Unavailable(f"the process that compresses the records exited with status {status}") from None
