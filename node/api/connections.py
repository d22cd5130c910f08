"""The HTTP connection layer: aiohttp's low-level server, with size limits and problem+json errors.

A malformed or oversized request gets a problem response, and its connection is closed. Responses and logs never repeat
the request, because an invalid header may contain a token.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus
from typing import Any, Final, cast

from aiohttp import web
from aiohttp.http_exceptions import BadHttpMessage, HttpProcessingError, InvalidURLError, LineTooLong
from aiohttp.web_protocol import RequestHandler

from node.api.requests.request import ApiRequest
from node.api.responses.problems import PROBLEM_TYPE, ApiError, problem_reply
from node.api.responses.replies import Reply, header_lines
from node.errors import Overloaded, ThaiyyalError
from node.worker.shared_limit import SharedCount

log = logging.getLogger(__name__)

headers_max: Final = 128  # per request; a browser behind proxies sends about 30
LINGER_S: Final = 1.0
"""The time for which a rejected client may keep sending. Closing sooner could lose the response."""
_QUOTED: Final = re.compile(r"[\s:]*b?['\"].*", re.DOTALL)


def error_reply(error: ThaiyyalError, request_id: str) -> Reply:
    """Build the problem+json reply for a failed request."""
    status, body, headers = problem_reply(error, request_id)
    return Reply(body, status=status, content_type=PROBLEM_TYPE, headers=header_lines(headers))


def count_connection(request: ApiRequest, connections: SharedCount, connections_max: int) -> None:
    """Count a request's connection towards a partition, until it closes or is used for another partition.

    Raises `Overloaded` if the partition has used up its part of the limit. The connection is then closed.
    """
    connection = cast(_Connection, request.protocol)
    if connection.counted_in is connections or connection.transport is None:
        return
    if connections.used >= (part := connections.part_of(connections_max)):
        request.is_last = True
        text = f"all {part} connections of the tenant's partition are in use (limit: connections_max)"
        raise Overloaded(text, limit="connections_max")
    connection.count_in(connections)


class HttpServer(web.Server):
    """Hands each request to `serve`."""

    def __init__(
        self,
        serve: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]],
        request_type: type[web.BaseRequest],
        *,
        connections_max: Callable[[], int],
        idle_timeout_s: float,
        request_line_bytes_max: int,
        header_bytes_max: int,
        head_bytes_max: int,
        common_headers: Mapping[str, str],
    ) -> None:
        """Create the server. This requires a running event loop."""
        loop = asyncio.get_running_loop()

        def make_request(
            message: Any, payload: Any, protocol: Any, writer: Any, task: Any
        ) -> web.BaseRequest:
            return request_type(message, payload, protocol, writer, task, loop)

        # Cancel the handler when its client disconnects, so that a stream or a wait frees its slot immediately.
        super().__init__(serve, request_factory=make_request, handler_cancellation=True)
        self._api_loop = loop
        self._connections_max = connections_max
        self._idle_timeout_s = idle_timeout_s
        self._request_line_bytes_max = request_line_bytes_max
        self._header_bytes_max = header_bytes_max
        self.head_bytes_max = head_bytes_max
        self.common_lines = header_lines(common_headers)
        """The headers that every response has, including the errors that this module sends."""

    def __call__(self) -> RequestHandler:
        if len(self._connections) >= (connections_max := self._connections_max()):
            return cast(RequestHandler, _RefusingProtocol(connections_max, self.common_lines))
        return _Connection(
            self,
            loop=self._api_loop,
            access_log=None,  # None turns it off
            auto_decompress=False,
            keepalive_timeout=self._idle_timeout_s,
            lingering_time=2.0,
            max_line_size=self._request_line_bytes_max,
            max_field_size=self._header_bytes_max,
            max_headers=headers_max,
        )


class _Connection(RequestHandler):
    """Handles one client connection, and limits the size of each request head."""

    __slots__ = (
        "_common_lines",
        "_has_paused",
        "_head_bytes",
        "_head_bytes_max",
        "_is_refused",
        "counted_in",
    )

    def __init__(self, server: HttpServer, **others: Any) -> None:
        super().__init__(server, **others)
        self._head_bytes = 0
        self._common_lines = server.common_lines
        self._head_bytes_max = server.head_bytes_max
        self._is_refused = self._has_paused = False
        self.counted_in: SharedCount | None = None

    def count_in(self, connections: SharedCount | None) -> None:
        """Move this connection to another partition's count, or to none."""
        if self.counted_in is not None:
            self.counted_in.used -= 1
        if connections is not None:
            connections.used += 1
        self.counted_in = connections

    def connection_lost(self, exc: BaseException | None) -> None:
        """Stop counting the connection."""
        self.count_in(None)
        super().connection_lost(exc)

    def pause_reading(self) -> None:
        """Stop reading, because a large body fills the buffer."""
        self._has_paused = True
        super().pause_reading()

    def resume_reading(self, *arguments: Any, **options: Any) -> None:
        """Continue reading after a pause. aiohttp calls this twice for every body, and runs its parser again."""
        if self._has_paused:
            super().resume_reading(*arguments, **options)

    def data_received(self, data: bytes) -> None:
        """Pass data to aiohttp, and reject a request whose unfinished head exceeds the limit."""
        if self._is_refused:
            return
        super().data_received(data)
        # a request has been parsed, so further data is its body or the next request
        if self._waiter is None or self._messages:
            self._head_bytes = 0
            return
        self._head_bytes += len(data)
        if self._head_bytes > self._head_bytes_max:
            limit = f"(limit: head_bytes_max={self._head_bytes_max})"
            refusal = ApiError(
                "headers_too_large", f"the total size of the request headers is too large {limit}"
            )
            _write_error(cast(asyncio.WriteTransport, self.transport), refusal, self._common_lines)
            self._is_refused = True
            self._loop.call_later(LINGER_S, self.force_close)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Build the reply for a connection error. Malformed HTTP is the client's fault, and is not logged."""
        if not isinstance(exc, HttpProcessingError):
            log.error("a connection failed", exc_info=exc, extra={"event": "api.connection_fault"})
        if request.writer.output_size > 0:
            raise ConnectionResetError("the response has already started")
        self._is_refused = True
        request.request_id = "none"  # type: ignore[attr-defined]  # see `ApiRequest`
        refusal = self._to_api_error(exc) if status == 400 else ApiError("internal", "the connection failed")
        reply = error_reply(refusal, "none")
        reply.headers += self._common_lines
        return cast(web.StreamResponse, _LastReply(reply))

    def _to_api_error(self, error: BaseException | None) -> ApiError:
        if isinstance(error, LineTooLong):
            if error.args[1] == self.max_field_size:
                limit = f"(limit: header_bytes_max={self.max_field_size})"
                return ApiError("headers_too_large", f"a request header is too long {limit}")
            limit = f"(limit: request_line_bytes_max={self.max_line_size})"
            return ApiError("address_too_long", f"the request URL is too long {limit}")
        if str(error).endswith("Too many headers received"):
            return ApiError(
                "headers_too_large",
                f"the request has too many headers (limit: headers_max={self.max_headers})",
            )
        return ApiError("malformed_http", describe_http_error(error))


def describe_http_error(error: BaseException | None) -> str:
    """Return the HTTP parser's error message, without any text that it quotes from the request."""
    if isinstance(error, InvalidURLError):
        return "the request URL is malformed"
    text = error.message if isinstance(error, HttpProcessingError) else str(error or "")
    text = text.partition("\n\n")[0][:300]
    if type(error) is not BadHttpMessage:  # this error type quotes only header names
        text = _QUOTED.sub("", text)
    return " ".join(text.split()).rstrip(":") or "not HTTP"


class _LastReply:
    """The final reply on a connection, which stays open briefly so that the reply can arrive."""

    __slots__ = ("_reply", "keep_alive", "status")

    def __init__(self, reply: Reply) -> None:
        self._reply = reply
        self.status = reply.status
        self.keep_alive = reply.keep_alive = False

    async def prepare(self, request: web.BaseRequest) -> None:
        """Write the reply and wait. The wait is cancelled when the client disconnects."""
        await self._reply.prepare(request)
        transport = request.transport
        if transport is not None:
            if transport.can_write_eof():
                transport.write_eof()
            await asyncio.sleep(LINGER_S)

    async def write_eof(self) -> None:
        """Nothing is left to write."""


class _RefusingProtocol(asyncio.Protocol):
    """Reports that the connection limit is reached, and closes the connection."""

    def __init__(self, connections_max: int, common_lines: bytes) -> None:
        self._common_lines = common_lines
        self._connections_max = connections_max

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Respond immediately, without reading the request."""
        full = Overloaded(
            f"all {self._connections_max} connections are in use (limit: connections_max)",
            limit="connections_max",
        )
        writer = cast(asyncio.WriteTransport, transport)
        _write_error(writer, full, self._common_lines)
        writer.close()


def _write_error(transport: asyncio.WriteTransport, error: ThaiyyalError, common_lines: bytes) -> None:
    """Write an error response directly to the transport, when no complete request has been read."""
    status, body, headers = problem_reply(error, "none")
    first = f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\nContent-Type: {PROBLEM_TYPE}\r\nConnection: close\r\n"
    transport.write(
        b"%b%bContent-Length: %d\r\n\r\n%b"
        % (first.encode(), header_lines(headers) + common_lines, len(body), body)
    )
