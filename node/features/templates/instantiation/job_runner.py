"""Manages the template subprocess (`job_process.py`): starts it on demand and stops it when idle."""

from __future__ import annotations

import asyncio
from typing import Final

import msgspec

from node import helper_process
from node.errors import Overloaded, TooLarge, Unavailable
from node.features.templates.instantiation.messages import TemplateJob, TemplateJobResult, message_bytes_max
from node.framing import encode_frame

jobs_max: Final = 16
"""The limit on running and queued jobs. Further ones are rejected."""
jobs_of_caller_max: Final = 4
job_s_max: Final = 20.0
_IDLE_TICKS_MAX: Final = 10


class TemplateJobRunner:
    """Owns the subprocess and sends it one job at a time."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._idle: asyncio.subprocess.Process | None = None
        self._callers: list[str] = []
        self._idle_ticks = 0

    async def run_job(self, job: TemplateJob, *, who: str) -> TemplateJobResult:
        """Queue a job and return its result. Raises `Overloaded`, `Unavailable` or `TooLarge`."""
        wait = "wait to be filled in at this node; ask again in a moment"
        if self._callers.count(who) >= jobs_of_caller_max:
            raise Overloaded(f"{jobs_of_caller_max} templates of yours {wait}", limit="jobs_of_caller_max")
        if len(self._callers) >= jobs_max:
            raise Overloaded(f"{jobs_max} templates {wait}", limit="jobs_max")
        self._callers.append(who)
        try:
            async with self._lock:
                return await self._compute(job)
        finally:
            self._callers.remove(who)

    async def _compute(self, job: TemplateJob) -> TemplateJobResult:
        process, self._idle, self._idle_ticks = self._idle, None, 0
        if process is None or process.returncode is not None:
            process = await helper_process.start_helper("node.features.templates.instantiation.job_process")
        try:
            result = await _exchange(process, job)
        except BaseException:
            await helper_process.kill_helper(process)
            raise
        self._idle = process
        return result

    async def stop_if_idle(self) -> None:
        """Stop the subprocess if it has been unused for several calls. Call this periodically."""
        self._idle_ticks += 1
        if self._idle_ticks > _IDLE_TICKS_MAX:
            await self.close()

    async def close(self) -> None:
        """Stop the idle subprocess. A busy one is stopped when its request is cancelled."""
        process, self._idle = self._idle, None
        if process is not None:
            await helper_process.kill_helper(process)


async def _exchange(process: asyncio.subprocess.Process, job: TemplateJob) -> TemplateJobResult:
    try:
        async with asyncio.timeout(job_s_max):
            await helper_process.send_frame(process, encode_frame(job))
            received = await helper_process.receive_frame(process, message_bytes_max, what="the workflow")
    except TimeoutError:
        text = f"the schemas and samples of the template take more than {job_s_max:g} s (limit: job_s_max)"
        raise TooLarge(text) from None
    except (EOFError, ConnectionError):
        text = (
            "the process that fills in templates has ended; ask again, and see the node's log if it stays so"
        )
        raise Unavailable(text) from None
    result: TemplateJobResult = msgspec.msgpack.decode(received, type=TemplateJobResult)
    return result
