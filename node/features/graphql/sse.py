"""The graphql-sse transport, with one connection for each operation.

A client should reconnect if a stream ends without `complete`. Each message's `id` is its cursor, so `Last-Event-ID`
resumes after it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

from node.api.call import Call
from node.api.responses.replies import StreamReply
from node.errors import ThaiyyalError
from node.features.graphql.dispatch import SubscriptionStream
from node.features.graphql.resolver.messages import GraphqlResult
from node.features.graphql.responses import encode_response

EVENT_STREAM: Final = "text/event-stream"
_COMPLETE: Final = b"event: complete\ndata:\n\n"


def stream_of(call: Call, found: GraphqlResult | SubscriptionStream) -> StreamReply:
    """Return an event stream for a single result or a subscription."""
    reply = StreamReply(_parts(call, found), content_type=f"{EVENT_STREAM}; charset=utf-8")
    reply.keep_alive = True  # with `Connection: close`, Node.js `fetch` treats a broken stream as complete
    return reply


async def _parts(call: Call, found: GraphqlResult | SubscriptionStream) -> AsyncIterator[bytes]:
    if isinstance(found, GraphqlResult):
        yield b"event: next\ndata: %b\n\n%b" % (encode_response(found), _COMPLETE)
        return
    loop = asyncio.get_running_loop()
    async with contextlib.aclosing(found):
        yield b": subscribed\n\n"
        sent_at = loop.time()
        try:
            async for message in found:
                if message is not None:
                    yield b"id: %b\nevent: next\ndata: %b\n\n" % (message.cursor.encode(), message.body)
                elif loop.time() - sent_at >= call.node.settings.heartbeat_s:
                    yield b": still here\n\n"
                else:
                    continue
                sent_at = loop.time()
        except ThaiyyalError as error:
            yield b": %b\n\n" % " ".join(error.message.split()).encode(errors="replace")
            # Reset the connection, because some clients treat a clean end as completion.
            raise ConnectionResetError("the subscriber must reconnect") from None
    yield _COMPLETE
