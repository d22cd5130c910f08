"""Records become the files of a segment. That takes 10 µs of Python for each, so all but small segments are made by a
process of low priority, which lives as long as that takes: the loop only hands the blocks over."""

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

from node.coordinator.audit_log import segmenting
from node.coordinator.audit_log.files import SegmentFiles
from node.coordinator.audit_log.index import BLOCK_RECORDS, Damaged
from node.coordinator.audit_log.segmenting import Answer, Asked, Segmenter
from node.coordinator.state.audit_segments import Segment
from node.errors import Unavailable
from node.worker.settings import environment_of_ours

log = logging.getLogger(__name__)

HERE_MAX: Final = 2 * BLOCK_RECORDS
"""Records that a thread packs: the start of a process would take as long."""
START_S_MAX: Final = 30.0
ANSWER_S_MAX: Final = 120.0
"""For a block, which is 40 ms of work."""

_Answering = Callable[[Asked], Answer]


@contextlib.asynccontextmanager
async def packed(
    files: SegmentFiles, before: Segment, count: int, blocks: AsyncIterator[list[bytes]]
) -> AsyncIterator[Segment]:
    """The segment behind `before`, of `count` records that come a block at a time. Its files are kept if the `with`
    ends well. Raises Damaged, Unavailable, OSError."""
    with files.drafts() as drafts:
        async with _segmenter(count) as answering:
            async for texts in blocks:
                await _write(answering, Asked(before, count, b"\n".join([*texts, b""])), drafts.records)
            segment = await _write(answering, Asked(before, count), drafts.index)
        assert segment is not None
        yield segment
        await files.keep(segment, drafts)


async def _write(answering: _Answering, asked: Asked, file: BinaryIO) -> Segment | None:
    answer = await _in_time(partial(answering, asked), ANSWER_S_MAX)
    if answer.damage:
        raise Damaged(answer.damage)
    await asyncio.to_thread(file.write, answer.data)
    return answer.segment


async def _in_time(work: Callable[[], Answer], seconds: float) -> Answer:
    try:
        async with asyncio.timeout(seconds):
            return await asyncio.to_thread(work)
    except TimeoutError:
        raise Unavailable(f"what packs the records has not answered for {seconds:g} s") from None


@contextlib.asynccontextmanager
async def _segmenter(count: int) -> AsyncIterator[_Answering]:
    """Where no process starts, a thread does it all the same: rows that are never sealed would be cut off at last."""
    async with contextlib.AsyncExitStack() as ending:
        answering: _Answering = Segmenter().answer
        try:
            if count > HERE_MAX:
                process = _Process()
                ending.push_async_callback(process.end)
                await _in_time(process.answer, START_S_MAX)
                answering = process.answer
        except (OSError, Unavailable) as error:
            log.warning(
                "no process starts to pack the audit log; the node does it, and is slower meanwhile",
                extra={"event": "audit.packed_here", "error": str(error)},
            )
        yield answering


class _Process:
    """One of `segmenting.py`."""

    def __init__(self) -> None:
        """Raises OSError."""
        ours, theirs = os.pipe()
        self._answers = open(ours, "rb")  # noqa: SIM115 - until `end`
        try:
            self._process = subprocess.Popen(  # noqa: S603 - our own module; uvloop would fork all our memory
                [sys.executable, "-P", "-m", segmenting.__name__, str(theirs)],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs],
                env=environment_of_ours(),
                process_group=0,  # no Ctrl-C; in a session of its own Linux would not let it give way to us
            )
        except OSError:
            self._answers.close()
            raise
        finally:
            os.close(theirs)

    def answer(self, asked: Asked | None = None) -> Answer:
        """Blocks. Raises Unavailable."""
        assert self._process.stdin is not None
        try:
            if asked is not None:
                segmenting.send(self._process.stdin, asked)
            return segmenting.receive(self._answers, Answer)
        except BrokenPipeError:
            status = self._process.wait()
            raise Unavailable(f"the process that packs the records has ended with status {status}") from None

    async def end(self) -> None:
        """Also in the middle of an answer."""
        self._process.kill()
        await asyncio.shield(asyncio.to_thread(self._bury))

    def _bury(self) -> None:
        with contextlib.suppress(BrokenPipeError), self._answers, self._process:
            pass
