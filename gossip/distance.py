"""How far members are, and how long a probe of one has to wait. Nothing here reads a clock.

The owner says which members stand in the same place. Those of our own are near whatever is measured: a neighbour that
answers slowly is ill, not distant. For the others the round trips of answered probes count, as TCP has it (RFC 6298).
A member that was never measured is as far as its place, and a place that was never measured is taken to be very far.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossip.messages import Member, NodeId
from gossip.settings import Settings

PlaceOf = Callable[[bytes], str]
"""Where a member stands, by its metadata."""
places_max: Final = 64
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


class Distance:
    """What one member has learned of the ways to the others."""

    __slots__ = ("_by_member", "_by_place", "_elsewhere", "_here", "_place_of", "_settings")

    def __init__(self, settings: Settings, place_of: PlaceOf | None, meta: bytes) -> None:
        """`meta`: our own; the place that it names stays. Without `place_of` everybody is near."""
        self._settings = settings
        self._place_of = place_of
        self._here = "" if place_of is None else place_of(meta)
        self._elsewhere: dict[NodeId, str] = {}
        self._by_member: dict[NodeId, _RoundTrip] = {}
        self._by_place: dict[str, _RoundTrip] = {}

    @property
    def is_spread(self) -> bool:
        """Is any member far?"""
        return bool(self._elsewhere)

    def place(self, node_id: NodeId) -> str | None:
        """Where a far member stands; None for a near one."""
        return self._elsewhere.get(node_id)

    def describe(self, row: Member) -> None:
        """A member has become known, or says something else of itself."""
        if self._place_of is None or not row.address.host:  # a bare tombstone says nothing
            return
        place = self._place_of(row.meta)
        if place != self._elsewhere.get(row.node_id):
            self.forget(row.node_id)
        if place != self._here:
            self._elsewhere[row.node_id] = place

    def forget(self, node_id: NodeId) -> None:
        self._elsewhere.pop(node_id, None)
        self._by_member.pop(node_id, None)

    def measured(self, node_id: NodeId, took_s: float) -> None:
        """It has answered a ping of ours, directly."""
        place = self._elsewhere.get(node_id)
        if place is None:
            return
        if node_id in self._by_member:
            self._by_member[node_id].add(took_s)
        else:
            self._by_member[node_id] = _RoundTrip(took_s)
        if place in self._by_place:
            self._by_place[place].add(took_s)
        elif len(self._by_place) < places_max:
            self._by_place[place] = _RoundTrip(took_s)

    def round_trip_s(self, node_id: NodeId) -> float | None:
        """Near the least of the last ones, if it is far and was measured."""
        found = self._by_member.get(node_id)
        return None if found is None else found.least_s

    def way_s(self, node_id: NodeId) -> float:
        """What a round trip to it may take for the distance alone; 0.0 when it is near."""
        place = self._elsewhere.get(node_id)
        if place is None:
            return 0.0
        known = [
            each for each in (self._by_member.get(node_id), self._by_place.get(place)) if each is not None
        ]
        way_s = max(
            (each.smooth_s + 4 * each.deviation_s for each in known), default=self._settings.way_unknown_s
        )
        return min(way_s, self._settings.way_s_max)
