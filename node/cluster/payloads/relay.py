"""Relays payload chunks within a region, so that each chunk is transferred to each region only once.

A node requests a missing chunk from its region's relay for that payload. The relay is a voter, or another node if the
region has no voters. It fetches the chunk once from the nearest voter that has it, and stores it. Relays never use
other relays, so a disagreement about the relay only costs a second fetch.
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
"""The maximum number of chunks that a relay fetches concurrently. Further requests wait."""
_RELAYS_TRIED: Final = 2
_PENALTY_S: Final = 10.0
"""How long a relay is skipped after it failed to deliver a chunk."""


class ChunkRelay:
    """Fetches chunks through the region's relay, and acts as a relay for other nodes."""

    def __init__(
        self,
        *,
        calls: PayloadRpc,
        here: Callable[[bytes], Awaitable[bytes | None]],
        fetch: Callable[[bytes, list[str]], Awaitable[bytes]],
        keep: Callable[[bytes, bytes], Awaitable[None]],
        timeout_s: float,
    ) -> None:
        """Take the callbacks `here(chunk_hash)`, `fetch(chunk_hash, voters)` and `keep(payload_hash, chunk)`."""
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
        """Return the running fetches, so that the owner can cancel them at shutdown."""
        return list(self._fetching.values())

    async def chunk(self, topology: RegionTopology, call: wire.RelayCall) -> bytes:
        """Fetch a chunk through the relay, or directly if that fails. Raises `Unavailable`."""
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
        """Return a chunk from this disk, fetching and storing it first if necessary. Raises `Unavailable`."""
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
                with contextlib.suppress(ThaiyyalError, OSError):  # the waiters still get the chunk
                    await self._store(call.hash, chunk)
        return chunk

    def _on_loaded(self, digest: bytes, task: asyncio.Task[bytes]) -> None:
        del self._fetching[digest]
        if not task.cancelled():
            task.exception()  # retrieve it, as all waiters may have left
