"""Runs imports in subprocesses, with concurrency limits.

Each file gets its own process, so none of its content stays in memory, and an idle node has no import process.
"""

from __future__ import annotations

import asyncio
from typing import Final, Self

import msgspec

from node.cluster.background import BackgroundService, NodeContext
from node.errors import TooLarge, Unavailable
from node.features.importers.messages import ImportJob, ImportResponse
from node.supervision.framing import encode_frame
from node.supervision.helper_process import temporary_helper
from node.supervision.job_limit import JobLimit

processes_max: Final = 2
"""Concurrent imports per node."""
imports_max: Final = 8
"""The maximum number of running and queued imports. Further requests are rejected."""
imports_of_caller_max: Final = 4
import_s_max: Final = 60.0
answer_bytes_max: Final = 64 * 1024 * 1024


class ImportService(BackgroundService):
    """Manages the import subprocesses, each of which lives for one request."""

    is_cluster_wide = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service without starting a process."""
        return cls()

    def __init__(self) -> None:
        self._process_slots = asyncio.Semaphore(processes_max)
        self._limit = JobLimit(
            imports_max, imports_of_caller_max, "imports", "are already running", "imports"
        )

    async def import_file(self, job: ImportJob, *, who: str) -> ImportResponse:
        """Import a file in a subprocess. Raises `Overloaded`, `TooLarge` or `Unavailable`."""
        with self._limit.admit(who):
            async with self._process_slots:
                return await _run_in_subprocess(job)


async def _run_in_subprocess(job: ImportJob) -> ImportResponse:
    try:
        async with temporary_helper(f"{__package__}.computing") as process, asyncio.timeout(import_s_max):
            await process.send(encode_frame(job))
            response = await process.receive(answer_bytes_max, what="the import")
    except TimeoutError:
        text = (
            f"the file could not be imported within {import_s_max:g} s (import_s_max): use `thaiyyal-node "
            "workflows import`"
        )
        raise TooLarge(text) from None
    except EOFError, ConnectionError:
        raise Unavailable("the import process exited; see the node's log") from None
    return msgspec.msgpack.decode(response, type=ImportResponse)
