"""Probes of members in other regions.

Each probe has its own deadlines, extended by the network latency, and runs independently of the protocol periods. A
distant or unreachable region therefore never delays local probes.

A failed remote probe does not affect the local health score (`awareness.py`), because the cause may be a partition.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

from gossip.distance import DistanceTracker
from gossip.effects import Effect
from gossip.messages import NodeId
from gossip.settings import GossipSettings

SendIndirectProbes = Callable[[NodeId, int, list[Effect]], Sequence[NodeId]]
"""Sends the indirect probes of a member with a given sequence number, and returns the relays."""


class RemoteProbe:
    """One probe of a remote member.

    The indirect probes have a separate sequence number, because only a direct ack measures the round-trip time.
    """

    __slots__ = ("began_at", "due_at", "indirect_sent", "indirect_seq", "is_timed", "seq", "target")

    def __init__(self, target: NodeId, seq: int, indirect_seq: int, began_at: float, due_at: float) -> None:
        self.target = target
        self.seq = seq
        self.indirect_seq = indirect_seq
        self.began_at = began_at
        self.due_at = due_at  # deadline of the current stage; inf once acked or failed
        self.indirect_sent = False
        self.is_timed = True


class RemoteProbeTracker:
    """Tracks the running remote probes (one per member at most), and ended ones that may get a late ack."""

    __slots__ = ("_by_seq", "_distance", "_open", "_send_indirect", "_settings", "due_at")

    def __init__(
        self, settings: GossipSettings, distance: DistanceTracker, send_indirect: SendIndirectProbes
    ) -> None:
        self._settings = settings
        self._distance = distance
        self._send_indirect = send_indirect
        self._open: dict[NodeId, RemoteProbe] = {}
        self._by_seq: dict[int, RemoteProbe] = {}
        self.due_at = math.inf

    def __contains__(self, node_id: NodeId) -> bool:
        return node_id in self._open

    def begin(self, now: float, target: NodeId, seq: int, indirect_seq: int) -> None:
        """Start tracking a probe whose ping is being sent now."""
        since = now - self._settings.way_s_max
        self._by_seq = {
            number: probe
            for number, probe in self._by_seq.items()
            if probe.due_at < math.inf or probe.began_at >= since
        }
        due_at = now + self._settings.probe_timeout_s + self._distance.latency_allowance_s(target)
        probe = RemoteProbe(target, seq, indirect_seq, now, due_at)
        self._open[target] = self._by_seq[seq] = self._by_seq[indirect_seq] = probe
        self.due_at = min(self.due_at, probe.due_at)

    def advance(self, now: float, effects: list[Effect]) -> list[NodeId]:
        """Advance the probes that are due, and return the members whose probes have failed."""
        settings, allowance_s = self._settings, self._distance.latency_allowance_s
        failed = []
        for probe in [probe for probe in self._open.values() if probe.due_at <= now]:
            if probe.indirect_sent:
                failed.append(probe.target)
                self._end(probe)
                continue
            probe.indirect_sent = True
            relays = self._send_indirect(probe.target, probe.indirect_seq, effects)
            # Assume that a relay's path to the target is no longer than its path through this node.
            detour_s = allowance_s(probe.target) + 2 * max(map(allowance_s, relays), default=0.0)
            probe.due_at = now + settings.probe_period_s - settings.probe_timeout_s + detour_s
        self._update_deadline()
        return failed

    def find(self, seq: int, source: NodeId) -> RemoteProbe | None:
        """Return the probe that an ack belongs to, or None."""
        probe = self._by_seq.get(seq)
        return probe if probe is not None and probe.target == source else None

    def record_ack(self, now: float, probe: RemoteProbe, seq: int) -> bool:
        """Record an ack, and return whether the probe was still running. A late ack still updates the latency."""
        if seq == probe.seq and probe.is_timed:
            probe.is_timed = False
            self._distance.record_round_trip(probe.target, now - probe.began_at)
        if probe.due_at == math.inf:
            return False
        self._end(probe)
        self._update_deadline()
        return True

    def compensate_for_stall(self, by_s: float) -> None:
        """Extend all deadlines after a stall of `by_s`, and exclude these probes from latency measurement."""
        for probe in self._by_seq.values():
            probe.is_timed = False
        for probe in self._open.values():
            probe.due_at += by_s
        self.due_at += by_s

    def stop(self) -> None:
        self._open, self._by_seq, self.due_at = {}, {}, math.inf

    def _end(self, probe: RemoteProbe) -> None:
        probe.due_at = math.inf
        del self._open[probe.target]

    def _update_deadline(self) -> None:
        self.due_at = min((probe.due_at for probe in self._open.values()), default=math.inf)
