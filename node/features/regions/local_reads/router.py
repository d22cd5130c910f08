"""Routes reads to a replica in this region, and falls back to the leader.

Reads through one node are monotonic. Every response carries the responder's applied index. The highest so far is the
**floor**, and a replica responds only once it has applied that index. Acknowledged writes reach the replicas at about
the same time as this node, so the wait takes milliseconds.

A replica's negative response is checked with the leader if there is one, because the missing resource may have just
been created elsewhere.

In a region that is cut off, the last entries before the partition may never arrive, which makes the floor unreachable.
The most current replica then serves all reads, except for resources that those entries changed through this node.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Awaitable, Callable
from math import inf
from typing import Final

from cachetools import FIFOCache

from node.cluster.leader_watch import LeaderWatch
from node.cluster.read_context import current_regional_request, unconfirmed_not_found
from node.cluster.rpc import wire as engine_wire
from node.cluster.topology import ReadRouter
from node.coordinator.engine import ExecutionEvent, ReplicaFreshness
from node.errors import Forbidden, NotFound, RequestInvalid, ThaiyyalError, Unavailable
from node.features.regions.local_reads import wire
from node.features.regions.local_reads.topology import RegionTopology

changes_tracked_max: Final = 10_000
"""The maximum number of resources for which a node remembers the log index of its last change."""
_READ_TIMEOUT_S: Final = 5.0
"""The timeout for a replica's response, in addition to the reader's own wait."""
_STATUS_TIMEOUT_S: Final = 1.0
_RANKED_S: Final = 2.0
"""How long the ranking of replicas is cached in a region that is cut off."""
_PENALTY_S: Final = 2.0
"""How long a replica that did not respond is tried last."""


class LocalReadRouter(ReadRouter):
    """Chooses where the reads of one node are served. Nodes of every role have one."""

    def __init__(
        self,
        *,
        topology: RegionTopology,
        calls: engine_wire.EngineRpc,
        watch: LeaderWatch,
        applied_here: Callable[[], int] | None,
    ) -> None:
        """Create the router. `applied_here` is None on a node without a replica."""
        self._topology = topology
        self._calls = calls
        self._watch = watch
        self._applied_here = applied_here
        self._loop = asyncio.get_running_loop()
        self._floor = 0
        self._invalidations = self._settled = 0  # the floor is known when these are equal
        self._changed: FIFOCache[str, int] = FIFOCache(changes_tracked_max)
        self._penalized_until: dict[str, float] = {}
        self._ranked: tuple[float, list[str]] = (-inf, [])
        self._outdated: set[str] = set()  # replicas of the last ranking whose access data is too old
        self._ranking = asyncio.Lock()
        topology.reads = self

    # ---- tracking the floor --------------------------------------------------------------------------------

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
        """Call the leader's engine like `EngineRpc.call`, and raise the floor to the index of its response."""
        invalidations, request = (
            self._invalidations,
            engine_wire.encode(engine_wire.IndexedCall(method, payload)),
        )
        encoded = await self._calls.call(peer, engine_wire.INDEXED, request, timeout_s=timeout_s)
        response = engine_wire.decoded(encoded, engine_wire.IndexedResponse)
        self._floor = max(self._floor, response.applied_index)
        self._settled = max(self._settled, invalidations)
        if response.error is not None:
            raise engine_wire.from_wire(response.error)
        return response.answer

    def invalidate_floor(self) -> None:
        """Send the next read to the leader, after a response from it that carried no applied index."""
        self._invalidations += 1

    def changed(self, resource_id: str) -> None:
        if resource_id:
            self._changed[resource_id] = self._floor

    # ---- reading ----------------------------------------------------------------------------------------------

    async def read(
        self,
        method: str,
        payload: Callable[[], bytes],
        from_leader: Callable[[], Awaitable[bytes]],
        *,
        thing: str = "",
        wait_s: float = 0.0,
    ) -> bytes:
        while True:
            is_cut_off = bool(self._topology.cut_off())
            refused: ThaiyyalError | None = None
            try:
                response = await self.read_replica(method, payload, thing=thing, wait_s=wait_s)
                if response is not None:
                    return response
            except ThaiyyalError as error:
                refused = error
            try:
                return await from_leader()
            except Unavailable as error:
                if not is_cut_off and self._topology.cut_off():
                    continue
                if isinstance(refused, Forbidden | RequestInvalid):
                    raise refused from None
                if isinstance(refused, NotFound):
                    raise unconfirmed_not_found(refused, error) from None
                raise

    async def read_replica(
        self, method: str, payload: Callable[[], bytes], *, thing: str = "", wait_s: float = 0.0
    ) -> bytes | None:
        is_cut_off = bool(self._topology.cut_off())
        for replica in await self._replicas(is_cut_off):
            call = wire.LocalReadRequest(method, payload(), self._floor_for(thing, is_cut_off), is_cut_off)
            try:
                encoded = await self._calls.call(
                    replica, wire.READ, engine_wire.encode(call), timeout_s=wait_s + _READ_TIMEOUT_S
                )
                found = engine_wire.decoded(encoded, wire.LocalReadResponse)
            except ThaiyyalError:
                found = wire.LocalReadResponse()
            if found.error is not None:
                raise engine_wire.from_wire(found.error)
            if found.answer is not None:
                self._floor = max(self._floor, found.applied_index)
                if (visit := current_regional_request.get()) is not None:
                    visit.record_read(ReplicaFreshness(applied_index=found.applied_index, age_s=found.age_s))
                return found.answer
            self._penalize(replica)
        return None

    async def events(self, execution_id: str, after: int) -> AsyncGenerator[ExecutionEvent | None]:
        is_cut_off = bool(self._topology.cut_off())
        for replica in await self._replicas(is_cut_off):
            request = engine_wire.encode(engine_wire.EventsCall(execution_id, after))
            floor = self._floor_for(execution_id, is_cut_off)
            call = engine_wire.encode(wire.LocalReadRequest(engine_wire.EVENTS, request, floor, is_cut_off))
            chunks = self._calls.stream(replica, wire.EVENTS, call)
            with contextlib.suppress(ThaiyyalError):
                async with contextlib.aclosing(chunks):  # type: ignore[type-var]
                    async for chunk in chunks:
                        page = engine_wire.decoded(chunk, wire.LocalEventsPage)
                        self._floor = max(self._floor, page.applied_index)
                        if not page.events:
                            yield None
                            return
                        for event in page.events:
                            after = event.seq
                            yield event
            if not is_cut_off and self._topology.cut_off():
                return

    async def can_answer(self) -> bool:
        """Return whether any replica can serve reads while this region is cut off."""
        return not self._outdated.issuperset(await self._most_current())

    async def discover_regions(self) -> None:
        """Poll the local replicas until a leader or another region is known.

        A worker that starts in a region that is cut off has no other way to learn about the other regions.
        """
        while self._watch.leader_id is None and self._watch.vicinity is None:
            await asyncio.sleep(self._topology.settings.silent_s)
            if self._watch.leader_id is None:
                await self._most_current()

    def _floor_for(self, resource_id: str, is_cut_off: bool) -> int:
        if is_cut_off:
            return self._changed.get(resource_id, 0)
        return self._floor if self._applied_here is None else max(self._floor, self._applied_here())

    async def _replicas(self, is_cut_off: bool) -> list[str]:
        """Return the replicas to try, in order."""
        if is_cut_off:
            return await self._most_current()
        now, leader = self._loop.time(), self._watch.leader_id
        if self._invalidations != self._settled and leader != self._topology.node_id:
            return []
        return sorted(
            self._candidates(),
            key=lambda id: (
                self._penalized_until.get(id, 0.0) > now,
                id != self._topology.node_id,
                id != leader,
            ),
        )

    def _candidates(self) -> list[str]:
        """Return the region's replicas in an order that differs per node, to spread the load."""
        me = self._topology.node_id
        others = sorted(self._topology.replicas_here(), key=lambda id: hash((me, id)))
        return others if self._applied_here is None else [me, *others]

    def _penalize(self, replica: str) -> None:
        now = self._loop.time()
        self._penalized_until = {id: until for id, until in self._penalized_until.items() if until > now}
        self._penalized_until[replica] = now + _PENALTY_S

    async def _most_current(self) -> list[str]:
        async with self._ranking:
            if self._loop.time() - self._ranked[0] > _RANKED_S:
                ids = self._candidates()
                self._outdated.clear()
                found = zip(ids, await asyncio.gather(*map(self._applied_at, ids)), strict=True)
                applied = {id: index for id, index in found if index is not None}
                self._ranked = self._loop.time(), sorted(applied, key=lambda id: -applied[id])
            return self._ranked[1]

    async def _applied_at(self, replica: str) -> int | None:
        try:
            encoded = await self._calls.call(replica, wire.STATUS, b"", timeout_s=_STATUS_TIMEOUT_S)
            status = engine_wire.decoded(encoded, wire.LocalReplicaStatus)
        except ThaiyyalError:
            return None
        if self._watch.vicinity is None:
            self._topology.add_locations(status.places)
        if not status.has_current_access_data:
            self._outdated.add(replica)
        return status.applied_index
