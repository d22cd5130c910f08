"""In a cluster of several regions a chunk crosses the distance once for each of them.

Who lacks one asks the relay of its region for that payload: one of its voters, and in a region without voters one of
its other nodes. The relay fetches the chunk once, however many ask, from the nearest voter that has it, and keeps it.
A relay asks no other relay, so nodes that disagree about who it is cost a second fetch and no more.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from node.cluster.local_reads.topology import RegionTopology
from node.cluster.payloads import wire
from node.cluster.payloads.placement import relays_for
from node.errors import ThaiyyalError, Unavailable

if TYPE_CHECKING:
    from node.cluster.payloads.service import PayloadRpc

relayed_max: Final = 64
"""Chunks that a node fetches for its region at once; more wait."""
_RELAYS_TRIED: Final = 2
_PENALTY_S: Final = 10.0
"""A relay that gave no chunk is passed over for so long."""


class ChunkRelay:
    """Of one node."""

    def __init__(
        self,
        *,
        calls: PayloadRpc,
        here: Callable[[bytes], Awaitable[bytes | None]],
        fetch: Callable[[bytes, list[str]], Awaitable[bytes]],
        keep: Callable[[bytes, bytes], Awaitable[None]],
        timeout_s: float,
    ) -> None:
        """`here(chunk's hash)`: from this disk; `fetch(chunk's hash, voters)`; `keep(payload's hash, chunk)`."""
        self._calls = calls
        self._read_local = here
        self._fetch = fetch
        self._store = keep
        self._timeout_s = timeout_s
        self._loop = asyncio.get_running_loop()
        self._slots = asyncio.Semaphore(relayed_max)
        self._fetching: dict[bytes, asyncio.Task[bytes]] = {}
        self._penalized_until: dict[str, float] = {}

    def pending_tasks(self) -> list[asyncio.Task[bytes]]:
        """For who closes it."""
        return list(self._fetching.values())

    async def chunk(self, topology: RegionTopology, call: wire.RelayCall) -> bytes:
        """By way of the relay; by itself when that fails. Raises Unavailable."""
        now = self._loop.time()
        self._penalized_until = {node: until for node, until in self._penalized_until.items() if until > now}
        nodes = [
            node for node in (topology.node_id, *topology.local_nodes()) if node not in self._penalized_until
        ]
        relays = relays_for(call.hash, [node for node in nodes if node in call.voters] or nodes)
        timeout_s = 2 * self._timeout_s + max(map(topology.latency_allowance_s, call.voters), default=0.0)
        for relay in relays[:_RELAYS_TRIED]:
            if relay == topology.node_id:
                break
            with contextlib.suppress(ThaiyyalError):
                data = await self._calls.call(relay, wire.RELAY, wire.encode(call), timeout_s=timeout_s)
                if hashlib.sha256(data).digest() == call.chunk:
                    return data
            self._penalized_until[relay] = self._loop.time() + _PENALTY_S
        return await self.as_relay(call)

    async def as_relay(self, call: wire.RelayCall) -> bytes:
        """From this disk, or onto it. Raises Unavailable."""
        fetching = self._fetching.get(call.chunk)
        if fetching is None:
            fetching = self._loop.create_task(self._load(call), name="payloads.relay")
            self._fetching[call.chunk] = fetching
            fetching.add_done_callback(partial(self._on_loaded, call.chunk))
        await asyncio.wait({fetching})
        if fetching.cancelled():
            raise Unavailable("this node is stopping")
        return fetching.result()

    async def _load(self, call: wire.RelayCall) -> bytes:
        chunk = await self._read_local(call.chunk)
        if chunk is None:
            async with self._slots:
                chunk = await self._fetch(call.chunk, call.voters)
                with contextlib.suppress(ThaiyyalError, OSError):  # those who wait have it all the same
                    await self._store(call.hash, chunk)
        return chunk

    def _on_loaded(self, digest: bytes, task: asyncio.Task[bytes]) -> None:
        del self._fetching[digest]
        if not task.cancelled():
            task.exception()  # all who asked may have gone
