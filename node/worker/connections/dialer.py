"""Opens the outbound half of a relayed connection, to a checked address or through the HTTP proxy."""

from __future__ import annotations

import asyncio
import os
import re
import socket
from collections.abc import Callable
from typing import Final, cast
from urllib.parse import urlsplit

from node.authorization.hosts import format_endpoint
from node.worker.connections.authorizer import EgressRoute, HostUnreachable
from node.worker.http_steps.proxies import basic_auth_header
from thaiyyal._tls import client_context

connect_s: Final = 30.0
"""The total time limit for trying all addresses of a host, or for a proxy's response."""
next_address_s: Final = 2.0
"""The time after which an unresponsive address is given up, if there is another one to try."""
proxy_response_bytes_max: Final = 16 * 1024
keepalive_s: Final = 60
"""The idle time before TCP keepalive probes start. A step's own probes only reach the egress proxy."""

_STATUS: Final = re.compile(rb"HTTP/1\.[01] (\d{3})([ -~]{0,200})")


async def dial(route: EgressRoute, host: str, port: int, protocol: Callable[[], asyncio.Protocol]) -> None:
    """Connect, and attach a new `protocol` that receives all of the server's data. Raises `HostUnreachable`."""
    try:
        async with asyncio.timeout(connect_s):
            if route.proxy:
                await _tunnel(route.proxy, format_endpoint(host, port), protocol)
            else:
                await _direct(route.addresses, port, protocol)
    except OSError as error:
        raise HostUnreachable(("the proxy: " if route.proxy else "") + _describe_error(error)) from error


async def _direct(addresses: list[str], port: int, protocol: Callable[[], asyncio.Protocol]) -> None:
    loop = asyncio.get_running_loop()
    for left, address in zip(range(len(addresses) - 1, -1, -1), addresses, strict=True):
        try:
            async with asyncio.timeout(next_address_s if left else None):
                await loop.create_connection(protocol, address, port, flags=socket.AI_NUMERICHOST)
        except OSError:
            if not left:
                raise
        else:
            return


def keep_alive(transport: asyncio.BaseTransport) -> None:
    """Enable TCP keepalive, so that firewalls and NAT devices do not drop an idle connection."""
    outer = transport.get_extra_info("socket")
    outer.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    outer.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, keepalive_s)


async def _tunnel(proxy: str, endpoint: str, protocol: Callable[[], asyncio.Protocol]) -> None:
    """Open a tunnel through the proxy with CONNECT (RFC 9110, section 9.3.6)."""
    loop, parts = asyncio.get_running_loop(), urlsplit(proxy)
    has_tls = parts.scheme == "https"
    lines = [f"CONNECT {endpoint} HTTP/1.1", f"Host: {endpoint}"]
    if parts.username:
        lines.append(f"Proxy-Authorization: {basic_auth_header(parts.username, parts.password or '')}")
    transport, handshake = await loop.create_connection(
        lambda: _ConnectHandshake("\r\n".join([*lines, "", ""]).encode(), protocol),
        parts.hostname or "",
        parts.port or (443 if has_tls else 80),
        ssl=client_context() if has_tls else None,
    )
    try:
        if problem := await handshake.problem:
            raise HostUnreachable(problem)
    except BaseException:
        transport.abort()
        raise


class _ConnectHandshake(asyncio.Protocol):
    """Sends the CONNECT request, and hands the connection to the next protocol once the proxy accepts."""

    def __init__(self, request: bytes, then: Callable[[], asyncio.Protocol]) -> None:
        self._request = request
        self._then = then
        self._response = b""
        self.problem: Final[asyncio.Future[str]] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        if self.problem.done():
            return
        self._response += data
        head, is_whole, rest = self._response.partition(b"\r\n\r\n")
        if not is_whole and len(head) <= proxy_response_bytes_max:
            return
        status = _STATUS.match(head)
        if status is None or not is_whole:
            self.problem.set_result("the proxy sent a response that is not HTTP")
        elif not status[1].startswith(b"2"):
            self.problem.set_result(f"the proxy answered {(status[1] + status[2]).decode()}")
        else:
            self.problem.set_result("")
            protocol = self._then()
            self._transport.set_protocol(protocol)
            protocol.connection_made(self._transport)
            if rest:
                protocol.data_received(rest)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.problem.done():
            self.problem.set_result("the proxy has closed the connection without a response")


def _describe_error(error: OSError) -> str:
    if isinstance(error, TimeoutError):
        return "no answer in time"
    if isinstance(error, socket.gaierror):
        return "no such host"
    is_of_system = type(error).__module__ == "builtins" and error.errno
    return os.strerror(error.errno or 0).lower() if is_of_system else str(error)
