"""Manages the template subprocess (`job_process.py`): starts it on demand and stops it when idle."""

from __future__ import annotations

import asyncio
from typing import Final

import msgspec

from node.errors import TooLarge, Unavailable
from node.features.templates.instantiation.messages import TemplateJob, TemplateJobResult, message_bytes_max
from node.supervision.framing import encode_frame
from node.supervision.helper_process import HelperProcess, SupervisedHelper
from node.supervision.job_limit import JobLimit

jobs_max: Final = 16
"""The limit on running and queued jobs. Further ones are rejected."""
jobs_of_caller_max: Final = 4
job_s_max: Final = 20.0
_IDLE_TICKS_MAX: Final = 10


class TemplateJobRunner:
    """Owns the subprocess and sends it one job at a time."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._helper = SupervisedHelper("node.features.templates.instantiation.job_process")
        self._limit = JobLimit(jobs_max, jobs_of_caller_max, "templates", "are waiting to be instantiated")
        self._idle_ticks = 0

    async def run_job(self, job: TemplateJob, *, who: str) -> TemplateJobResult:
        """Queue a job and return its result. Raises `Overloaded`, `Unavailable` or `TooLarge`."""
        with self._limit.admit(who):
            async with self._lock, self._helper.job() as process:
                self._idle_ticks = 0
                return await _exchange(process, job)

    async def stop_if_idle(self) -> None:
        """Stop the subprocess if it has been unused for several calls. Call this periodically."""
        self._idle_ticks += 1
        if self._idle_ticks > _IDLE_TICKS_MAX:
            await self.close()

    async def close(self) -> None:
        """Stop the idle subprocess. A busy one is stopped when its request is cancelled."""
        if not self._lock.locked():
            await self._helper.stop()


async def _exchange(process: HelperProcess, job: TemplateJob) -> TemplateJobResult:
    try:
        async with asyncio.timeout(job_s_max):
            await process.send(encode_frame(job))
            received = await process.receive(message_bytes_max, what="the workflow")
    except TimeoutError:
        text = (
            f"checking the template's schemas and samples took more than {job_s_max:g} s (limit: job_s_max)"
        )
        raise TooLarge(text) from None
    except EOFError, ConnectionError:
        text = (
            "the process that instantiates templates exited; try again, and check the node's log if the "
            "problem persists"
        )
        raise Unavailable(text) from None
    result: TemplateJobResult = msgspec.msgpack.decode(received, type=TemplateJobResult)
    return result
