"""A TCP server on one address or on all interfaces. The host `::` binds one IPv4 and one IPv6 socket."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from typing import Any

from gossip.dual_stack import bind_dual_stack, close_all, is_dual_stack_wildcard


class TcpListener:
    """A group of asyncio servers that act as one. Created by `listen`."""

    def __init__(self, servers: list[asyncio.Server], host: str) -> None:
        self._servers = servers
        bound_host, self.port = servers[0].sockets[0].getsockname()[:2]
        self.host: str = "::" if is_dual_stack_wildcard(host) else bound_host

    async def start_serving(self) -> None:
        """Start accepting connections."""
        for server in self._servers:
            await server.start_serving()

    def close(self) -> None:
        """Stop accepting connections."""
        for server in self._servers:
            server.close()

    async def wait_closed(self) -> None:
        """Wait until the servers are closed. Some Python versions also wait for the open connections."""
        for server in self._servers:
            await server.wait_closed()


async def listen(
    connected: Callable[[], asyncio.BaseProtocol], host: str, port: int, **options: Any
) -> TcpListener:
    """Create a listener, passing `options` to `loop.create_server`. Raises `OSError`."""
    loop = asyncio.get_running_loop()
    if not is_dual_stack_wildcard(host):
        return TcpListener([await loop.create_server(connected, host, port, **options)], host)
    options.pop("family", None)
    sockets = bind_dual_stack(socket.SOCK_STREAM, port)
    servers: list[asyncio.Server] = []
    try:
        for bound in sockets:
            servers.append(await loop.create_server(connected, sock=bound, **options))
    except BaseException:
        for server in servers:
            server.close()
        close_all(sockets)
        raise
    return TcpListener(servers, host)
