"""Runs one job on one process: serves its data requests and enforces its time limits."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

import msgspec

from node.errors import ThaiyyalError, TooLarge, Unavailable
from node.errors.serialization import serialize_error
from node.features.debugging.recordings.jobs import RecordingJob
from node.features.debugging.recordings.process import limits
from node.features.debugging.recordings.process import messages as m
from node.features.debugging.recordings.process.data_provider import JobDataProvider
from node.supervision.framing import encode_frame
from node.supervision.helper_process import HelperProcess

_MESSAGE_BYTES_MAX: Final = limits.answer_bytes_max + 1024 * 1024
_COALESCE_BYTES: Final = 16 * 1024
_decode: Final = msgspec.msgpack.Decoder(m.FromProcess).decode


class JobSession:
    """One job on one process. Computing timelines and running the job itself have separate time budgets."""

    def __init__(
        self,
        job: RecordingJob[Any],
        until: int | None,
        provider: JobDataProvider,
        on_inexact: Callable[[str, int], None],
    ) -> None:
        self.job = job
        self.is_awaited = True
        """Whether the caller is still waiting. If not, requests are refused, and only a started timeline is
        finished.
        """
        self.computing_id = ""
        """The execution whose timeline is being computed."""
        self.took_s: dict[str, float] = {}
        """The time that each completed timeline took, by execution ID."""
        self.own_since = asyncio.get_running_loop().time()
        """The start of the job's own time budget, moved forward by the time spent on timelines."""
        self._until = until
        self._provider = provider
        self._on_inexact = on_inexact

    async def run(self, process: HelperProcess) -> m.JobFinished:
        """Run the job. Raises `EOFError`, `ConnectionError` or `TooLarge`, after which the process is unusable."""
        now = asyncio.get_running_loop().time
        kind = type(self.job)
        job = msgspec.Raw(msgspec.msgpack.encode(self.job))
        self.own_since = began = since = now()
        self.computing_id = ""
        try:
            async with asyncio.timeout_at(began + limits.job_s_max) as timeout:
                await process.send(
                    encode_frame(m.JobRequest(kind.__module__, kind.__name__, job, self._until))
                )
                while True:
                    message = _decode(await process.receive(_MESSAGE_BYTES_MAX, what="the response"))
                    if isinstance(message, m.JobFinished):
                        return message
                    if isinstance(message, m.TimelineComputed):
                        if message.exact_until is not None:
                            self._on_inexact(self.computing_id, message.exact_until)
                        self.took_s[self.computing_id] = now() - since
                        self.computing_id, self.own_since = "", self.own_since + now() - since
                        timeout.reschedule(self.own_since + limits.job_s_max)
                        continue
                    since = now()
                    response, pieces = await self._respond(message)
                    is_source = isinstance(response, m.JobDataResponse) and isinstance(
                        response.what, m.SourceHeader
                    )
                    if is_source and isinstance(message, m.SourceRequest) and message.for_timeline:
                        self.computing_id = message.id
                        timeout.reschedule(since + limits.timelines_s_max - (self.own_since - began))
                    for frames in _coalesce(map(encode_frame, (response, *pieces))):
                        await process.send(frames)
        except TimeoutError:
            raise TooLarge(self._timeout_message()) from None

    async def _respond(self, request: m.DataRequest) -> tuple[msgspec.Struct, Any]:
        try:
            if not self.is_awaited:
                raise Unavailable("the request was abandoned")
            what, pieces = await self._provider.provide(request)
        except ThaiyyalError as error:
            return serialize_error(0, error), ()
        return m.JobDataResponse(what, len(pieces)), pieces

    def _timeout_message(self) -> str:
        if self.computing_id:
            bound = f"{limits.timelines_s_max:g} s (timelines_s_max)"
            return f"the past states of execution {self.computing_id} could not be computed within {bound}"
        advice = self.job.advice or "use a simpler expression, or search from a later event"
        return f"this could not be computed within {limits.job_s_max:g} s (job_s_max); {advice}"


def _coalesce(frames: Iterable[bytearray]) -> Iterator[bytes]:
    """Join small frames, because each write may wake the process."""
    waiting = b""
    for frame in frames:
        waiting += frame
        if len(waiting) >= _COALESCE_BYTES:
            yield waiting
            waiting = b""
    yield waiting
