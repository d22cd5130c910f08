"""One job at one process: the node gives what that wants, and holds it to its time."""

from __future__ import annotations

import asyncio
from asyncio.subprocess import Process
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

import msgspec

from node import piped
from node.coordinator.replay.jobs import Job
from node.coordinator.replay.process import limits
from node.coordinator.replay.process import messages as m
from node.coordinator.replay.process.supplies import Supplies
from node.errors import ThaiyyalError, TooLarge, Unavailable
from node.failure import failure_of
from node.framing import framed

_MESSAGE_BYTES_MAX: Final = limits.answer_bytes_max + 1024 * 1024
_TOGETHER_BYTES: Final = 16 * 1024
_decode: Final = msgspec.msgpack.Decoder(m.FromProcess).decode


class Conversation:
    """The time of a job runs in two accounts: that of its timelines, and its own."""

    def __init__(
        self, job: Job[Any], until: int | None, supplies: Supplies, on_inexact: Callable[[str, int], None]
    ) -> None:
        self.job = job
        self.is_awaited = True
        """Else it gets nothing more: only a timeline that it has begun is of use to anybody."""
        self.computes = ""
        """The execution whose timeline is being computed."""
        self.took_s: dict[str, float] = {}
        """What the timelines have taken that are computed, by execution."""
        self.own_since = asyncio.get_running_loop().time()
        """Since when its own time would run, had it been in one piece."""
        self._until = until
        self._supplies = supplies
        self._on_inexact = on_inexact

    async def hold(self, process: Process) -> m.Ended:
        """Raises EOFError, ConnectionError, TooLarge; the process is then of no more use."""
        now = asyncio.get_running_loop().time
        kind = type(self.job)
        job = msgspec.Raw(msgspec.msgpack.encode(self.job))
        self.own_since = began = since = now()
        self.computes = ""
        try:
            async with asyncio.timeout_at(began + limits.job_s_max) as timeout:
                await piped.send(process, framed(m.Asked(kind.__module__, kind.__name__, job, self._until)))
                while True:
                    message = _decode(await piped.received(process, _MESSAGE_BYTES_MAX, what="the answer"))
                    if isinstance(message, m.Ended):
                        return message
                    if isinstance(message, m.Computed):
                        if message.exact_until is not None:
                            self._on_inexact(self.computes, message.exact_until)
                        self.took_s[self.computes] = now() - since
                        self.computes, self.own_since = "", self.own_since + now() - since
                        timeout.reschedule(self.own_since + limits.job_s_max)
                        continue
                    since = now()
                    given, pieces = await self._supplied(message)
                    is_source = isinstance(given, m.Given) and isinstance(given.what, m.Head)
                    if is_source and isinstance(message, m.WantSource) and message.for_timeline:
                        self.computes = message.id
                        timeout.reschedule(since + limits.timelines_s_max - (self.own_since - began))
                    for frames in _together(map(framed, (given, *pieces))):
                        await piped.send(process, frames)
        except TimeoutError:
            raise TooLarge(self._too_slow()) from None

    async def _supplied(self, want: m.Want) -> tuple[msgspec.Struct, Any]:
        try:
            if not self.is_awaited:
                raise Unavailable("nobody waits for this any more")
            what, pieces = await self._supplies.of(want)
        except ThaiyyalError as error:
            return failure_of(0, error), ()
        return m.Given(what, len(pieces)), pieces

    def _too_slow(self) -> str:
        if self.computes:
            bound = f"{limits.timelines_s_max:g} s (timelines_s_max)"
            return f"the moments of execution {self.computes} could not be computed within {bound}"
        advice = self.job.advice or "ask with a simpler expression, or search from a later event"
        return f"this could not be computed within {limits.job_s_max:g} s (job_s_max); {advice}"


def _together(frames: Iterable[bytes]) -> Iterator[bytes]:
    """Each write may wake the process."""
    waiting = b""
    for frame in frames:
        waiting += frame
        if len(waiting) >= _TOGETHER_BYTES:
            yield waiting
            waiting = b""
    yield waiting
