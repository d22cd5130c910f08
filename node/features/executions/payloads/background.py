"""The pool of helper processes (`convert.py`) that convert large values to and from JSON."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from typing import Final

import msgspec

from node.cluster.background import BackgroundService, NodeContext
from node.cluster.payloads.spool_file import SpoolFile
from node.errors import RequestInvalid, ThaiyyalError
from node.features.executions.payloads.convert import (
    MEMORY_BYTES_MAX,
    ConversionMode,
    FileJob,
    JobResult,
    RenderJob,
    convert_file,
)
from node.supervision.framing import encode_frame
from node.supervision.helper_process import HelperPool, HelperProcess, SupervisedHelper

IN_PROCESS_BYTES_MAX: Final = 128 * 1024
"""The largest file that is converted without a helper process. It takes a few milliseconds."""
REUSE_BYTES_MAX: Final = 16 * 1024 * 1024
"""After a larger job, the process is stopped, which returns its memory to the system."""
RENDER_JOBS_MAX: Final = 2
"""The most responses that are rendered at once. Others wait. `PayloadTransferLimits` limits the files."""
TIME_S_MAX: Final = 120.0
IDLE_S: Final = 120.0
"""The time after which an unused process is stopped."""


class JsonConverter(BackgroundService):
    """Starts the helper processes on demand, reuses them, and stops them when they are idle."""

    is_cluster_wide = True

    def __init__(self, node: NodeContext) -> None:
        super().__init__(node)
        self._helpers = HelperPool(lambda: SupervisedHelper(convert_file.__module__))
        self._rendering = asyncio.Semaphore(RENDER_JOBS_MAX)

    async def convert(self, mode: ConversionMode, source: SpoolFile, target: SpoolFile) -> bool:
        """Convert `source` into `target`, and return whether it has any `rounded_numbers`.

        Raises `RequestInvalid` or `ThaiyyalError`.
        """
        if (size := await asyncio.to_thread(source.size)) <= IN_PROCESS_BYTES_MAX:
            return await asyncio.to_thread(convert_file, mode, source, target)
        job = FileJob(mode, (bytes(source.path), source.key), (bytes(target.path), target.key))
        return (await self._run_job(job, size)).is_rounded

    async def render(self, values: list[bytes]) -> dict[bytes, bytes]:
        """Return the JSON of each encoded value. The result is empty if the helper process has failed."""
        values = list(dict.fromkeys(values))
        async with self._rendering:
            with suppress(ThaiyyalError):
                result = await self._run_job(RenderJob(values), sum(map(len, values)))
                return dict(zip(values, result.documents, strict=True))
        return {}

    async def _run_job(self, job: FileJob | RenderJob, size: int) -> JobResult:
        async def exchange(process: HelperProcess) -> JobResult:
            await process.send(encode_frame(job))
            return msgspec.msgpack.decode(await process.receive(MEMORY_BYTES_MAX), type=JobResult)

        try:
            async with asyncio.timeout(TIME_S_MAX), self._helpers.lease() as helper:
                result = await helper.run_repeatable(exchange, lambda: _discard_output(job))
                if size > REUSE_BYTES_MAX:
                    await helper.stop()
        except TimeoutError:
            raise ThaiyyalError(f"a document could not be converted within {TIME_S_MAX:g} s") from None
        except EOFError:
            raise ThaiyyalError("a document could not be converted: the process has exited") from None
        if result.error:
            raise RequestInvalid(result.error, code="not_json", status=400)
        return result

    async def run(self) -> None:
        """Periodically stop the idle processes."""
        while True:
            await asyncio.sleep(IDLE_S / 4)
            await self._helpers.stop_idle(asyncio.get_running_loop().time() - IDLE_S)

    async def close(self) -> None:
        """Stop all processes."""
        await self._helpers.close()


def _discard_output(job: FileJob | RenderJob) -> None:
    """Delete the partial file of a lost process. The next one writes the same content, so it may reuse the nonces."""
    if isinstance(job, FileJob):
        with suppress(FileNotFoundError):
            os.unlink(job.target[0])
