"""Tracks round-trip times to other nodes and between regions, and estimates commit latency from them.

The times come from connection pings and gossip probes, so an idle cluster gets no extra traffic. Only `table` sends
requests, on demand, to one node in each other region.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from math import inf
from typing import Annotated, Final, Protocol

import msgspec

from node.cluster.membership.discovery import DiscoveredPeer
from node.cluster.membership.facts import UnaryRpc
from node.errors import ThaiyyalError
from node.identity.sites import site_of
from node.language.policies.regions import regions_max
from node.peers.status import PeerConnectionStatus
from node.system.beat import until_beat
from raft.machine import RaftStatus

log = logging.getLogger(__name__)

METHOD: Final = "node.distances"
FRESH_S: Final = 1.0
"""How long computed latencies are cached. The scheduler reads them for every task."""
REPORT_INTERVAL_S: Final = 2.0
UNMEASURED_S: Final = 0.2
"""The round-trip time that Raft assumes for a voter in another region until it has been measured."""
FETCH_TIMEOUT_S: Final = 1.5
"""The timeout for another region's response. It allows for a new connection, which takes five round trips."""
round_trip_s_max: Final = 60.0
"""The largest round-trip time that is accepted from another node."""

LatencyTable = dict[str, dict[str, float]]
"""A symmetric matrix of round-trip seconds between regions. Unmeasured pairs and the diagonal are omitted."""

_Row = Annotated[
    dict[str, Annotated[float, msgspec.Meta(ge=0, le=round_trip_s_max)]],
    msgspec.Meta(max_length=regions_max + 1),
]
_decode_row: Final = msgspec.msgpack.Decoder(_Row).decode


class GossipLatencySource(Protocol):
    """The methods of `node.cluster.membership.discovery.PeerDiscovery` that provide members and round-trip times."""

    def add_listener(self, listener: Callable[[DiscoveredPeer], None]) -> None: ...

    def get(self, node_id: str) -> DiscoveredPeer | None: ...

    def round_trip_s(self, node_id: str) -> float | None: ...


class LatencyTracker:
    """Tracks round-trip times, in seconds, on a node of any role. None means unmeasured or not alive."""

    def __init__(
        self,
        *,
        node_id: str,
        region: str,
        gossip: GossipLatencySource,
        links: Callable[[], Sequence[PeerConnectionStatus]],
        calls: UnaryRpc,
        clock: Callable[[], float],
    ) -> None:
        self.region = region
        """This node's region, or "" if it has none."""
        self.is_spread = False
        """Whether gossip knows of a member in another region, alive or dead."""
        self.log_status: Callable[[], RaftStatus | None] = lambda: None
        """Set by a node that has a log."""
        self._node_id = node_id
        self._gossip = gossip
        self._links = links
        self._calls = calls
        self._clock = clock
        self._regions: dict[str, str] = {}  # the region of each other member that has not left
        self._far: set[str] = set()  # members in other regions
        self._dead: set[str] = set()
        self._refreshed_at = self._fetched_at = -inf
        self._members: dict[str, float] = {}
        self._row: dict[str, float] = {}
        self._quorum_rtt_s = self._furthest_s = 0.0
        self._news = asyncio.Event()
        self._rows: dict[str, dict[str, float]] = {}  # as reported by the other regions
        self._fetch_lock = asyncio.Lock()
        gossip.add_listener(self._changed)
        calls.serve(METHOD, self._serve_row)

    def region_of(self, node_id: str) -> str | None:
        """Return the node's region according to gossip, or None if the node is unknown or has left."""
        return self.region if node_id == self._node_id else self._regions.get(node_id)

    def others(self) -> list[DiscoveredPeer]:
        """The members that gossip remembers, alive or dead."""
        return [found for id in self._regions if (found := self._gossip.get(id)) is not None]

    def is_far(self, node_id: str) -> bool:
        """Return whether the node is known to be in another region."""
        return node_id in self._far

    def to_member(self, node_id: str) -> float | None:
        """Return the round-trip time to a node, or to its region if the node is unmeasured. It is 0.0 for
        this node.
        """
        self._refresh()
        return 0.0 if node_id == self._node_id else self._members.get(node_id)

    def to_region(self, region: str) -> float | None:
        """Return the round-trip time to the region's nearest live node. It is 0.0 for this node's region."""
        self._refresh()
        return 0.0 if region == self.region else self._row.get(region)

    def nearest_first(self, node_ids: Iterable[str]) -> list[str]:
        """Sort nodes by the latency of their region, with local nodes first and dead ones last. The sort is stable."""
        self._refresh()

        def distance_s(node_id: str) -> float:
            region = self.region_of(node_id)
            if region is None or node_id in self._dead:
                return inf
            return -1.0 if region == self.region else self._row.get(region, round_trip_s_max)

        return sorted(node_ids, key=distance_s) if self.is_spread else list(node_ids)

    def way_s(self) -> float:
        """Return the cross-region round trip that a commit needs if this node leads, or 0.0 if the majority
        is local.
        """
        if not self.is_spread:
            return 0.0
        self._refresh()
        return self._quorum_rtt_s

    def commit_s(self) -> float | None:
        """Estimate the commit latency if this node leads: the round trip plus a disk sync. Returns None
        without a log.
        """
        status = self.log_status()
        if status is None:
            return None
        way_s = self.way_s()
        return way_s + status.sync_latency_s if way_s else max(status.commit_latency_s, status.sync_latency_s)

    async def report_periodically(self, report: Callable[[float, float], None]) -> None:
        """Call `report` periodically and on membership changes, until cancelled.

        Its arguments are the round-trip time to the furthest Raft member, and `way_s()`. In a single-region cluster, it
        is called only once.
        """
        while True:
            self._news.clear()
            if self.is_spread:
                self._refresh()
                report(self._furthest_s, self._quorum_rtt_s)
                await until_beat(REPORT_INTERVAL_S, unless=self._news)
            else:
                report(0.0, 0.0)
                await self._news.wait()

    async def table(self) -> LatencyTable:
        """Return the round-trip times between all regions with a live node, within `FETCH_TIMEOUT_S`.

        This is meant for the leader, which is connected to every node.
        """
        async with self._fetch_lock:
            self._refresh()
            if self._clock() - self._fetched_at >= FRESH_S:
                regions = sorted(self._row, key=self._row.__getitem__)[:regions_max]
                rows = await asyncio.gather(*map(self._fetch_row, regions))
                self._rows, self._fetched_at = dict(zip(regions, rows, strict=True)), self._clock()
            return build_latency_table({**self._rows, self.region: self._row})

    async def _fetch_row(self, region: str) -> dict[str, float]:
        """Fetch the measurements of a region's nearest node, or return its previous ones if that fails."""
        there = [id for id in self._members if self._regions.get(id) == region]
        try:
            if there:
                nearest = min(there, key=self._members.__getitem__)
                return _decode_row(await self._calls.call(nearest, METHOD, b"", timeout_s=FETCH_TIMEOUT_S))
        except (ThaiyyalError, msgspec.MsgspecError, UnicodeDecodeError) as error:
            log.debug(
                "a region has not reported its round-trip times",
                extra={"event": "cluster.distances_untold", "region": region, "reason": str(error)},
            )
        return self._rows.get(region, {})

    async def _serve_row(self, sender: str, payload: bytes) -> bytes:
        self._refresh()
        return msgspec.msgpack.encode(self._row)

    def _changed(self, neighbour: DiscoveredPeer) -> None:
        self._forget(neighbour.id)
        if neighbour.state == "dead":
            for gone in [id for id in self._dead if self._gossip.get(id) is None]:
                self._forget(gone)  # gossip drops dead nodes without notification
            self._dead.add(neighbour.id)
        if neighbour.state != "left":
            region = self._regions[neighbour.id] = site_of(neighbour.meta.labels).region
            if region != self.region:
                self._far.add(neighbour.id)
        if self.is_spread or self._far:
            self._news.set()
        self.is_spread = bool(self._far)
        self._refreshed_at = -inf

    def _forget(self, node_id: str) -> None:
        self._regions.pop(node_id, None)
        self._far.discard(node_id)
        self._dead.discard(node_id)

    def _refresh(self) -> None:
        """Recompute stale latencies. The minimum sample is used, because larger ones include waits for a
        busy process.
        """
        now = self._clock()
        if now - self._refreshed_at < FRESH_S:
            return
        self._refreshed_at = now
        living = {id: region for id, region in self._regions.items() if id not in self._dead}
        measured = [(link.peer, link.rtt_s) for link in self._links()]
        measured += [(id, self._gossip.round_trip_s(id)) for id in living]
        members: dict[str, float] = {}
        row: dict[str, float] = {}
        for id, took_s in measured:
            if took_s is not None and id in living:
                members[id] = min(took_s, members.get(id, inf))
                row[living[id]] = min(took_s, row.get(living[id], inf))
        self._members = {id: members.get(id, row[region]) for id, region in living.items() if region in row}
        row.pop(self.region, None)
        self._row = row
        status = self.log_status()
        voters = (
            {} if status is None else {id: self.region_of(id) for id in status.voters if id not in self._dead}
        )
        round_trips = [
            0.0 if region == self.region else row.get(region or "", inf) for region in voters.values()
        ]
        self._quorum_rtt_s = 0.0 if status is None else majority_round_trip_s(round_trips, len(status.voters))
        of_log = () if status is None else (*status.voters, *status.learners)
        elsewhere = {self._regions[id] for id in of_log if id in self._far and id not in self._dead}
        self._furthest_s = max((row.get(region, UNMEASURED_S) for region in elsewhere), default=0.0)


def majority_round_trip_s(round_trips_s: Iterable[float], voters: int) -> float:
    """Return the round-trip time to the voter that completes a majority, or 0.0 if too few are known.

    `round_trips_s` includes the leader itself.
    """
    known = sorted(way_s for way_s in round_trips_s if way_s < inf)
    return known[voters // 2] if len(known) > voters // 2 else 0.0


def build_latency_table(rows: Mapping[str, Mapping[str, float]]) -> LatencyTable:
    """Merge the regions' measurements, using the lower value for each pair. Regions without a row are omitted."""
    table: LatencyTable = {region: {} for region in rows}
    for one, row in rows.items():
        for other, took_s in row.items():
            if other != one and other in table:
                table[one][other] = table[other][one] = min(took_s, table[one].get(other, inf))
    return table
