"""Estimates the round-trip times to other regions, so that probes wait long enough.

The application defines each member's region. Members of the local region get no extra time, because a slow neighbour is
unhealthy, not distant. For the others, probe round trips are smoothed as in TCP (RFC 6298).

An unmeasured member uses its region's estimate, and an unmeasured region is assumed to be very distant. This module
reads no clock.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossip.messages import Member, NodeId
from gossip.settings import GossipSettings

RegionOf = Callable[[bytes], str]
"""A function that returns a member's region from its metadata."""
regions_max: Final = 64
"""The limit on regions with a shared estimate. Members of further regions are still measured individually."""


class _RoundTrip:
    """A smoothed round-trip time and its mean deviation."""

    __slots__ = ("deviation_s", "least_s", "smooth_s")

    def __init__(self, took_s: float) -> None:
        self.smooth_s = self.least_s = took_s
        self.deviation_s = took_s / 8

    def add(self, took_s: float) -> None:
        self.deviation_s += (abs(took_s - self.smooth_s) - self.deviation_s) / 4
        self.smooth_s += (took_s - self.smooth_s) / 4
        self.least_s = min(took_s, self.least_s + (took_s - self.least_s) / 4)


class DistanceTracker:
    """Tracks the region and the round-trip time of each member outside the local region."""

    __slots__ = ("_by_member", "_by_region", "_local_region", "_place_of", "_remote_regions", "_settings")

    def __init__(self, settings: GossipSettings, place_of: RegionOf | None, meta: bytes) -> None:
        """Fix the local region from this node's `meta`. Without `place_of`, all members are local."""
        self._settings = settings
        self._place_of = place_of
        self._local_region = "" if place_of is None else place_of(meta)
        self._remote_regions: dict[NodeId, str] = {}
        self._by_member: dict[NodeId, _RoundTrip] = {}
        self._by_region: dict[str, _RoundTrip] = {}

    @property
    def is_multi_region(self) -> bool:
        """Whether any known member is in another region."""
        return bool(self._remote_regions)

    def remote_region(self, node_id: NodeId) -> str | None:
        """Return the member's region, or None if it is in the local region."""
        return self._remote_regions.get(node_id)

    def update_member(self, row: Member) -> None:
        """Record the region of a member that is new or whose metadata has changed."""
        if self._place_of is None or not row.address.host:  # a bare tombstone has no metadata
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
        """Record the round-trip time of a direct ping."""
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
        """Return roughly the lowest recent round-trip time, or None for a local or unmeasured member."""
        found = self._by_member.get(node_id)
        return None if found is None else found.least_s

    def latency_allowance_s(self, node_id: NodeId) -> float:
        """Return the extra time to allow for a round trip to the member, or 0.0 if it is local."""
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
