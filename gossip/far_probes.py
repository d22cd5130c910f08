"""Probes of members that stand elsewhere. Each has deadlines of its own, longer by the way, and runs beside the
periods: so a region that is far, or silent, holds up no probe of a neighbour.

That one fails says nothing of our own health, for the way may be cut: `awareness.py` does not hear of it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

from gossip.distance import Distance
from gossip.effects import Effect
from gossip.messages import NodeId
from gossip.settings import Settings

AskOthers = Callable[[NodeId, int, list[Effect]], Sequence[NodeId]]
"""Sends the indirect probes of a member under a number; the relays."""


class FarProbe:
    """The indirect probes have a number of their own: only an answer to the direct one tells the distance."""

    __slots__ = ("began_at", "due_at", "indirect_seq", "is_asked", "is_timed", "seq", "target")

    def __init__(self, target: NodeId, seq: int, indirect_seq: int, began_at: float, due_at: float) -> None:
        self.target = target
        self.seq = seq
        self.indirect_seq = indirect_seq
        self.began_at = began_at
        self.due_at = due_at  # of its next stage; inf once it was answered, or has failed
        self.is_asked = False
        self.is_timed = True


class FarProbes:
    """Those under way, at most one for a member, and those that have ended and may still get their direct answer."""

    __slots__ = ("_ask_others", "_by_seq", "_distance", "_open", "_settings", "due_at")

    def __init__(self, settings: Settings, distance: Distance, ask_others: AskOthers) -> None:
        self._settings = settings
        self._distance = distance
        self._ask_others = ask_others
        self._open: dict[NodeId, FarProbe] = {}
        self._by_seq: dict[int, FarProbe] = {}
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
        due_at = now + self._settings.probe_timeout_s + self._distance.way_s(target)
        probe = FarProbe(target, seq, indirect_seq, now, due_at)
        self._open[target] = self._by_seq[seq] = self._by_seq[indirect_seq] = probe
        self.due_at = min(self.due_at, probe.due_at)

    def advance(self, now: float, effects: list[Effect]) -> list[NodeId]:
        """`due_at` is reached. The members whose probes have failed."""
        settings, way_s = self._settings, self._distance.way_s
        failed = []
        for probe in [probe for probe in self._open.values() if probe.due_at <= now]:
            if probe.is_asked:
                failed.append(probe.target)
                self._end(probe)
                continue
            probe.is_asked = True
            relays = self._ask_others(probe.target, probe.indirect_seq, effects)
            # From a relay to the target is no further than from there by way of us.
            detour_s = way_s(probe.target) + 2 * max(map(way_s, relays), default=0.0)
            probe.due_at = now + settings.probe_period_s - settings.probe_timeout_s + detour_s
        self._find_due()
        return failed

    def of(self, seq: int, source: NodeId) -> FarProbe | None:
        """The probe that an answer is for."""
        probe = self._by_seq.get(seq)
        return probe if probe is not None and probe.target == source else None

    def answered(self, now: float, probe: FarProbe, seq: int) -> bool:
        """Whether it was still open. One that comes too late tells how long to wait the next time."""
        if seq == probe.seq and probe.is_timed:
            probe.is_timed = False
            self._distance.measured(probe.target, now - probe.began_at)
        if probe.due_at == math.inf:
            return False
        self._end(probe)
        self._find_due()
        return True

    def forgive(self, by_s: float) -> None:
        """We slept for `by_s`: all get that time added, and none tells a distance."""
        for probe in self._by_seq.values():
            probe.is_timed = False
        for probe in self._open.values():
            probe.due_at += by_s
        self.due_at += by_s

    def stop(self) -> None:
        self._open, self._by_seq, self.due_at = {}, {}, math.inf

    def _end(self, probe: FarProbe) -> None:
        probe.due_at = math.inf
        del self._open[probe.target]

    def _find_due(self) -> None:
        self.due_at = min((probe.due_at for probe in self._open.values()), default=math.inf)
