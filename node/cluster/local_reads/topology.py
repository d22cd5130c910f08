"""Who stands where, as this node last knew; whether it is cut off; and where changes are taken then.

A node is **cut off** when no leader has confirmed itself here for `silent_s` and its links reach too few voters to
elect one. An election is not that: during it the links to a majority are up. Where they are and no leader comes all the
same, as when only the way to the leader's region is gone, it is cut off after `leaderless_s`.

All is worked out when somebody asks, from what links and heartbeats show anyway. A timer runs only while a request
waits.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, TypeVar

from node.cluster.leader_watch import LeaderWatch
from node.cluster.local_reads.wire import NodeLocation
from node.errors import OutcomeUnknown, Unavailable
from node.language.policies.regions import checked_region
from node.peers.settings import TrafficClass
from node.sites import site_of

if TYPE_CHECKING:
    from node.cluster.local_reads.router import LocalReadRouter
    from node.cluster.membership.discovery import DiscoveredPeer
    from node.coordinator.state.cluster.members import ClusterMember

T = TypeVar("T")

locations_max: Final = 4096
"""Nodes of which a node remembers where they stand."""
failover_urls_max: Final = 8
"""Of the region that a node names when it is cut off."""

_ADDRESS: Final = re.compile(r"([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\]):[0-9]{1,5}", re.ASCII)


@dataclass(frozen=True, slots=True, kw_only=True)
class CutOffSettings:
    """When a node counts as cut off."""

    silent_s: float = 2.5
    """Time without an acknowledged heartbeat after which a node that reaches too few voters counts as cut off.
    Heartbeats are up to 1 s apart."""
    leaderless_s: float = 7.0
    """Time without a leader before a node that reaches enough voters counts as cut off. Elections after a region
    failure take up to 4 s."""
    look_s: float = 0.05
    """Interval between checks for being cut off, while requests are waiting for a leader or its response."""


class FailoverRegion(NamedTuple):
    """A region that takes changes, as far as is known, and the URLs of its nodes."""

    region: str
    addresses: list[str]


class PeerReachability(Protocol):
    """`node.links.mesh.Mesh`."""

    def is_up(self, peer: str, cls: TrafficClass) -> bool: ...


class MemberLatencySource(Protocol):
    """`node.cluster.distances.Distances`."""

    def nearest_first(self, node_ids: Iterable[str]) -> list[str]: ...

    def to_member(self, node_id: str) -> float | None: ...


class RegionTopology:
    """Of one node. It is `watch.vicinity` while the node knows of another region."""

    reads: LocalReadRouter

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
        self.distances = distances
        self.settings = settings or CutOffSettings()
        self.scheme = "https"
        """Of this node's API, and so presumably of the others'."""
        self.unconfirmed_s: Callable[[], float] = lambda: float("inf")
        """Since a leader has last confirmed itself here."""
        self.voters: Callable[[], frozenset[str]] = frozenset
        """By the log here."""
        self.on_spread: Callable[[], None] = lambda: None
        self._watch = watch
        self._mesh = mesh
        self._loop = asyncio.get_running_loop()
        self._started_at = self._loop.time()
        self._locations: dict[str, NodeLocation] = {}
        self._down_before: set[str] = set()  # dead while a leader was heard: no cut has made them so
        self._last_leader = ""
        self._in_flight: set[asyncio.Timeout] = set()
        self._news: asyncio.Event | None = None
        self._timer: asyncio.TimerHandle | None = None
        watch.add_listener(self._leader_changed)

    # ---- who stands where -------------------------------------------------------------------------------------

    def on_peer_changed(self, neighbour: DiscoveredPeer) -> None:
        """Listener of gossip. A dead voter is remembered: from a region that is cut off all others look dead."""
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
        """As a replica has them: that is all that a node knows which starts while its region is cut off."""
        for member in members:
            known = self._locations.get(member.id)
            if member.role == "voter" and (known is None or not known.api_address):
                site = site_of(member.labels)
                self._put(member.id, NodeLocation(site.region, member.api_address, True, site.is_witness))
        self.forget(removed)

    def add_locations(self, locations: Mapping[str, NodeLocation]) -> None:
        """By a replica of this region."""
        for id, location in locations.items():
            with contextlib.suppress(ValueError):
                if id not in self._locations and (not location.region or checked_region(location.region)):
                    self._put(id, location)
        self._review()

    def forget(self, node_ids: Iterable[str]) -> None:
        """They were removed from the cluster."""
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
        """The other nodes that may, dead ones included."""
        return {id: location for id, location in self._locations.items() if location.may_vote}

    def region_of(self, node_id: str) -> str | None:
        """None: nothing is known of it."""
        if node_id == self.node_id:
            return self.region
        location = self._locations.get(node_id)
        return None if location is None else location.region

    def is_witness(self, node_id: str) -> bool:
        """Of another node."""
        return node_id in self._locations and self._locations[node_id].is_witness

    def local_nodes(self) -> list[str]:
        """The other nodes of this region that are not known to be dead, without witnesses."""
        return [
            id
            for id, location in self._locations.items()
            if location.region == self.region
            and not location.is_witness
            and (self.reaches(id) if location.may_vote else True)
        ]

    def replicas_here(self) -> list[str]:
        """Those of them that may have a replica."""
        return [id for id in self.local_nodes() if self._locations[id].may_vote]

    def reaches(self, node_id: str) -> bool:
        """Is any link to it up? Every node keeps one to each that may vote."""
        return node_id == self.node_id or any(self._mesh.is_up(node_id, cls) for cls in TrafficClass)

    def latency_allowance_s(self, node_id: str) -> float:
        """What a call there may take longer for its distance: a new link and a full window take some round trips."""
        return 8 * (self.distances.to_member(node_id) or 0.0)

    # ---- cut off ----------------------------------------------------------------------------------------------

    def is_in_touch(self) -> bool:
        """Has a leader confirmed itself here of late?"""
        return self.unconfirmed_s() < self.settings.silent_s

    def reaches_leader(self) -> bool:
        """Is one known, and a request to it would leave at once?"""
        leader = self._watch.leader_id
        return leader is not None and (leader == self.node_id or self._mesh.is_up(leader, TrafficClass.API))

    def cut_off(self) -> str:
        """Why nothing can be changed through this node; "": it is not cut off."""
        unconfirmed_s = self.unconfirmed_s()
        if unconfirmed_s < self.settings.silent_s:
            return ""
        running_s = self._loop.time() - self._started_at
        if running_s < self.settings.leaderless_s:  # its links are still being made
            return ""
        who = f"region {self.region}" if self.region else "this node"
        since = f"it has heard no leader for {min(unconfirmed_s, running_s):.0f} s"
        voters = self.voters()
        if self.node_id in voters:
            if (reached := sum(map(self.reaches, voters))) <= len(voters) // 2:
                return f"{who} is cut off: {since}, and reaches {reached} of {len(voters)} voters"
        else:
            outside = [
                id for id, location in self.eligible_voters().items() if location.region != self.region
            ]
            if outside and not any(map(self.reaches, outside)):
                return f"{who} is cut off: {since}, and reaches no voter of another region"
        if unconfirmed_s >= self.settings.leaderless_s and not self.reaches_leader():
            return f"{who} is cut off: {since}"
        return ""

    def failover_region(self) -> FailoverRegion | None:
        """That of the last leader, else the other one with most voters; one that was down before the cut comes last."""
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

    async def wait_leader(self, timeout_s: float) -> None:
        """Until a request would leave for the leader at once: so nothing that was never sent is in doubt. Raises
        Unavailable when this node is cut off, or the time is over."""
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
            reason = "no leader is reached from this node; nothing was accepted"
        raise Unavailable(reason)

    async def unless_cut_off(self, work: Awaitable[T]) -> T:
        """What is under way to the leader. Raises OutcomeUnknown when this node is cut off meanwhile."""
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
            raise OutcomeUnknown(self.cut_off() or "the leader was out of reach") from None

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
