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
from node.cluster.facts import CallFace
from node.cluster.neighbours import Neighbour
from node.errors import ThaiyyalError
from node.links.status import LinkStatus
from node.sites import site_of
from raft.machine import Status
from workflow.regions import regions_max

log = logging.getLogger(__name__)

METHOD: Final = "node.distances"
FRESH_S: Final = 1.0
"""What was worked out is used for so long: the scheduler asks for each task."""
TELL_S: Final = 2.0
UNMEASURED_S: Final = 0.2
"""What the log takes for the round trip to a voter of another region, until that is measured."""
ASK_S: Final = 1.5
"""For the answer of another region: a new link takes five round trips."""
round_trip_s_max: Final = 60.0
"""More, in another node's words, is no round trip."""

Table = dict[str, dict[str, float]]
"""Seconds, `table[a][b] == table[b][a]`. A pair that nobody has measured is missing, as is a region with itself."""

_Row = Annotated[
    dict[str, Annotated[float, msgspec.Meta(ge=0, le=round_trip_s_max)]],
    msgspec.Meta(max_length=regions_max + 1),
]
_decode_row: Final = msgspec.msgpack.Decoder(_Row).decode


class GossipFace(Protocol):
    """`node.cluster.neighbours.Neighbours`."""

    def add_listener(self, listener: Callable[[Neighbour], None]) -> None: ...

    def get(self, node_id: str) -> Neighbour | None: ...

    def round_trip_s(self, node_id: str) -> float | None: ...


class Distances:
    """Of one node, whatever its role. All times are round trips, in seconds; None: not measured, or not alive."""

    def __init__(
        self,
        *,
        node_id: str,
        region: str,
        gossip: GossipFace,
        links: Callable[[], Sequence[LinkStatus]],
        calls: CallFace,
        clock: Callable[[], float],
    ) -> None:
        self.region = region
        """Of this node; "": it names none."""
        self.is_spread = False
        """Gossip knows a member of another region, alive or dead. Until then nothing is far."""
        self.log_status: Callable[[], Status | None] = lambda: None
        """Set by a node that has a log."""
        self._node_id = node_id
        self._gossip = gossip
        self._links = links
        self._calls = calls
        self._clock = clock
        self._regions: dict[str, str] = {}  # of the other members that have not left
        self._far: set[str] = set()  # those of them in other regions
        self._dead: set[str] = set()
        self._looked_at = self._asked_at = -inf
        self._members: dict[str, float] = {}
        self._row: dict[str, float] = {}
        self._way_s = self._furthest_s = 0.0
        self._news = asyncio.Event()
        self._rows: dict[str, dict[str, float]] = {}  # of other regions, in their words
        self._asking = asyncio.Lock()
        gossip.add_listener(self._changed)
        calls.serve(METHOD, self._tell)

    def region_of(self, node_id: str) -> str | None:
        """As gossip tells it. None: it has not heard of the node, or the node has left."""
        return self.region if node_id == self._node_id else self._regions.get(node_id)

    def others(self) -> list[Neighbour]:
        """The members that gossip remembers, alive or dead."""
        return [found for id in self._regions if (found := self._gossip.get(id)) is not None]

    def is_far(self, node_id: str) -> bool:
        """Is it known to stand in another region?"""
        return node_id in self._far

    def to_member(self, node_id: str) -> float | None:
        """0.0 to this node. One that was not measured itself is as far as its region."""
        self._look()
        return 0.0 if node_id == self._node_id else self._members.get(node_id)

    def to_region(self, region: str) -> float | None:
        """To its nearest living node; 0.0 to that of this node."""
        self._look()
        return 0.0 if region == self.region else self._row.get(region)

    def nearest_first(self, node_ids: Iterable[str]) -> list[str]:
        """This region, then the others by their distance, then the dead. Within a region the order stays."""
        self._look()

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
        self._look()
        return self._way_s

    def commit_s(self) -> float | None:
        """How long a commit takes if this node leads: the way, and a disk's sync. None without a log."""
        status = self.log_status()
        if status is None:
            return None
        way_s = self.way_s()
        return way_s + status.sync_latency_s if way_s else max(status.commit_latency_s, status.sync_latency_s)

    async def keep_telling(self, tell: Callable[[float, float], None]) -> None:
        """Until cancelled: `tell(to the furthest member of the log, way_s())`, on the beat and when members change.
        Without regions it never wakes."""
        while True:
            self._news.clear()
            if self.is_spread:
                self._look()
                tell(self._furthest_s, self._way_s)
                await until_beat(TELL_S, unless=self._news)
            else:
                tell(0.0, 0.0)
                await self._news.wait()

    async def table(self) -> Table:
        """Between all regions with a living node, within ASK_S. Meant for the leader, which has a link to everybody."""
        async with self._asking:
            self._look()
            if self._clock() - self._asked_at >= FRESH_S:
                regions = sorted(self._row, key=self._row.__getitem__)[:regions_max]
                rows = await asyncio.gather(*map(self._ask, regions))
                self._rows, self._asked_at = dict(zip(regions, rows, strict=True)), self._clock()
            return table_of({**self._rows, self.region: self._row})

    async def _ask(self, region: str) -> dict[str, float]:
        """What its nearest node has measured; what was said last, if that does not answer."""
        there = [id for id in self._members if self._regions.get(id) == region]
        try:
            if there:
                nearest = min(there, key=self._members.__getitem__)
                return _decode_row(await self._calls.call(nearest, METHOD, b"", timeout_s=ASK_S))
        except (ThaiyyalError, msgspec.MsgspecError, UnicodeDecodeError) as error:
            log.debug(
                "a region has not told its round trips",
                extra={"event": "cluster.distances_untold", "region": region, "reason": str(error)},
            )
        return self._rows.get(region, {})

    async def _tell(self, sender: str, payload: bytes) -> bytes:
        self._look()
        return msgspec.msgpack.encode(self._row)

    def _changed(self, neighbour: Neighbour) -> None:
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
        self._looked_at = -inf

    def _forget(self, node_id: str) -> None:
        self._regions.pop(node_id, None)
        self._far.discard(node_id)
        self._dead.discard(node_id)

    def _look(self) -> None:
        """The least of all that was measured counts: what is more has waited for a busy process."""
        now = self._clock()
        if now - self._looked_at < FRESH_S:
            return
        self._looked_at = now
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
        ways = [0.0 if region == self.region else row.get(region or "", inf) for region in voters.values()]
        self._way_s = 0.0 if status is None else way_to_majority_s(ways, len(status.voters))
        of_log = () if status is None else (*status.voters, *status.learners)
        elsewhere = {self._regions[id] for id in of_log if id in self._far and id not in self._dead}
        self._furthest_s = max((row.get(region, UNMEASURED_S) for region in elsewhere), default=0.0)


def way_to_majority_s(ways_s: Iterable[float], voters: int) -> float:
    """To the last voter that a majority of `voters` needs; `ways_s` has the leader too. 0.0: too few are known."""
    known = sorted(way_s for way_s in ways_s if way_s < inf)
    return known[voters // 2] if len(known) > voters // 2 else 0.0


def table_of(rows: Mapping[str, Mapping[str, float]]) -> Table:
    """From what each region has measured. Of the two ends of a pair the lesser counts; regions without a row do not."""
    table: Table = {region: {} for region in rows}
    for one, row in rows.items():
        for other, took_s in row.items():
            if other != one and other in table:
                table[one][other] = table[other][one] = min(took_s, table[one].get(other, inf))
    return table
