"""Tracks the region of each node, whether this node is cut off, and which region accepts writes if it is.

A node is **cut off** if no leader has acknowledged it for `silent_s`, and it is connected to too few voters to elect
one. An election does not count, because a majority stays connected during it. If a majority is connected but no leader
appears, for example when only the leader's region is unreachable, the node is cut off after `leaderless_s`.

The state is computed on demand from existing connections and heartbeats. A timer runs only while a request is waiting.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from node.authorization.caller import current_caller
from node.cluster.leader_watch import LeaderWatch
from node.cluster.topology import Topology
from node.errors import NotLeader, OutcomeUnknown, ThaiyyalError, Unavailable
from node.features.regions.local_reads.wire import NodeLocation
from node.identity.sites import site_of
from node.language.policies.regions import checked_region
from node.peers.settings import TrafficClass

if TYPE_CHECKING:
    from node.cluster.membership.discovery import DiscoveredPeer
    from node.coordinator.state.cluster.members import ClusterMember


locations_max: Final = 4096
"""The maximum number of nodes whose location is remembered."""
failover_urls_max: Final = 8
"""The maximum number of URLs in another region that a cut-off node suggests."""

_LEADER_UNREACHABLE_CODES: Final = (Unavailable.code, NotLeader.code, OutcomeUnknown.code)
_ADDRESS: Final = re.compile(r"([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\]):[0-9]{1,5}", re.ASCII)


@dataclass(frozen=True, slots=True, kw_only=True)
class CutOffSettings:
    """Settings that determine when a node counts as cut off."""

    silent_s: float = 2.5
    """Time without an acknowledged heartbeat after which a node that reaches too few voters counts as cut off.
    Heartbeats are up to 1 s apart."""
    leaderless_s: float = 7.0
    """Time without a leader before a node that reaches enough voters counts as cut off. Elections after a region
    failure take up to 4 s."""
    look_s: float = 0.05
    """Interval between checks for being cut off, while requests are waiting for a leader or its response."""


class FailoverRegion(NamedTuple):
    """A region that is believed to accept writes, and the URLs of its nodes."""

    region: str
    addresses: list[str]


class PeerReachability(Protocol):
    """The required subset of `node.peers.mesh.Mesh`."""

    def is_up(self, peer: str, cls: TrafficClass) -> bool: ...


class MemberLatencySource(Protocol):
    """The required subset of `node.features.regions.latency.LatencyTracker`."""

    def nearest_first(self, node_ids: Iterable[str]) -> list[str]: ...

    def to_member(self, node_id: str) -> float | None: ...


class RegionTopology(Topology):
    """One node's view of the regions. It is set as `watch.vicinity` while the node knows of another region."""

    def __init__(
        self,
        *,
        node_id: str,
        region: str,
        watch: LeaderWatch,
        mesh: PeerReachability,
        distances: MemberLatencySource,
        settings: CutOffSettings | None = None,
    ) -> None:
        self.node_id = node_id
        self.region = region
        self.response_header = b"X-Thaiyyal-Region: %b\r\n" % region.encode()
        self.distances = distances
        self.settings = settings or CutOffSettings()
        self.scheme = "https"
        """The URL scheme of this node's API, which is assumed for the other nodes too."""
        self.unconfirmed_s: Callable[[], float] = lambda: float("inf")
        """The seconds since a leader last acknowledged this node."""
        self.voters: Callable[[], frozenset[str]] = frozenset
        """The voters according to the local log."""
        self.on_spread: Callable[[], None] = lambda: None
        self._watch = watch
        self._mesh = mesh
        self._loop = asyncio.get_running_loop()
        self._started_at = self._loop.time()
        self._locations: dict[str, NodeLocation] = {}
        self._down_before: set[str] = set()  # died while a leader was reachable, so not by a partition
        self._last_leader = ""
        self._in_flight: set[asyncio.Timeout] = set()
        self._news: asyncio.Event | None = None
        self._timer: asyncio.TimerHandle | None = None
        watch.add_listener(self._leader_changed)

    # ---- node locations ------------------------------------------------------------------------------------

    def on_peer_changed(self, neighbour: DiscoveredPeer) -> None:
        """Handle a gossip update. Dead voters are retained, because all other regions look dead during a partition."""
        site, may_vote = site_of(neighbour.meta.labels), "voter" in neighbour.meta.roles
        is_dead = neighbour.state == "dead"
        self._down_before.discard(neighbour.id)
        if neighbour.state == "left" or (is_dead and not may_vote):
            self._locations.pop(neighbour.id, None)
        elif neighbour.meta.roles:
            known = self._locations.get(neighbour.id)
            address = neighbour.meta.api_address or (known.api_address if known is not None else "")
            self._put(neighbour.id, NodeLocation(site.region, address, may_vote, site.is_witness))
            if is_dead and self.is_in_touch():
                self._down_before.add(neighbour.id)
        self._review()

    def members_changed(self, members: Iterable[ClusterMember], removed: Iterable[str]) -> None:
        """Add the voters from the replica, which is the only source for a node that starts while cut off."""
        for member in members:
            known = self._locations.get(member.id)
            if member.role == "voter" and (known is None or not known.api_address):
                site = site_of(member.labels)
                self._put(member.id, NodeLocation(site.region, member.api_address, True, site.is_witness))
        self.forget(removed)

    def add_locations(self, locations: Mapping[str, NodeLocation]) -> None:
        """Add the locations that a replica in this region reported."""
        for id, location in locations.items():
            with contextlib.suppress(ValueError):
                if id not in self._locations and (not location.region or checked_region(location.region)):
                    self._put(id, location)
        self._review()

    def forget(self, node_ids: Iterable[str]) -> None:
        """Drop nodes that were removed from the cluster."""
        for id in node_ids:
            self._locations.pop(id, None)
            self._down_before.discard(id)
        self._review()

    def _put(self, node_id: str, location: NodeLocation) -> None:
        if node_id != self.node_id and (node_id in self._locations or len(self._locations) < locations_max):
            self._locations[node_id] = location

    def _review(self) -> None:
        was_spread = self._watch.vicinity is not None
        is_spread = any(location.region != self.region for location in self._locations.values())
        self._watch.vicinity = self if is_spread else None
        if is_spread and not was_spread:
            self.on_spread()

    def eligible_voters(self) -> dict[str, NodeLocation]:
        """Return the other nodes that are eligible to vote, including dead ones."""
        return {id: location for id, location in self._locations.items() if location.may_vote}

    def region_of(self, node_id: str) -> str | None:
        """Return a node's region, or None if the node is unknown."""
        if node_id == self.node_id:
            return self.region
        location = self._locations.get(node_id)
        return None if location is None else location.region

    def is_witness(self, node_id: str) -> bool:
        """Return whether another node is a witness."""
        return node_id in self._locations and self._locations[node_id].is_witness

    def local_nodes(self) -> list[str]:
        """Return the other nodes in this region, except witnesses and nodes that are known to be dead."""
        return [
            id
            for id, location in self._locations.items()
            if location.region == self.region
            and not location.is_witness
            and (self.reaches(id) if location.may_vote else True)
        ]

    def nearest_first(self, node_ids: list[str]) -> list[str]:
        return self.distances.nearest_first(node_ids)

    def replicas_here(self) -> list[str]:
        return [id for id in self.local_nodes() if self._locations[id].may_vote]

    def reaches(self, node_id: str) -> bool:
        """Return whether any connection to the node is up. Every node stays connected to every eligible voter."""
        return node_id == self.node_id or any(self._mesh.is_up(node_id, cls) for cls in TrafficClass)

    def latency_allowance_s(self, node_id: str) -> float:
        """Return the extra timeout for a call to a distant node. Connecting and a full window take several
        round trips.
        """
        return 8 * (self.distances.to_member(node_id) or 0.0)

    # ---- partition detection -------------------------------------------------------------------------------

    def is_in_touch(self) -> bool:
        """Return whether a leader has recently acknowledged this node."""
        return self.unconfirmed_s() < self.settings.silent_s

    def reaches_leader(self) -> bool:
        """Return whether a leader is known and a request to it could be sent immediately."""
        leader = self._watch.leader_id
        return leader is not None and (leader == self.node_id or self._mesh.is_up(leader, TrafficClass.API))

    def cut_off(self) -> str:
        unconfirmed_s = self.unconfirmed_s()
        if unconfirmed_s < self.settings.silent_s:
            return ""
        running_s = self._loop.time() - self._started_at
        if running_s < self.settings.leaderless_s:  # still connecting after startup
            return ""
        who = f"region {self.region}" if self.region else "this node"
        since = f"it has had no contact with a leader for {min(unconfirmed_s, running_s):.0f} s"
        voters = self.voters()
        if self.node_id in voters:
            if (reached := sum(map(self.reaches, voters))) <= len(voters) // 2:
                return f"{who} is cut off: {since}, and can reach {reached} of {len(voters)} voters"
        else:
            outside = [
                id for id, location in self.eligible_voters().items() if location.region != self.region
            ]
            if outside and not any(map(self.reaches, outside)):
                return f"{who} is cut off: {since}, and cannot reach a voter in another region"
        if unconfirmed_s >= self.settings.leaderless_s and not self.reaches_leader():
            return f"{who} is cut off: {since}"
        return ""

    def failover_region(self) -> FailoverRegion | None:
        """Return the region to suggest to clients: the last leader's, or else the other one with the most voters.

        A region that was down before the partition is the last resort.
        """
        nodes = {
            id: location
            for id, location in sorted(self._locations.items())
            if location.region != self.region
            and not location.is_witness
            and _ADDRESS.fullmatch(location.api_address)
        }
        living = {id: location for id, location in nodes.items() if id not in self._down_before} or nodes
        voters = Counter(location.region for location in living.values() if location.may_vote)
        led = living[self._last_leader].region if self._last_leader in living else None
        regions = sorted({location.region for location in living.values()})
        if not regions:
            return None
        region = max(regions, key=lambda name: (name == led, voters[name]))
        there = [location for location in living.values() if location.region == region]
        there.sort(key=lambda place: not place.may_vote)
        return FailoverRegion(region, [f"{self.scheme}://{p.api_address}" for p in there[:failover_urls_max]])

    def with_failover_hint(self, error: ThaiyyalError) -> ThaiyyalError:
        """Add the reason to an error if this node is cut off. Authenticated callers also get failover addresses."""
        if error.code not in _LEADER_UNREACHABLE_CODES or not (reason := self.cut_off()):
            return error
        text = error.message if " is cut off: " in error.message else f"{reason} ({error.message})"
        result = Unavailable(text) if error.definite else OutcomeUnknown(text)
        caller, elsewhere = current_caller(), self.failover_region()
        if elsewhere is not None:
            key_advice = "" if error.definite else ", with the same idempotency key"
            advice = (
                f"Send it to region {elsewhere.region}" if elsewhere.region else "Send it to another node"
            )
            if caller is not None and caller.subject != "anonymous":
                advice += f" ({', '.join(elsewhere.addresses[:2])})"
                vars(result)["elsewhere"] = elsewhere._asdict()
            vars(result)["what_to_do"] = f"{advice}{key_advice}, or retry here when the region is back."
        return result

    async def wait_leader(self, timeout_s: float) -> None:
        """Wait until the leader is reachable, so that a request that was never sent is not left in doubt.

        Raises `Unavailable` on timeout, or if this node is cut off.
        """
        try:
            async with asyncio.timeout(timeout_s):
                while not (reason := self.cut_off()):
                    if self.reaches_leader():
                        return
                    if self._news is None:
                        self._news = asyncio.Event()
                    self._schedule_check()
                    await self._news.wait()
        except TimeoutError:
            reason = "this node cannot reach a leader; the request was not accepted"
        raise Unavailable(reason)

    async def unless_cut_off[T](self, work: Awaitable[T]) -> T:
        broken = asyncio.timeout(None)
        try:
            async with broken:
                self._in_flight.add(broken)
                self._schedule_check()
                try:
                    return await work
                finally:
                    self._in_flight.discard(broken)
        except TimeoutError:
            if not broken.expired():
                raise
            raise OutcomeUnknown(self.cut_off() or "the leader was unreachable") from None

    def _schedule_check(self) -> None:
        if self._timer is None:
            self._timer = self._loop.call_later(self.settings.look_s, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._check()
        if self._in_flight or self._news is not None:
            self._schedule_check()

    def _check(self) -> None:
        is_cut_off = bool(self.cut_off())
        if self._news is not None and (is_cut_off or self.reaches_leader()):
            self._news.set()
            self._news = None
        while is_cut_off and self._in_flight:
            self._in_flight.pop().reschedule(self._loop.time())

    def _leader_changed(self, leader_id: str | None, term: int) -> None:
        self._last_leader = leader_id or self._last_leader
        if self._news is not None:
            self._check()
