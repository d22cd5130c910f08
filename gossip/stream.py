"""Reliable streams that carry one request and one response, both as opaque encrypted bytes.

A node provides its own `Streams` over its mutual-TLS peer connections. `TcpStreams` is a standalone implementation. It
uses plain TCP on the gossip port, which is sufficient because the payloads are already encrypted.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from typing import Protocol

from gossip.dual_stack import bind_dual_stack, is_dual_stack_wildcard
from gossip.errors import StreamFailed
from gossip.messages import Address

Respond = Callable[[bytes], bytes | None]
"""A request handler. It returns the response, or None to reject the request and close the stream."""

FRAME_BYTES_MAX = 16 * 1024 * 1024
"""A larger frame closes the stream. A table of 16,384 members with full metadata is under 12 MiB."""
SERVED_MAX = 256
"""The limit on concurrent incoming streams. Further ones are closed, and the client retries elsewhere."""
_LENGTH_BYTES = 4


class Streams(Protocol):
    """The stream transport interface that the driver uses."""

    async def serve(self, host: str, port: int, respond: Respond) -> int:
        """Start serving requests until `close`, and return the bound port. Raises `OSError`."""
        ...

    async def ask(self, address: Address, request: bytes) -> bytes:
        """Send a request and return the response. The driver cancels it on timeout. Raises `StreamFailed`."""
        ...

    async def close(self) -> None:
        """Stop serving, and close the open streams."""
        ...


class TcpStreams:
    """Streams over TCP, with one connection per request and a 4-byte length prefix per frame."""

    def __init__(self, *, served_max: int = SERVED_MAX, serve_timeout_s: float = 10.0) -> None:
        self._served_max = served_max
        self._serve_timeout_s = serve_timeout_s
        self._servers: list[asyncio.Server] = []
        self._serving: set[asyncio.Task[None]] = set()
        self.refused = 0

    async def serve(self, host: str, port: int, respond: Respond) -> int:
        async def serve_one(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await self._serve_one(reader, writer, respond)

        if is_dual_stack_wildcard(host):
            for bound in bind_dual_stack(socket.SOCK_STREAM, port):
                self._servers.append(await asyncio.start_server(serve_one, sock=bound))
        else:
            self._servers.append(await asyncio.start_server(serve_one, host, port))
        return int(self._servers[0].sockets[0].getsockname()[1])

    async def ask(self, address: Address, request: bytes) -> bytes:
        try:
            reader, writer = await asyncio.open_connection(address.host, address.port)
        except OSError as error:
            raise StreamFailed(f"cannot open a stream to {address}: {error}") from error
        try:
            _write_frame(writer, request)
            await writer.drain()
            return await _read_frame(reader)
        except (OSError, EOFError) as error:
            raise StreamFailed(f"the stream to {address} failed: {error}") from error
        finally:
            writer.close()

    async def close(self) -> None:
        servers, self._servers = self._servers, []
        if servers:
            for server in servers:
                server.close()
            for serving in list(self._serving):
                serving.cancel()
            await asyncio.gather(*self._serving, return_exceptions=True)
            for server in servers:
                await server.wait_closed()

    async def _serve_one(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, respond: Respond
    ) -> None:
        serving = asyncio.current_task()
        assert serving is not None
        try:
            if len(self._serving) >= self._served_max:
                self.refused += 1
                return
            self._serving.add(serving)
            async with asyncio.timeout(self._serve_timeout_s):
                response = respond(await _read_frame(reader))
                if response is not None:
                    _write_frame(writer, response)
                    await writer.drain()
        except OSError, EOFError, StreamFailed:
            # The client disconnected, timed out (TimeoutError is an OSError), or sent an invalid frame.
            self.refused += 1
        finally:
            self._serving.discard(serving)
            writer.close()


def _write_frame(writer: asyncio.StreamWriter, body: bytes) -> None:
    writer.write(len(body).to_bytes(_LENGTH_BYTES, "big") + body)


async def _read_frame(reader: asyncio.StreamReader) -> bytes:
    length = int.from_bytes(await reader.readexactly(_LENGTH_BYTES), "big")
    if length > FRAME_BYTES_MAX:
        raise StreamFailed(
            f"the peer announced a frame of {length} bytes, but the limit is {FRAME_BYTES_MAX}"
        )
    return await reader.readexactly(length)
