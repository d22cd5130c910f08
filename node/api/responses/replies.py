"""Lightweight HTTP responses that are written with one system call.

aiohttp's response classes build a header multidict and go through several layers. At thousands of starts per second,
that is a quarter of the cost of a request (docs/internals/benchmarks.md). A `Reply` holds finished bytes, and
implements only what aiohttp's connection handler uses: `prepare`, `write_eof` and `keep_alive`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from email.utils import formatdate
from http import HTTPStatus
from typing import Any, Final

from aiohttp import web
from msgspec import json as msgspec_json

JSON_TYPE: Final = "application/json"

# The most bytes of one reply that may be buffered before the server waits for a slow reader.
unsent_bytes_max: Final = 256 * 1024

_PHRASES: Final = {status.value: status.phrase for status in HTTPStatus}
_JSON_HEADS: Final = {
    status: (
        f"HTTP/1.1 {status} {phrase}\r\nContent-Type: application/json\r\nX-Content-Type-Options: nosniff\r\n"
        "Cache-Control: no-store\r\nContent-Length: "
    ).encode()
    for status, phrase in _PHRASES.items()
}


_date: tuple[int, bytes] = (-1, b"")


def date_line() -> bytes:
    """Return the `Date` header line, from which caches compute the age of a response."""
    global _date
    now = int(time.time())
    if _date[0] != now:
        _date = (now, f"Date: {formatdate(now, usegmt=True)}\r\n".encode())
    return _date[1]


class Reply:
    """A complete response.

    `headers` holds encoded lines that each end in CRLF (see `header_lines`). `cache` is the `Cache-Control` value for
    content other than JSON, which is always `no-store`.
    """

    __slots__ = ("body", "cache", "content_type", "headers", "keep_alive", "status")

    def __init__(
        self,
        body: bytes,
        *,
        status: int = 200,
        content_type: str = JSON_TYPE,
        headers: bytes = b"",
        close: bool = False,
        cache: str = "no-store",
    ) -> None:
        self.body = body
        self.cache = cache
        self.status = status
        self.content_type = content_type
        self.headers = headers
        self.keep_alive = not close

    async def prepare(self, request: web.BaseRequest) -> None:
        """Write the head and the body. This waits only if the reader is slow."""
        transport = request.transport
        if transport is None or transport.is_closing():
            raise ConnectionResetError("the client disconnected")
        body = self.body
        self.keep_alive = self.keep_alive and request.keep_alive
        if self.keep_alive:
            connection = b"" if request.version.minor else b"Connection: keep-alive\r\n"
        else:
            connection = b"Connection: close\r\n"
        request_id = request.get("request_id", "").encode()
        if self.content_type is JSON_TYPE:
            head = b"%b%d\r\n%b%b%bX-Request-Id: %b\r\n\r\n" % (
                _JSON_HEADS[self.status],
                len(body),
                date_line(),
                self.headers,
                connection,
                request_id,
            )
        else:
            head = b"%b%b%b%bX-Request-Id: %b\r\n\r\n" % (
                self._first_lines(),
                date_line(),
                self.headers,
                connection,
                request_id,
            )
        transport.write(head if request.method == "HEAD" else head + body)
        if len(body) > unsent_bytes_max:
            await request.writer.drain()

    def _first_lines(self) -> bytes:
        lines = (
            f"HTTP/1.1 {self.status} {_PHRASES.get(self.status, '')}\r\nX-Content-Type-Options: nosniff\r\n"
        )
        lines += f"Cache-Control: {self.cache}\r\n"
        if self.status not in (204, 304):
            lines += f"Content-Type: {self.content_type}\r\nContent-Length: {len(self.body)}\r\n"
        return lines.encode("latin-1")

    async def write_eof(self) -> None:
        """Nothing is left to write."""


def as_json(data: Any) -> bytes:
    """Encode data as a JSON response body."""
    return msgspec_json.encode(data) + b"\n"


def header_lines(headers: Mapping[str, str]) -> bytes:
    """Encode headers as lines. Raises `ValueError` if one contains a line break."""
    text = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    if text.count("\n") != len(headers) or text.count("\r") != len(headers):
        raise ValueError("a header contains a line break")
    return text.encode("latin-1", "replace")


class StreamReply:
    """A chunked response that lasts until `parts` ends or the client disconnects.

    `headers` holds encoded lines, as in `Reply`.
    """

    __slots__ = ("_parts", "_stall_timeout_s", "content_type", "headers", "keep_alive", "status")

    def __init__(self, parts: AsyncIterator[bytes], *, content_type: str, headers: bytes = b"") -> None:
        self._parts = parts
        self.headers = headers
        self.content_type = content_type
        self.keep_alive = False
        self._stall_timeout_s: float | None = None
        self.status = 200

    @property
    def parts(self) -> AsyncIterator[bytes]:
        """The chunks of the body, for a consumer inside the node."""
        return self._parts

    def set_limits(
        self, condition: Callable[[], Awaitable[bool]], *, every_s: float, stall_timeout_s: float
    ) -> None:
        """Abort the stream if `condition` becomes false or the reader stalls.

        The condition is checked before a chunk, at most once per `every_s`. A reader that accepts nothing for
        `stall_timeout_s` is disconnected, because it would hold its buffers forever.
        """
        self._parts = _while_true(self._parts, condition, every_s)
        self._stall_timeout_s = stall_timeout_s

    async def prepare(self, request: web.BaseRequest) -> None:
        """Write the stream until it ends. Raises `ConnectionError` if the client disconnects."""
        transport = request.transport
        if transport is None or transport.is_closing():
            raise ConnectionResetError("the client disconnected")
        chunked = request.version.minor > 0
        self.keep_alive = self.keep_alive and chunked and request.keep_alive
        transport.write(
            (
                f"HTTP/1.1 200 OK\r\nContent-Type: {self.content_type}\r\nCache-Control: no-store\r\n"
                f"X-Accel-Buffering: no\r\nX-Content-Type-Options: nosniff\r\n"
                f"X-Request-Id: {request.get('request_id', '')}\r\n{date_line().decode()}"
                f"{self.headers.decode('latin-1')}"
                + ("" if self.keep_alive else "Connection: close\r\n")
                + ("Transfer-Encoding: chunked\r\n\r\n" if chunked else "\r\n")
            ).encode("latin-1", "replace")
        )
        if request.method == "HEAD":
            return
        parts = self._parts
        try:
            async for part in parts:
                if transport.is_closing():
                    raise ConnectionResetError("the client disconnected")
                transport.write(b"%x\r\n%b\r\n" % (len(part), part) if chunked else part)
                if transport.get_write_buffer_size() > unsent_bytes_max:
                    await self._wait_drained(request)
        finally:
            if hasattr(parts, "aclose"):
                await parts.aclose()
        if chunked and not transport.is_closing():
            transport.write(b"0\r\n\r\n")

    async def _wait_drained(self, request: web.BaseRequest) -> None:
        try:
            async with asyncio.timeout(self._stall_timeout_s):
                await request.writer.drain()
        except TimeoutError:
            raise ConnectionResetError("the client stopped reading the stream") from None

    async def write_eof(self) -> None:
        """Nothing is left to write."""


async def _while_true(
    parts: AsyncIterator[bytes], condition: Callable[[], Awaitable[bool]], every_s: float
) -> AsyncIterator[bytes]:
    loop = asyncio.get_running_loop()
    checked_at = loop.time()
    try:
        async for part in parts:
            if loop.time() - checked_at >= every_s:
                if not await condition():
                    raise ConnectionResetError("the client is no longer authorized")
                checked_at = loop.time()
            yield part
    finally:
        if hasattr(parts, "aclose"):
            await parts.aclose()


class SocketReply:
    """Upgrades the connection to a websocket, which `converse` owns until it returns."""

    __slots__ = ("_converse", "_socket", "keep_alive", "status")

    def __init__(self, socket: web.WebSocketResponse, converse: Callable[[], Awaitable[None]]) -> None:
        self._socket = socket
        self._converse = converse
        self.status = 101
        self.keep_alive = False

    async def prepare(self, request: web.BaseRequest) -> None:
        """Run the websocket until `converse` returns. Raises `ConnectionError` if the client disconnects."""
        await self._socket.prepare(request)
        await self._converse()

    async def write_eof(self) -> None:
        """Close the websocket."""
        await self._socket.write_eof()


class DisconnectedReply:
    """A placeholder reply for a client that disconnected before its request was read."""

    __slots__ = ("keep_alive", "status")

    def __init__(self) -> None:
        self.status = 499
        self.keep_alive = False

    async def prepare(self, request: web.BaseRequest) -> None:
        """Raise the error that makes aiohttp close the connection silently."""
        raise ConnectionResetError("the client disconnected")

    async def write_eof(self) -> None:
        """Nothing is left to write."""


AnyReply = Reply | StreamReply | SocketReply | DisconnectedReply


def add_headers(reply: AnyReply, headers: Mapping[str, str]) -> None:
    """Add headers to a response of any kind."""
    if isinstance(reply, Reply | StreamReply):
        reply.headers += header_lines(headers)
    elif isinstance(reply, SocketReply):
        reply._socket.headers.update(headers)
