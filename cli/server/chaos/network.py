"""The network of the self-test. Each node is reached through its own proxy address, from 127.0.0.2 upwards.

    node a  127.0.0.1:7001 ──► proxy of b  127.0.0.3:7002 ══(cut?)══► node b  127.0.0.1:7002

The source port identifies the sender: a datagram comes from its gossip port, and the owner of a TCP port is looked up
in /proc. A partition drops traffic silently, like an unplugged cable, without refusing or closing connections.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

READ_BYTES: Final = 64 * 1024
FIRST_PROXY_OCTET: Final = 2


@dataclass(slots=True)
class NodeProxy:
    """The proxy in front of one node. `pid` returns the node's current process id, or None if it is not running."""

    name: str
    port: int
    host: str
    pid: Callable[[], int | None]
    datagrams: asyncio.DatagramTransport | None = field(default=None, repr=False)
    server: asyncio.Server | None = field(default=None, repr=False)


class ChaosNetwork:
    """Runs the proxies of all nodes. `isolate` and `heal` can be called at any time."""

    def __init__(self, nodes: Iterable[tuple[str, int, Callable[[], int | None]]]) -> None:
        self.proxies = {
            name: NodeProxy(name, port, f"127.0.0.{FIRST_PROXY_OCTET + number}", pid)
            for number, (name, port, pid) in enumerate(nodes)
        }
        self._cut: set[frozenset[str]] = set()
        self._healed = asyncio.Event()
        self._pumps: set[asyncio.Task[None]] = set()

    async def open(self) -> None:
        """Start all proxies. Raises `OSError` if an address cannot be bound."""
        loop = asyncio.get_running_loop()
        for proxy in self.proxies.values():
            proxy.server = await asyncio.start_server(self._serving(proxy), proxy.host, proxy.port)
            proxy.datagrams, _ = await loop.create_datagram_endpoint(
                lambda place=proxy: _Datagrams(self, place),  # type: ignore[misc]
                local_addr=(proxy.host, proxy.port),
            )

    async def close(self) -> None:
        """Stop all proxies and close their connections."""
        for proxy in self.proxies.values():
            if proxy.server is not None:
                proxy.server.close()
            if proxy.datagrams is not None:
                proxy.datagrams.close()
        for pump in self._pumps:
            pump.cancel()
        if self._pumps:
            await asyncio.wait(self._pumps)

    def isolate(self, name: str) -> None:
        """Block all traffic between this node and the others."""
        self._healed.clear()
        self._cut |= {frozenset((name, other)) for other in self.proxies if other != name}

    def heal(self) -> None:
        """Remove all partitions. Connections that were blocked are closed, as they would be after a timeout."""
        self._cut.clear()
        self._healed.set()

    def is_cut(self, one: str | None, other: str) -> bool:
        """Return whether traffic is blocked. An unknown sender is blocked by any partition that involves
        the receiver.
        """
        if one is None:
            return any(other in pair for pair in self._cut)
        return frozenset((one, other)) in self._cut

    # ---- datagrams

    def forward_datagram(self, proxy: NodeProxy, data: bytes, port: int) -> None:
        """Forward a datagram from the node that owns `port` to the proxy's node, unless they are partitioned."""
        sender = next((other for other in self.proxies.values() if other.port == port), None)
        if sender is not None and sender.datagrams is not None and not self.is_cut(sender.name, proxy.name):
            sender.datagrams.sendto(data, ("127.0.0.1", proxy.port))

    # ---- connections

    def _serving(self, proxy: NodeProxy) -> Callable[[asyncio.StreamReader, asyncio.StreamWriter], Any]:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.current_task()
            assert task is not None
            self._pumps.add(task)
            try:
                await self._connect(proxy, reader, writer)
            except OSError, asyncio.CancelledError:
                return
            finally:
                self._pumps.discard(task)
                writer.close()

        return serve

    async def _connect(
        self, proxy: NodeProxy, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        sender = self._owner_of(writer.get_extra_info("peername")[1])
        if self.is_cut(sender, proxy.name):
            await self._healed.wait()
            return
        to_reader, to_writer = await asyncio.open_connection("127.0.0.1", proxy.port)
        pumps = [
            asyncio.create_task(self._pump(sender, proxy.name, reader, to_writer)),
            asyncio.create_task(self._pump(sender, proxy.name, to_reader, writer)),
        ]
        try:
            await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for pump in pumps:
                pump.cancel()
            await asyncio.wait(pumps)
            to_writer.close()

    async def _pump(
        self, sender: str | None, to: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(READ_BYTES):
                if self.is_cut(sender, to):
                    await self._healed.wait()
                    return
                writer.write(data)
                await writer.drain()

    def _owner_of(self, port: int) -> str | None:
        """Return the node whose process owns this TCP port on 127.0.0.1."""
        wanted = f"0100007F:{port:04X}"
        with contextlib.suppress(OSError):
            for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
                columns = line.split()
                if columns[1] == wanted:
                    return self._holder_of(f"socket:[{columns[9]}]")
        return None

    def _holder_of(self, link: str) -> str | None:
        for proxy in self.proxies.values():
            pid = proxy.pid()
            if pid is None:
                continue
            with contextlib.suppress(OSError):
                for descriptor in os.listdir(f"/proc/{pid}/fd"):
                    with contextlib.suppress(OSError):
                        if os.readlink(f"/proc/{pid}/fd/{descriptor}") == link:
                            return proxy.name
        return None


class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self, network: ChaosNetwork, proxy: NodeProxy) -> None:
        self._network = network
        self._proxy = proxy

    def datagram_received(self, data: bytes, addr: tuple[str | Any, int]) -> None:
        self._network.forward_datagram(self._proxy, data, addr[1])

    def error_received(self, exc: Exception) -> None:
        """Ignore the error, which is expected when the receiving node is down."""
