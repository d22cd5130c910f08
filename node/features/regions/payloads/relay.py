"""Relays payload chunks within a region, so that each chunk is transferred to each region only once.

A node requests a missing chunk from its region's relay for that payload. The relay is a voter, or another node if the
region has no voters. It fetches the chunk once from the nearest voter that has it, and stores it. Relays never use
other relays, so a disagreement about the relay only costs a second fetch.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from functools import partial
from typing import Final

from node.cluster.payloads import wire
from node.cluster.payloads.service import PayloadRpc, PayloadService
from node.cluster.topology import PayloadRouter
from node.errors import RequestInvalid, ThaiyyalError, Unavailable
from node.features.regions.local_reads.topology import RegionTopology
from node.features.regions.payloads.placement import is_worth_waiting, relays_for
from node.values.references import HASH_BYTES

relayed_max: Final = 64
"""The maximum number of chunks that a relay fetches concurrently. Further requests wait."""
_RELAY_VOTERS_MAX: Final = 32
_RELAYS_TRIED: Final = 2
_PENALTY_S: Final = 10.0
"""How long a relay is skipped after it failed to deliver a chunk."""


class ChunkRelay(PayloadRouter):
    """Fetches chunks through the region's relay, and acts as a relay for other nodes."""

    def __init__(self, topology: RegionTopology, calls: PayloadRpc, payloads: PayloadService) -> None:
        self._topology = topology
        self._calls = calls
        self._payloads = payloads
        self._timeout_s = payloads.settings.call_timeout_s
        self._loop = asyncio.get_running_loop()
        self._slots = asyncio.Semaphore(relayed_max)
        self._fetching: dict[bytes, asyncio.Task[bytes]] = {}
        self._penalized_until: dict[str, float] = {}
        calls.serve(wire.RELAY, self._on_relay)
        topology.payloads = self

    async def close(self) -> None:
        """Cancel the running fetches."""
        if cancelled := [task for task in self._fetching.values() if task.cancel()]:
            await asyncio.wait(cancelled)

    def wants_more_copies(self, holders: set[str], pending: list[str], voters: list[str]) -> bool:
        regions = {voter: self._topology.region_of(voter) or "" for voter in voters}
        return is_worth_waiting(holders, list(filter(self._topology.reaches, pending)), regions)

    def sources(self, voters: list[str]) -> list[str]:
        """Return the reachable voters, nearest first. Witnesses in other regions come last."""
        topology = self._topology
        voters = topology.nearest_first(voters)
        voters.sort(key=lambda id: topology.is_witness(id) and topology.region_of(id) != topology.region)
        return list(filter(topology.reaches, voters)) or ([] if topology.cut_off() else voters)

    async def fetch_chunk(self, name: bytes, digest: bytes, voters: list[str]) -> bytes:
        """Fetch a chunk through the relay, or directly if that fails. Raises `Unavailable`."""
        topology, call = self._topology, wire.RelayCall(name, digest, voters)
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

    async def _on_relay(self, caller: str, payload: bytes) -> bytes:
        call = wire.decoded(wire.decode_relay, payload)
        if len(call.chunk) != HASH_BYTES or len(call.voters) > _RELAY_VOTERS_MAX:
            raise RequestInvalid("the request has an invalid payload chunk or list of voters")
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
        chunk = await self._payloads.object_here(call.chunk)
        if chunk is None:
            async with self._slots:
                chunk = await self._payloads.fetch_object(call.chunk, call.voters)
                with contextlib.suppress(ThaiyyalError, OSError):  # the waiters still get the chunk
                    await self._payloads.store_relayed(call.hash, chunk)
        return chunk

    def _on_loaded(self, digest: bytes, task: asyncio.Task[bytes]) -> None:
        del self._fetching[digest]
        if not task.cancelled():
            task.exception()  # retrieve it, as all waiters may have left
