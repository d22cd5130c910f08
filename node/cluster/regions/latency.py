"""How far the others are: round trips from this node, those between all regions, and what they make of a commit.

Nothing is sent to find that out: the pings of links and the probes of gossip are timed anyway. Only `table` asks, one
node of each other region, and only when somebody wants to see it. So a cluster that rests goes on resting.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from math import inf
from typing import Annotated, Final, Protocol

import msgspec

from node.beat import until_beat
from node.cluster.membership.discovery import DiscoveredPeer
from node.cluster.membership.facts import UnaryRpc
from node.errors import ThaiyyalError
from node.language.policies.regions import regions_max
from node.peers.status import PeerConnectionStatus
from node.sites import site_of
from raft.machine import RaftStatus

log = logging.getLogger(__name__)

METHOD: Final = "node.distances"
FRESH_S: Final = 1.0
"""What was worked out is used for so long: the scheduler asks for each task."""
REPORT_INTERVAL_S: Final = 2.0
UNMEASURED_S: Final = 0.2
"""What the log takes for the round trip to a voter of another region, until that is measured."""
FETCH_TIMEOUT_S: Final = 1.5
"""For the answer of another region: a new link takes five round trips."""
round_trip_s_max: Final = 60.0
"""More, in another node's words, is no round trip."""

LatencyTable = dict[str, dict[str, float]]
"""Seconds, `table[a][b] == table[b][a]`. A pair that nobody has measured is missing, as is a region with itself."""

_Row = Annotated[
    dict[str, Annotated[float, msgspec.Meta(ge=0, le=round_trip_s_max)]],
    msgspec.Meta(max_length=regions_max + 1),
]
_decode_row: Final = msgspec.msgpack.Decoder(_Row).decode


class GossipLatencySource(Protocol):
    """`node.cluster.neighbours.Neighbours`."""

    def add_listener(self, listener: Callable[[DiscoveredPeer], None]) -> None: ...

    def get(self, node_id: str) -> DiscoveredPeer | None: ...

    def round_trip_s(self, node_id: str) -> float | None: ...


class LatencyTracker:
    """Of one node, whatever its role. All times are round trips, in seconds; None: not measured, or not alive."""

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
        """Of this node; "": it names none."""
        self.is_spread = False
        """Gossip knows a member of another region, alive or dead. Until then nothing is far."""
        self.log_status: Callable[[], RaftStatus | None] = lambda: None
        """Set by a node that has a log."""
        self._node_id = node_id
        self._gossip = gossip
        self._links = links
        self._calls = calls
        self._clock = clock
        self._regions: dict[str, str] = {}  # of the other members that have not left
        self._far: set[str] = set()  # those of them in other regions
        self._dead: set[str] = set()
        self._refreshed_at = self._fetched_at = -inf
        self._members: dict[str, float] = {}
        self._row: dict[str, float] = {}
        self._quorum_rtt_s = self._furthest_s = 0.0
        self._news = asyncio.Event()
        self._rows: dict[str, dict[str, float]] = {}  # of other regions, in their words
        self._fetch_lock = asyncio.Lock()
        gossip.add_listener(self._changed)
        calls.serve(METHOD, self._serve_row)

    def region_of(self, node_id: str) -> str | None:
        """As gossip tells it. None: it has not heard of the node, or the node has left."""
        return self.region if node_id == self._node_id else self._regions.get(node_id)

    def others(self) -> list[DiscoveredPeer]:
        """The members that gossip remembers, alive or dead."""
        return [found for id in self._regions if (found := self._gossip.get(id)) is not None]

    def is_far(self, node_id: str) -> bool:
        """Is it known to stand in another region?"""
        return node_id in self._far

    def to_member(self, node_id: str) -> float | None:
        """0.0 to this node. One that was not measured itself is as far as its region."""
        self._refresh()
        return 0.0 if node_id == self._node_id else self._members.get(node_id)

    def to_region(self, region: str) -> float | None:
        """To its nearest living node; 0.0 to that of this node."""
        self._refresh()
        return 0.0 if region == self.region else self._row.get(region)

    def nearest_first(self, node_ids: Iterable[str]) -> list[str]:
        """This region, then the others by their distance, then the dead. Within a region the order stays."""
        self._refresh()

        def distance_s(node_id: str) -> float:
            region = self.region_of(node_id)
            if region is None or node_id in self._dead:
                return inf
            return -1.0 if region == self.region else self._row.get(region, round_trip_s_max)

        return sorted(node_ids, key=distance_s) if self.is_spread else list(node_ids)

    def way_s(self) -> float:
        """What of a commit is the way to another region and back, if this node leads. 0.0: a majority is here."""
        if not self.is_spread:
            return 0.0
        self._refresh()
        return self._quorum_rtt_s

    def commit_s(self) -> float | None:
        """How long a commit takes if this node leads: the way, and a disk's sync. None without a log."""
        status = self.log_status()
        if status is None:
            return None
        way_s = self.way_s()
        return way_s + status.sync_latency_s if way_s else max(status.commit_latency_s, status.sync_latency_s)

    async def report_periodically(self, report: Callable[[float, float], None]) -> None:
        """Until cancelled: `tell(to the furthest member of the log, way_s())`, on the beat and when members change.
        Without regions it never wakes."""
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
        """Between all regions with a living node, within ASK_S. Meant for the leader, which has a link to everybody."""
        async with self._fetch_lock:
            self._refresh()
            if self._clock() - self._fetched_at >= FRESH_S:
                regions = sorted(self._row, key=self._row.__getitem__)[:regions_max]
                rows = await asyncio.gather(*map(self._fetch_row, regions))
                self._rows, self._fetched_at = dict(zip(regions, rows, strict=True)), self._clock()
            return build_latency_table({**self._rows, self.region: self._row})

    async def _fetch_row(self, region: str) -> dict[str, float]:
        """What its nearest node has measured; what was said last, if that does not answer."""
        there = [id for id in self._members if self._regions.get(id) == region]
        try:
            if there:
                nearest = min(there, key=self._members.__getitem__)
                return _decode_row(await self._calls.call(nearest, METHOD, b"", timeout_s=FETCH_TIMEOUT_S))
        except (ThaiyyalError, msgspec.MsgspecError, UnicodeDecodeError) as error:
            log.debug(
                "a region has not told its round trips",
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
                self._forget(gone)  # gossip forgets the dead without a word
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
        """The least of all that was measured counts: what is more has waited for a busy process."""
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
    """To the last voter that a majority of `voters` needs; `ways_s` has the leader too. 0.0: too few are known."""
    known = sorted(way_s for way_s in round_trips_s if way_s < inf)
    return known[voters // 2] if len(known) > voters // 2 else 0.0


def build_latency_table(rows: Mapping[str, Mapping[str, float]]) -> LatencyTable:
    """From what each region has measured. Of the two ends of a pair the lesser counts; regions without a row do not."""
    table: LatencyTable = {region: {} for region in rows}
    for one, row in rows.items():
        for other, took_s in row.items():
            if other != one and other in table:
                table[one][other] = table[other][one] = min(took_s, table[one].get(other, inf))
    return table
