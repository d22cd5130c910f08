"""Probes of members that stand elsewhere. Each has deadlines of its own, longer by the way, and runs beside the
periods: so a region that is far, or silent, holds up no probe of a neighbour.

That one fails says nothing of our own health, for the way may be cut: `awareness.py` does not hear of it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

from gossip.distance import DistanceTracker
from gossip.effects import Effect
from gossip.messages import NodeId
from gossip.settings import GossipSettings

SendIndirectProbes = Callable[[NodeId, int, list[Effect]], Sequence[NodeId]]
"""Sends the indirect probes of a member under a number; the relays."""


class RemoteProbe:
    """The indirect probes have a number of their own: only an answer to the direct one tells the distance."""

    __slots__ = ("began_at", "due_at", "indirect_sent", "indirect_seq", "is_timed", "seq", "target")

    def __init__(self, target: NodeId, seq: int, indirect_seq: int, began_at: float, due_at: float) -> None:
        self.target = target
        self.seq = seq
        self.indirect_seq = indirect_seq
        self.began_at = began_at
        self.due_at = due_at  # of its next stage; inf once it was answered, or has failed
        self.indirect_sent = False
        self.is_timed = True


class RemoteProbeTracker:
    """Those under way, at most one for a member, and those that have ended and may still get their direct answer."""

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
        """Its ping leaves now."""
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
        """`due_at` is reached. The members whose probes have failed."""
        settings, allowance_s = self._settings, self._distance.latency_allowance_s
        failed = []
        for probe in [probe for probe in self._open.values() if probe.due_at <= now]:
            if probe.indirect_sent:
                failed.append(probe.target)
                self._end(probe)
                continue
            probe.indirect_sent = True
            relays = self._send_indirect(probe.target, probe.indirect_seq, effects)
            # From a relay to the target is no further than from there by way of us.
            detour_s = allowance_s(probe.target) + 2 * max(map(allowance_s, relays), default=0.0)
            probe.due_at = now + settings.probe_period_s - settings.probe_timeout_s + detour_s
        self._update_deadline()
        return failed

    def find(self, seq: int, source: NodeId) -> RemoteProbe | None:
        """The probe that an answer is for."""
        probe = self._by_seq.get(seq)
        return probe if probe is not None and probe.target == source else None

    def record_ack(self, now: float, probe: RemoteProbe, seq: int) -> bool:
        """Whether it was still open. One that comes too late tells how long to wait the next time."""
        if seq == probe.seq and probe.is_timed:
            probe.is_timed = False
            self._distance.record_round_trip(probe.target, now - probe.began_at)
        if probe.due_at == math.inf:
            return False
        self._end(probe)
        self._update_deadline()
        return True

    def compensate_for_stall(self, by_s: float) -> None:
        """We slept for `by_s`: all get that time added, and none tells a distance."""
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
