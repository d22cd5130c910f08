"""A small HTTP proxy on loopback that accepts absolute URLs and CONNECT, and records the requests.

It always connects to `origin`, as if every host name resolved to it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress


class Proxy:
    """A proxy that records request heads in `requests`. If `login` (`Basic …`) is set, requests without it get 407."""

    def __init__(self, origin: tuple[str, int], login: str = "") -> None:
        self.origin = origin
        self.login = login
        self.requests: list[str] = []
        self.port = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection, which carries one request or one tunnel."""
        with suppress(OSError, asyncio.IncompleteReadError):
            head = (await reader.readuntil(b"\r\n\r\n")).decode()
            self.requests.append(head)
            if self.login and f"Proxy-Authorization: {self.login}\r\n" not in head:
                writer.write(b"HTTP/1.1 407 Who are you\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            else:
                await self._pass(head, reader, writer)
        writer.close()

    async def _pass(self, head: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        origin_reader, origin_writer = await asyncio.open_connection(*self.origin)
        method, target, rest = head.split(" ", 2)
        if method == "CONNECT":
            writer.write(b"HTTP/1.1 200 Connected\r\n\r\n")
        else:
            path = "/" + target.split("/", 3)[3]
            origin_writer.write(f"{method} {path} {rest[:-2]}Connection: close\r\n\r\n".encode())
        await asyncio.gather(_pump(reader, origin_writer), _pump(origin_reader, writer))


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
        writer.close()


@asynccontextmanager
async def running_proxy(origin: tuple[str, int], login: str = "") -> AsyncIterator[Proxy]:
    """Run a proxy on a free loopback port for the duration of the block."""
    proxy = Proxy(origin, login)
    server = await asyncio.start_server(proxy.serve, "127.0.0.1", 0)
    proxy.port = server.sockets[0].getsockname()[1]
    async with server:
        yield proxy
