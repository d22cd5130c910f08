"""How far members are, and how long a probe of one has to wait. Nothing here reads a clock.

The owner says which members stand in the same place. Those of our own are near whatever is measured: a neighbour that
answers slowly is ill, not distant. For the others the round trips of answered probes count, as TCP has it (RFC 6298).
A member that was never measured is as far as its place, and a place that was never measured is taken to be very far.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossip.messages import Member, NodeId
from gossip.settings import GossipSettings

RegionOf = Callable[[bytes], str]
"""Where a member stands, by its metadata."""
regions_max: Final = 64
"""Places whose distance is remembered; the members of further ones are measured all the same."""


class _RoundTrip:
    """Smoothed, with its mean deviation."""

    __slots__ = ("deviation_s", "least_s", "smooth_s")

    def __init__(self, took_s: float) -> None:
        self.smooth_s = self.least_s = took_s
        self.deviation_s = took_s / 8

    def add(self, took_s: float) -> None:
        self.deviation_s += (abs(took_s - self.smooth_s) - self.deviation_s) / 4
        self.smooth_s += (took_s - self.smooth_s) / 4
        self.least_s = min(took_s, self.least_s + (took_s - self.least_s) / 4)


class DistanceTracker:
    """What one member has learned of the ways to the others."""

    __slots__ = ("_by_member", "_by_region", "_local_region", "_place_of", "_remote_regions", "_settings")

    def __init__(self, settings: GossipSettings, place_of: RegionOf | None, meta: bytes) -> None:
        """`meta`: our own; the place that it names stays. Without `place_of` everybody is near."""
        self._settings = settings
        self._place_of = place_of
        self._local_region = "" if place_of is None else place_of(meta)
        self._remote_regions: dict[NodeId, str] = {}
        self._by_member: dict[NodeId, _RoundTrip] = {}
        self._by_region: dict[str, _RoundTrip] = {}

    @property
    def is_multi_region(self) -> bool:
        """Is any member far?"""
        return bool(self._remote_regions)

    def remote_region(self, node_id: NodeId) -> str | None:
        """Where a far member stands; None for a near one."""
        return self._remote_regions.get(node_id)

    def update_member(self, row: Member) -> None:
        """A member has become known, or says something else of itself."""
        if self._place_of is None or not row.address.host:  # a bare tombstone says nothing
            return
        region = self._place_of(row.meta)
        if region != self._remote_regions.get(row.node_id):
            self.forget(row.node_id)
        if region != self._local_region:
            self._remote_regions[row.node_id] = region

    def forget(self, node_id: NodeId) -> None:
        self._remote_regions.pop(node_id, None)
        self._by_member.pop(node_id, None)

    def record_round_trip(self, node_id: NodeId, took_s: float) -> None:
        """It has answered a ping of ours, directly."""
        region = self._remote_regions.get(node_id)
        if region is None:
            return
        if node_id in self._by_member:
            self._by_member[node_id].add(took_s)
        else:
            self._by_member[node_id] = _RoundTrip(took_s)
        if region in self._by_region:
            self._by_region[region].add(took_s)
        elif len(self._by_region) < regions_max:
            self._by_region[region] = _RoundTrip(took_s)

    def round_trip_s(self, node_id: NodeId) -> float | None:
        """Near the least of the last ones, if it is far and was measured."""
        found = self._by_member.get(node_id)
        return None if found is None else found.least_s

    def latency_allowance_s(self, node_id: NodeId) -> float:
        """What a round trip to it may take for the distance alone; 0.0 when it is near."""
        region = self._remote_regions.get(node_id)
        if region is None:
            return 0.0
        known = [
            each for each in (self._by_member.get(node_id), self._by_region.get(region)) if each is not None
        ]
        allowance_s = max(
            (each.smooth_s + 4 * each.deviation_s for each in known), default=self._settings.way_unknown_s
        )
        return min(allowance_s, self._settings.way_s_max)
