"""Server-sent event streams, and the limit on how many can be open."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator, AsyncIterator

from msgspec import json as msgspec_json

from node.api.call import Call
from node.api.consistency import with_failover_hint
from node.api.responses.problems import problem_object
from node.api.responses.replies import StreamReply
from node.errors import Overloaded, ThaiyyalError


def event_stream(call: Call, events: AsyncGenerator[bytes]) -> StreamReply:
    """Build an event stream reply, or raise `Overloaded`. A later error becomes the stream's last event."""
    check_stream_capacity(call)
    return StreamReply(_counted(call, events), content_type="text/event-stream")


def check_stream_capacity(call: Call) -> None:
    """Raise `Overloaded` if the call's partition cannot open another stream."""
    streams_max = call.server.streams.part_of(call.node.settings.streams_max)
    if call.server.streams.used >= streams_max:
        raise Overloaded(
            f"{streams_max} event streams are open (limit: streams_max)",
            limit="streams_max",
            retry_after_s=5.0,
        )


async def _counted(call: Call, events: AsyncGenerator[bytes]) -> AsyncIterator[bytes]:
    call.server.streams.used += 1
    try:
        yield b"retry: 1000\n\n"
        async with contextlib.aclosing(events):
            async for event in events:
                yield event
    except ThaiyyalError as error:
        problem = problem_object(with_failover_hint(error, call.node.watch.vicinity))
        yield b"event: problem\ndata: %b\n\n" % msgspec_json.encode(problem)
    finally:
        call.server.streams.used -= 1
