"""A minimal HTTP load client. It must be cheap, because it shares the cores with the system under test.

Each connection is an asyncio protocol that writes prebuilt bytes and has one request in flight. It reads only the
status and length of a response, and checks that the body contains the expected text.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from time import perf_counter
from typing import Final, cast

from thaiyyal._transport.credentials import find_local_access

_HEAD_END: Final = b"\r\n\r\n"


class UnexpectedResponse(Exception):
    """A response did not match the expectation, which invalidates the measurement."""


def post(path: str, body: bytes) -> bytes:
    """Return the bytes of a POST request."""
    return (
        b"POST %b HTTP/1.1\r\nHost: bench\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n"
        % (path.encode(), len(body))
    ) + body


def get(path: str) -> bytes:
    return b"GET %b HTTP/1.1\r\nHost: bench\r\n\r\n" % path.encode()


def with_credentials(host: str, port: int, request: bytes) -> bytes:
    """Add the node's local access token to the request, if the node has written one."""
    access = find_local_access(f"http://{host}:{port}")
    if access is None or b"\r\nAuthorization: " in request:
        return request
    line = b"Authorization: Bearer %b\r\n" % access.token.encode()
    return request.replace(b"Host: bench\r\n", b"Host: bench\r\n" + line, 1)


def tls_of(host: str, port: int) -> ssl.SSLContext | None:
    """Return the TLS context for the node, or None if it uses plain HTTP."""
    access = find_local_access(f"http://{host}:{port}")
    return ssl.create_default_context(cadata=access.ca) if access is not None and access.ca else None


class Connection(asyncio.Protocol):
    """One keep-alive connection, one request at a time. `on_answer(connection, status, body)` may send the next."""

    def __init__(self, on_answer: Callable[[Connection, int, bytes], None]) -> None:
        self.sent_at = 0.0
        self._on_answer = on_answer
        self._received = b""
        self._wanted = -1  # size of the whole response; -1 until known
        self._transport: asyncio.Transport | None = None
        self.lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's own classes do not inherit from it

    def send(self, request: bytes) -> None:
        assert self._transport is not None
        self.sent_at = perf_counter()
        self._transport.write(request)

    def data_received(self, data: bytes) -> None:
        received = self._received + data if self._received else data
        if self._wanted < 0:
            end = received.find(_HEAD_END)
            if end < 0:
                self._received = received
                return
            head = received[:end].lower()
            at = head.find(b"content-length:")
            if at < 0:
                self._fail(f"an answer without Content-Length: {head[:200]!r}")
                return
            self._wanted = end + 4 + int(head[at + 15 :].split(b"\r\n", 1)[0])
        if len(received) < self._wanted:
            self._received = received
            return
        answer, self._received = received[: self._wanted], received[self._wanted :]
        self._wanted = -1
        body = answer[answer.find(_HEAD_END) + 4 :]
        self._on_answer(self, int(answer[9:12]), body)

    def connection_lost(self, error: Exception | None) -> None:
        if not self.lost.done():
            self.lost.set_result(None)
        if error is not None or self._wanted >= 0:
            self._fail(f"the connection was lost: {error}")

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def _fail(self, text: str) -> None:
        self._on_answer(self, 0, text.encode())


async def send_request(host: str, port: int, request: bytes) -> tuple[int, bytes]:
    """Send one request on a new connection, and return the status and body."""
    answered: asyncio.Future[tuple[int, bytes]] = asyncio.get_running_loop().create_future()

    def on_answer(connection: Connection, status: int, body: bytes) -> None:
        if not answered.done():
            answered.set_result((status, body))

    _, connection = await asyncio.get_running_loop().create_connection(
        lambda: Connection(on_answer), host, port, ssl=tls_of(host, port)
    )
    connection.send(with_credentials(host, port, request))
    try:
        return await answered
    finally:
        connection.close()
        await connection.lost


class Load:
    """A closed-loop load that repeats one request at fixed concurrency, up to a request count or a time limit."""

    def __init__(
        self, request: bytes, *, statuses: tuple[int, ...], must_hold: bytes, times: int = 1
    ) -> None:
        """Each response must have one of `statuses` and contain `must_hold` exactly `times` times."""
        self.latencies: list[float] = []
        self._request = request
        self._statuses = statuses
        self._must_hold = must_hold
        self._times = times
        self._left = 0
        self._stop_at = float("inf")
        self._under_way = 0
        self._done: asyncio.Future[None] | None = None

    async def run(
        self, host: str, port: int, *, in_flight: int, requests: int = 1 << 62, seconds: float = float("inf")
    ) -> float:
        """Return the seconds from the first request to the last response.

        Raises `UnexpectedResponse` at the first wrong response.
        """
        loop = asyncio.get_running_loop()
        tls = tls_of(host, port)
        connections = [
            (await loop.create_connection(lambda: Connection(self._on_answer), host, port, ssl=tls))[1]
            for _ in range(min(in_flight, requests))
        ]
        self._request = with_credentials(host, port, self._request)
        self._done = loop.create_future()
        self._left = requests - len(connections)
        self._under_way = len(connections)
        started = perf_counter()
        self._stop_at = started + seconds
        try:
            for connection in connections:
                connection.send(self._request)
            await self._done
            return perf_counter() - started
        finally:
            for connection in connections:
                connection.close()
            await asyncio.gather(*(connection.lost for connection in connections))

    def _on_answer(self, connection: Connection, status: int, body: bytes) -> None:
        assert self._done is not None
        now = perf_counter()
        if self._done.done():
            return
        if status not in self._statuses or body.count(self._must_hold) != self._times:
            self._done.set_exception(
                UnexpectedResponse(f"status {status}: {body[:2000].decode(errors='replace')}")
            )
            return
        self.latencies.append(now - connection.sent_at)
        if self._left > 0 and now < self._stop_at:
            self._left -= 1
            connection.send(self._request)
            return
        self._under_way -= 1
        if self._under_way == 0:
            self._done.set_result(None)
