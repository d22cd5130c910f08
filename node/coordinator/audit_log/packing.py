"""Records become the files of a segment. That takes 10 µs of Python for each, so all but small segments are made by a
process of low priority, which lives as long as that takes: the loop only hands the blocks over."""

from __future__ import annotations

import asyncio
import contextlib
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

HERE_MAX: Final = 2 * BLOCK_RECORDS
"""Records that a thread packs: the start of a process would take as long."""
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
        async with _apart() if count > HERE_MAX else contextlib.nullcontext(Segmenter().answer) as answering:
            async for texts in blocks:
                await _write(answering, Asked(before, count, b"\n".join([*texts, b""])), drafts.records)
            segment = await _write(answering, Asked(before, count), drafts.index)
        assert segment is not None
        yield segment
        await files.keep(segment, drafts)


async def _write(answering: _Answering, asked: Asked, file: BinaryIO) -> Segment | None:
    try:
        async with asyncio.timeout(ANSWER_S_MAX):
            answer = await asyncio.to_thread(answering, asked)
    except TimeoutError:
        raise Unavailable(f"a block of records was not packed within {ANSWER_S_MAX:g} s") from None
    if answer.damage:
        raise Damaged(answer.damage)
    await asyncio.to_thread(file.write, answer.data)
    return answer.segment


@contextlib.asynccontextmanager
async def _apart() -> AsyncIterator[_Answering]:
    try:
        process = subprocess.Popen(  # noqa: S603, ASYNC220 - our own module; uvloop would fork all our memory
            [sys.executable, "-P", "-m", segmenting.__name__],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment_of_ours(),
            process_group=0,  # no Ctrl-C; in a session of its own Linux would not let it give way to the node
        )
    except OSError as error:
        raise Unavailable(f"no process can be started to pack the records: {error}") from None
    try:
        yield partial(_ask, process)
    finally:
        process.kill()
        await asyncio.shield(asyncio.to_thread(_bury, process))


def _ask(process: subprocess.Popen[bytes], asked: Asked) -> Answer:
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        segmenting.send(process.stdin, asked)
        return segmenting.receive(process.stdout, Answer)
    except BrokenPipeError:
        raise Unavailable(
            f"the process that packs the records has ended with status {process.wait()}"
        ) from None


def _bury(process: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(BrokenPipeError), process:
        pass
