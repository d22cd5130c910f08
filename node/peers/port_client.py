"""The client for other nodes' cluster ports: websockets for peer connections, and keep-alive HTTP for requests."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import Final

import aiohttp

from node.errors import Unavailable
from node.peers.connection import DialledSocket, PeerSocket
from node.peers.port import KEEPALIVE_S

_REQUESTS_MAX: Final = 64
"""The maximum number of concurrent HTTP requests to other nodes. Further ones wait."""
_ERROR_BYTES_MAX: Final = 400
"""The number of bytes that are read from an error response."""
_opened: Final[ContextVar[list[socket.socket] | None]] = ContextVar("thaiyyal_dialled", default=None)
"""The sockets of the current dial. aiohttp exposes a connection only after the TLS handshake."""


class PeerRequestRefused(Unavailable):
    """Another node responded with an HTTP error."""

    def __init__(self, message: str, response_text: str) -> None:
        super().__init__(message)
        self.response_text = response_text


class PortClient:
    """Connects one node to the cluster ports of all others."""

    def __init__(self, tls: ssl.SSLContext | None, *, message_bytes_max: int) -> None:
        """Create the client. `message_bytes_max` limits websocket messages."""
        self._tls = tls
        self._scheme = "http" if tls is None else "https"
        self._message_bytes_max = message_bytes_max
        self._dials: aiohttp.ClientSession | None = None
        self._requests: aiohttp.ClientSession | None = None

    def use_tls(self, context: ssl.SSLContext | None) -> None:
        """Set the TLS context for new connections. Existing ones are not affected."""
        self._tls = context

    async def connect(self, address: str, path: str) -> PeerSocket:
        """Open a websocket. The caller sets the timeout. Raises one of `CONNECTION_ERRORS`."""
        if self._dials is None:
            self._dials = self._session(limit=0, sockets=_tracked_socket)
        websocket = await self._dials.ws_connect(
            self._url(address, path),
            ssl=self._tls or False,
            compress=0,
            autoclose=False,
            max_msg_size=self._message_bytes_max,
            timeout=aiohttp.ClientWSTimeout(ws_close=0.1),
        )
        assert isinstance(websocket, DialledSocket)
        return PeerSocket(websocket, websocket.transport)

    async def post(self, address: str, path: str, body: bytes, *, answer_bytes_max: int) -> bytes:
        """POST to another node's route and return the response body. The caller sets the timeout.

        Raises `OSError`, `aiohttp.ClientError`, `PeerRequestRefused` for any status but 200, or `Unavailable` if the
        response is too large.
        """
        if self._requests is None:
            self._requests = self._session(limit=_REQUESTS_MAX)
        async with self._requests.post(
            self._url(address, path), data=body, ssl=self._tls or False, allow_redirects=False
        ) as response:
            if response.status != 200:
                response_text = (await response.content.read(_ERROR_BYTES_MAX)).decode("utf-8", "replace")
                raise PeerRequestRefused(
                    f"{address} returned status {response.status} for {path}", response_text
                )
            content = bytearray()
            async for chunk in response.content.iter_any():
                content += chunk
                if len(content) > answer_bytes_max:
                    raise Unavailable(f"{address} returned more than {answer_bytes_max} bytes for {path}")
            return bytes(content)

    async def close(self) -> None:
        """End all connections."""
        for session in (self._dials, self._requests):
            if session is not None:
                await session.close()

    def _session(
        self, *, limit: int, sockets: aiohttp.SocketFactoryType | None = None
    ) -> aiohttp.ClientSession:
        return aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(
                limit=limit,
                limit_per_host=8 if limit else 0,
                keepalive_timeout=KEEPALIVE_S,
                socket_factory=sockets,
            ),
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=aiohttp.ClientTimeout(total=None),
            ws_response_class=DialledSocket,
            trust_env=False,
        )

    def _url(self, address: str, path: str) -> str:
        return f"{self._scheme}://{address}{path}"


class DialTimedOut(TimeoutError):
    """A dial timed out after `after_s` seconds."""

    def __init__(self, after_s: float) -> None:
        super().__init__(after_s)
        self.after_s = after_s


@asynccontextmanager
async def dial_timeout(
    timeout_s: float, connected_timeout_s: float, is_wanted: Callable[[], bool]
) -> AsyncIterator[None]:
    """Limit the duration of a `connect`, raising `DialTimedOut` after `timeout_s`.

    The limit is extended in steps, up to `connected_timeout_s`, while TCP is connected and `is_wanted()` is true.
    """
    loop, opened = asyncio.get_running_loop(), list[socket.socket]()
    limit_s = max(timeout_s, connected_timeout_s)
    timer: asyncio.TimerHandle

    def check(waited_s: float) -> None:
        nonlocal limit_s, timer
        if timeout.expired():
            return
        if is_wanted() and any(map(_is_connected, opened)):
            timer = loop.call_later(timeout_s, check, waited_s + timeout_s)
        else:
            limit_s = min(limit_s, waited_s)
            timeout.reschedule(loop.time())

    before, timer = _opened.set(opened), loop.call_later(timeout_s, check, timeout_s)
    try:
        async with asyncio.timeout(limit_s) as timeout:
            yield
    except TimeoutError:
        raise DialTimedOut(limit_s) from None
    finally:
        timer.cancel()
        _opened.reset(before)


def _tracked_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    made = socket.socket(*address[:3])
    if (opened := _opened.get()) is not None:
        opened.append(made)
    return made


def _is_connected(opened: socket.socket) -> bool:
    try:
        opened.getpeername()
    except OSError:
        return False
    return True


def explain_dial_error(address: str, error: Exception) -> str:
    """Return a readable reason why `connect` failed."""
    match error:
        case aiohttp.ClientConnectorCertificateError():
            return f"{address} belongs to another cluster: its certificate is not from this cluster's CA"
        case aiohttp.WSServerHandshakeError(status=403):
            return f"{address} rejected this node's certificate"
        case aiohttp.WSServerHandshakeError(status=status):
            return f"{address} returned status {status}: it is not a cluster port, or it is overloaded"
        case aiohttp.ClientConnectorError():
            return f"{address} cannot be reached: {error.os_error.strerror or error.os_error}"
        case _:
            return f"the connection to {address} was lost: {str(error) or type(error).__name__}"
