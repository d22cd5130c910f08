"""Detects that the leader's disk is much slower than those of the other voters.

The leader applies only entries that are on its own disk, so its disk delays every command even if a majority is fast.

At each heartbeat, a voter is *behind* if it has not stored the entries that the leader had at the previous heartbeat.
Its *lateness* is the recent share of heartbeats at which it was behind. The same measure applies to the leader and to
its peers, so nothing is reported while all disks are slow. This module affects only timing, and not safety.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from raft.effects import DiskSlow
from raft.quorum import has_quorum

if TYPE_CHECKING:
    from raft.core import Core

_SLOW = 0.5
"""The lateness above which the leader's disk is slow. A stalled disk reaches it after `slow_disk_s`."""
_HEALTHY = _SLOW / 4
"""The lateness below which a peer's disk is healthy. The gap to `_SLOW` keeps similar disks from taking turns."""


class SlowDiskDetector:
    """Tracks the lateness of each voter during one term of this leader."""

    def __init__(self) -> None:
        self._beats: deque[tuple[float, int]] = deque()
        """(time, last index) of the heartbeats of the last round trip, and of the one before them."""
        self._lateness: dict[str, float] = {}

    def on_heartbeat(self, core: Core, now: float) -> DiskSlow | None:
        """Measure each voter, and return an effect if the leader should transfer leadership."""
        beats, settings, voters = self._beats, core._settings, core.log.config.voters
        previous_at, due_here = beats[-1] if beats else (now, 0)
        while len(beats) > 1 and beats[1][0] <= previous_at - core.round_trip_s:
            beats.popleft()
        due_there = beats[0][1] if beats else 0  # older by the time that an acknowledgement takes
        beats.append((now, core.log.last_index))
        # A longer gap means that this process was paused, which says nothing about its disk.
        retained = 0.5 ** (min(now - previous_at, settings.rest_interval_s) / settings.slow_disk_s)
        behind = {peer for peer, progress in core.progress.items() if progress.match < due_there}
        if core.synced_index < due_here:
            behind.add(core.node_id)
        lateness = self._lateness = {
            voter: retained * self._lateness.get(voter, 0.0) + (1 - retained) * (voter in behind)
            for voter in voters
        }
        if core.node_id not in behind or lateness.get(core.node_id, 0.0) < _SLOW:
            return None
        heard_since = now - settings.election_timeout_min_s - core.round_trip_s
        healthy = tuple(
            peer
            for peer, progress in core.progress.items()
            if peer in voters
            and peer not in behind
            and lateness[peer] < _HEALTHY
            and progress.last_contact_at > heard_since
        )
        # This node cannot store its vote in time, so the others must be able to elect a leader without it.
        if not has_quorum(healthy, voters):
            return None
        lateness[core.node_id] = 0.0  # Report again after `slow_disk_s` if this node still leads.
        return DiskSlow(healthy)
