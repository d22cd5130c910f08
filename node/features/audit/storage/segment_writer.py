"""Writes audit records to the files of a new segment.

Each record costs 10 µs of Python, so all but small segments are built by a short-lived, low-priority process. The event
loop only passes the blocks to it.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import BinaryIO, Final

from node.coordinator.state.audit.audit_segments import AuditSegment
from node.errors import Unavailable
from node.features.audit.storage import segmenter
from node.features.audit.storage.files import SegmentFiles
from node.features.audit.storage.index import BLOCK_RECORDS, SegmentDamaged
from node.features.audit.storage.segmenter import Segmenter, SegmenterRequest, SegmenterResponse
from node.worker.settings import helper_process_environment

log = logging.getLogger(__name__)

IN_THREAD_RECORDS_MAX: Final = 2 * BLOCK_RECORDS
"""Segments up to this size are built in a thread, because starting a process would take just as long."""
START_S_MAX: Final = 30.0
RESPONSE_S_MAX: Final = 120.0
"""The timeout for one block, which normally takes 40 ms."""

_Handler = Callable[[SegmenterRequest], SegmenterResponse]


@contextlib.asynccontextmanager
async def write_segment(
    files: SegmentFiles, before: AuditSegment, count: int, blocks: AsyncIterator[list[bytes]]
) -> AsyncIterator[AuditSegment]:
    """Build the segment after `before` from `count` records, which arrive one block at a time.

    Its files are stored only if the `with` block succeeds. Raises `SegmentDamaged`, Unavailable or OSError.
    """
    with files.drafts() as drafts:
        async with _segmenter(count) as handler:
            async for texts in blocks:
                await _write(
                    handler, SegmenterRequest(before, count, b"\n".join([*texts, b""])), drafts.records
                )
            segment = await _write(handler, SegmenterRequest(before, count), drafts.index)
        assert segment is not None
        yield segment
        await files.store(segment, drafts)


async def _write(handler: _Handler, request: SegmenterRequest, file: BinaryIO) -> AuditSegment | None:
    response = await _run_with_timeout(partial(handler, request), RESPONSE_S_MAX)
    if response.damage:
        raise SegmentDamaged(response.damage)
    await asyncio.to_thread(file.write, response.data)
    return response.segment


async def _run_with_timeout(work: Callable[[], SegmenterResponse], seconds: float) -> SegmenterResponse:
    try:
        async with asyncio.timeout(seconds):
            return await asyncio.to_thread(work)
    except TimeoutError:
        raise Unavailable(f"what packs the records has not answered for {seconds:g} s") from None


@contextlib.asynccontextmanager
async def _segmenter(count: int) -> AsyncIterator[_Handler]:
    """Yield the function that builds a segment of `count` records.

    If no process can be started, a thread does the work, because rows that are never finalized would eventually be
    deleted.
    """
    async with contextlib.AsyncExitStack() as ending:
        handler: _Handler = Segmenter().handle
        try:
            if count > IN_THREAD_RECORDS_MAX:
                process = _Process()
                ending.push_async_callback(process.end)
                await _run_with_timeout(process.call, START_S_MAX)
                handler = process.call
        except (OSError, Unavailable) as error:
            log.warning(
                "no process starts to pack the audit log; the node does it, and is slower meanwhile",
                extra={"event": "audit.packed_here", "error": str(error)},
            )
        yield handler


class _Process:
    """A child process that runs segmenter.py."""

    def __init__(self) -> None:
        """Start the process. Raises OSError."""
        ours, theirs = os.pipe()
        self._responses = open(ours, "rb")  # noqa: SIM115 - until `end`
        try:
            self._process = subprocess.Popen(  # noqa: S603 - our own module; uvloop would fork all our memory
                [sys.executable, "-P", "-m", segmenter.__name__, str(theirs)],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs],
                env=helper_process_environment(),
                # Shields it from Ctrl-C. In a separate session, Linux would not make it yield to this process.
                process_group=0,
            )
        except OSError:
            self._responses.close()
            raise
        finally:
            os.close(theirs)

    def call(self, request: SegmenterRequest | None = None) -> SegmenterResponse:
        """Send the request, if any, and block until the next response. Raises Unavailable."""
        assert self._process.stdin is not None
        try:
            if request is not None:
                segmenter.send(self._process.stdin, request)
            return segmenter.receive(self._responses, SegmenterResponse)
        except BrokenPipeError:
            status = self._process.wait()
            raise Unavailable(f"the process that packs the records has ended with status {status}") from None

    async def end(self) -> None:
        """Kill and reap the process, even during a request."""
        self._process.kill()
        await asyncio.shield(asyncio.to_thread(self._reap))

    def _reap(self) -> None:
        with contextlib.suppress(BrokenPipeError), self._responses, self._process:
            pass
