"""The process that fills in and merges templates (`computing.py`): started when somebody asks, ended when nobody has
for a while."""

from __future__ import annotations

import asyncio
from typing import Final

import msgspec

from node import piped
from node.errors import Overloaded, TooLarge, Unavailable
from node.features.templates.using.messages import Ending, Job, message_bytes_max
from node.framing import framed

jobs_max: Final = 16
"""That run or wait; one more is refused."""
jobs_of_caller_max: Final = 4
job_s_max: Final = 20.0
_IDLE_RESTS: Final = 10


class Filling:
    """Owner of the process, and of the turns at it."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()
        self._idle: asyncio.subprocess.Process | None = None
        self._askers: list[str] = []
        self._rests = 0

    async def carry_out(self, job: Job, *, who: str) -> Ending:
        """Raises Overloaded, Unavailable, TooLarge."""
        wait = "wait to be filled in at this node; ask again in a moment"
        if self._askers.count(who) >= jobs_of_caller_max:
            raise Overloaded(f"{jobs_of_caller_max} templates of yours {wait}", limit="jobs_of_caller_max")
        if len(self._askers) >= jobs_max:
            raise Overloaded(f"{jobs_max} templates {wait}", limit="jobs_max")
        self._askers.append(who)
        try:
            async with self._turn:
                return await self._compute(job)
        finally:
            self._askers.remove(who)

    async def _compute(self, job: Job) -> Ending:
        process, self._idle, self._rests = self._idle, None, 0
        if process is None or process.returncode is not None:
            process = await piped.started("node.features.templates.using.computing")
        try:
            ending = await _converse(process, job)
        except BaseException:
            await piped.end(process)
            raise
        self._idle = process
        return ending

    async def rest(self) -> None:
        """Called now and then: ends the process when nobody has needed it for a while."""
        self._rests += 1
        if self._rests > _IDLE_RESTS:
            await self.close()

    async def close(self) -> None:
        """One that is at work ends with its request."""
        process, self._idle = self._idle, None
        if process is not None:
            await piped.end(process)


async def _converse(process: asyncio.subprocess.Process, job: Job) -> Ending:
    try:
        async with asyncio.timeout(job_s_max):
            await piped.send(process, framed(job))
            received = await piped.received(process, message_bytes_max, what="the workflow")
    except TimeoutError:
        text = f"the schemas and samples of the template take more than {job_s_max:g} s (limit: job_s_max)"
        raise TooLarge(text) from None
    except (EOFError, ConnectionError):
        text = (
            "the process that fills in templates has ended; ask again, and see the node's log if it stays so"
        )
        raise Unavailable(text) from None
    ending: Ending = msgspec.msgpack.decode(received, type=Ending)
    return ending
