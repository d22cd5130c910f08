"""The processes that compute for editors (`computing.py`): started when somebody asks, ended when nobody has for a
while. A node at which nobody draws has none."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from typing import Final, Self

import msgspec

from node import piped
from node.api.problems import ApiError
from node.api.server import Call
from node.cluster.background import Around
from node.errors import Overloaded, Problem, TooLarge, Unavailable
from node.features.trials.installed import PythonSteps, packages_for
from node.features.trials.messages import (
    Derived,
    Ending,
    FromProcess,
    Job,
    Refused,
    SampleJob,
    Want,
    message_bytes_max,
)
from node.features.trials.questions import Values
from node.framing import framed
from node.sampling.trying import Deriver

log = logging.getLogger(__name__)

processes_max: Final = 2
jobs_max: Final = 64
"""That run or wait; one more is refused."""
jobs_of_caller_max: Final = 32
"""A form asks for all its fields at once."""
answer_s_max: Final = 15.0
"""For each message of a process. Its own bounds end a job long before, unless it is stuck in one operation."""
fetched_bytes_max: Final = 64 * 1024 * 1024
"""Of executions' values, for one job."""
IDLE_S: Final = 300.0

_decode: Final = msgspec.msgpack.Decoder(FromProcess).decode

Fetch = Callable[[Want], Awaitable[Values]]


class _Lost(Exception):
    """A process has ended before its answer."""


class Computers(Deriver):
    """Owner of the processes, and of the turns at them."""

    @classmethod
    def of(cls, node: Around) -> Self:
        """Nothing is started yet."""
        return cls()

    def __init__(self) -> None:
        self._turns = asyncio.Semaphore(processes_max)
        self._idle: list[asyncio.subprocess.Process] = []
        self._jobs: dict[str, int] = {}
        self._works: set[asyncio.Task[Ending]] = set()
        self._was_used = False

    async def on_sample(self, call: Call, workflow: bytes, sample: bytes) -> tuple[bytes, bytes]:
        """See Deriver."""
        own = call.server.own(PythonSteps)
        job = SampleJob(
            workflow=workflow,
            sample=sample,
            own=own.effects(call),
            connected=own.connected(call),
            packages=await packages_for(call, workflow),
            with_code=own.with_code(call),
        )
        ending = await self.ending_of(call, job, _no_values)
        assert isinstance(ending, Derived)
        return ending.definition, ending.inputs

    async def ending_of(self, call: Call, job: Job | SampleJob, fetch: Fetch) -> Ending:
        """As `carry_out`, in the turn of the caller. Raises ApiError for one that is refused."""
        ending = await self.carry_out(job, fetch, who=f"{call.caller.tenant} {call.caller.subject}")
        if isinstance(ending, Refused):
            problems = [Problem(path, message) for path, message in ending.problems]
            raise ApiError(ending.code, ending.message, problems=problems)
        return ending

    async def carry_out(self, job: Job | SampleJob, fetch: Fetch, *, who: str) -> Ending:
        """Raises Overloaded, Unavailable, TooLarge, and what `fetch` raises."""
        wait = "wait to be computed at this node; ask again in a moment"
        if self._jobs.get(who, 0) >= jobs_of_caller_max:
            raise Overloaded(f"{jobs_of_caller_max} expressions of yours {wait}", limit="jobs_of_caller_max")
        if sum(self._jobs.values()) >= jobs_max:
            raise Overloaded(f"{jobs_max} expressions {wait}", limit="jobs_max")
        self._jobs[who] = self._jobs.get(who, 0) + 1
        try:
            await self._turns.acquire()
            # Who types gives up most requests. The job then ends by itself, and its process serves the next one.
            work = asyncio.create_task(self._take_turn(job, fetch), name="trials.compute")
            self._works.add(work)
            work.add_done_callback(self._end_turn)
            return await asyncio.shield(work)
        finally:
            self._jobs[who] -= 1
            if not self._jobs[who]:
                del self._jobs[who]

    def _end_turn(self, work: asyncio.Task[Ending]) -> None:
        self._works.discard(work)
        self._turns.release()
        if not work.cancelled():
            work.exception()  # whoever asked has it, or has gone

    async def _take_turn(self, job: Job | SampleJob, fetch: Fetch) -> Ending:
        self._was_used = True
        self._idle = [process for process in self._idle if process.returncode is None]
        if self._idle:
            with contextlib.suppress(_Lost):  # it may have died while it was idle, and a job changes nothing
                return await self._compute(self._idle.pop(), job, fetch)
        try:
            return await self._compute(await _started(), job, fetch)
        except _Lost:
            text = (
                "the process that computed this has ended; ask again, and see the node's log if it stays so"
            )
            raise Unavailable(text) from None

    async def _compute(
        self, process: asyncio.subprocess.Process, job: Job | SampleJob, fetch: Fetch
    ) -> Ending:
        try:
            ending = await _converse(process, job, fetch)
        except BaseException:
            await piped.end(process)
            raise
        self._idle.append(process)
        return ending

    async def run(self) -> None:
        """Ends the processes that nobody needs."""
        while True:
            self._was_used = False
            await asyncio.sleep(IDLE_S)
            while self._idle and not self._was_used:
                await piped.end(self._idle.pop())

    async def close(self) -> None:
        """Ends all."""
        for work in self._works:
            work.cancel()
        await asyncio.gather(*self._works, return_exceptions=True)
        while self._idle:
            await piped.end(self._idle.pop())


async def _no_values(want: Want) -> Values:
    raise AssertionError("a sample takes no values of executions")


async def _started() -> asyncio.subprocess.Process:
    return await piped.started("node.features.trials.computing")


async def _converse(process: asyncio.subprocess.Process, job: Job | SampleJob, fetch: Fetch) -> Ending:
    data, fetched = framed(job), 0
    while True:
        try:
            async with asyncio.timeout(answer_s_max):
                await piped.send(process, data)
                message = _decode(await piped.received(process, message_bytes_max, what="the trial"))
        except TimeoutError:
            raise TooLarge(f"this could not be computed within {answer_s_max:g} s (answer_s_max)") from None
        except (EOFError, ConnectionError):
            log.warning(
                "the process that computes for editors has ended", extra={"event": "trials.process_lost"}
            )
            raise _Lost from None
        if not isinstance(message, Want):
            ending: Ending = message
            return ending
        data = framed(await fetch(message))
        fetched += len(data)
        if fetched > fetched_bytes_max:
            raise TooLarge(
                f"this needs over {fetched_bytes_max} bytes of executions' values (fetched_bytes_max)"
            )
