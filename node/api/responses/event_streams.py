"""Server-sent events: as many streams as the node can bear, and how each begins and ends."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator, AsyncIterator

from msgspec import json as msgspec_json

from node.api.regions import with_failover_hint
from node.api.responses.problems import problem_object
from node.api.responses.replies import StreamReply
from node.api.server import Call
from node.errors import Overloaded, ThaiyyalError


def event_stream(call: Call, events: AsyncGenerator[bytes, None]) -> StreamReply:
    """An error in it is told as its last event. Raises Overloaded."""
    check_stream_capacity(call)
    return StreamReply(_counted(call, events), content_type="text/event-stream")


def check_stream_capacity(call: Call) -> None:
    """For one more stream. Raises Overloaded."""
    streams_max = call.node.settings.streams_max
    if call.server.counters.streams >= streams_max:
        raise Overloaded(
            f"{streams_max} event streams are open (limit: streams_max)",
            limit="streams_max",
            retry_after_s=5.0,
        )


async def _counted(call: Call, events: AsyncGenerator[bytes, None]) -> AsyncIterator[bytes]:
    call.server.counters.streams += 1
    try:
        yield b"retry: 1000\n\n"
        async with contextlib.aclosing(events):
            async for event in events:
                yield event
    except ThaiyyalError as error:
        problem = problem_object(with_failover_hint(error, call.node.watch.vicinity))
        yield b"event: problem\ndata: %b\n\n" % msgspec_json.encode(problem)
    finally:
        call.server.counters.streams -= 1
