"""The failure detector, which probes one member per period.

A probe is first direct, then indirect and by stream (SWIM, section 3.1). It uses nacks and local health (Lifeguard,
section IV-A). The prober only reads the member table, and the core acts on failed probes.

The periods apply to members of the local region. `remote_probes.py` tracks the concurrent probes of other regions.
"""

from __future__ import annotations

import heapq
import math
import random
from collections.abc import Callable, Collection

import msgspec
from msgspec import Struct

from gossip.awareness import Awareness, failed_probe_delta
from gossip.distance import DistanceTracker
from gossip.effects import Effect, SendStreamRequest, StreamOnly
from gossip.messages import (
    ANONYMOUS,
    Ack,
    Address,
    DatagramMessage,
    Member,
    Nack,
    NodeId,
    Ping,
    PingReq,
    State,
    StreamAck,
    StreamPing,
    Suspect,
)
from gossip.probe_order import ProbeOrder
from gossip.remote_probes import RemoteProbe, RemoteProbeTracker
from gossip.settings import GossipSettings
from gossip.stats import GossipCounters
from gossip.table import MemberTable, is_live

SendMessages = Callable[[Address, tuple[DatagramMessage, ...], list[Effect]], None]
"""Appends a datagram to the effects, and fills its remaining space with piggybacked updates."""
_SEQ_MASK = 0xFFFFFFFF


class _Probe:
    """The probe of the current period."""

    __slots__ = (
        "acked",
        "began_at",
        "ends_at",
        "indirect_sent",
        "nacks",
        "nacks_wanted",
        "remote_relays",
        "seq",
        "target",
    )

    def __init__(self, *, target: NodeId, seq: int, began_at: float, ends_at: float) -> None:
        self.target = target
        self.seq = seq
        self.began_at = began_at
        self.ends_at = ends_at
        self.acked = False
        self.indirect_sent = False
        self.nacks = 0
        self.nacks_wanted = 0
        self.remote_relays: Collection[NodeId] = ()


class _Relay(Struct, frozen=True, gc=False):
    requester: Address = msgspec.field(name="asker")
    requester_seq: int = msgspec.field(name="asker_seq")
    target: NodeId


class Prober:
    """Manages the current probe, the probe order, local health, and the probes relayed for other members."""

    __slots__ = (
        "_counters",
        "_distance",
        "_idle_until",
        "_instance",
        "_is_remote_due",
        "_node_id",
        "_priority_target",
        "_probe",
        "_relay_deadlines",
        "_relays",
        "_remote_order",
        "_rng",
        "_send",
        "_seq",
        "_settings",
        "_table",
        "awareness",
        "order",
        "probe_at",
        "remote",
    )

    def __init__(
        self,
        *,
        node_id: NodeId,
        instance: int,
        table: MemberTable,
        settings: GossipSettings,
        rng: random.Random,
        counters: GossipCounters,
        send: SendMessages,
        distance: DistanceTracker,
    ) -> None:
        self._node_id = node_id
        self._instance = instance
        self._table = table
        self._settings = settings
        self._rng = rng
        self._counters = counters
        self._send = send
        self._seq = rng.getrandbits(32)
        self._probe: _Probe | None = None
        self._priority_target: NodeId | None = None
        self._idle_until = -math.inf
        self._relays: dict[int, _Relay] = {}
        self._relay_deadlines: list[tuple[float, int]] = []  # a heap
        self._distance = distance
        self.remote = RemoteProbeTracker(settings, distance, self._send_indirect)
        self.awareness = Awareness(settings.awareness_max)
        self.order = ProbeOrder(table, rng)
        self._remote_order = ProbeOrder(table, rng)  # new members are included from the next pass on
        self._is_remote_due = False
        self.probe_at = math.inf

    @property
    def probed(self) -> NodeId | None:
        """The member that this period's probe is for."""
        return None if self._probe is None else self._probe.target

    @property
    def relay_count(self) -> int:
        return len(self._relays)

    @property
    def relay_deadline(self) -> float:
        return self._relay_deadlines[0][0] if self._relay_deadlines else math.inf

    def next_seq(self) -> int:
        """Return a sequence number that no current probe uses."""
        self._seq = (self._seq + 1) & _SEQ_MASK
        return self._seq

    def start(self, now: float) -> None:
        """Schedule the first probe at a random time within the next period."""
        self.probe_at = now + self._rng.random() * self._settings.probe_period_s

    def stop(self) -> None:
        self._probe, self.probe_at = None, math.inf
        self.remote.stop()

    def compensate_for_stall(self, by_s: float) -> None:
        """Extend the probe deadlines after a stall of `by_s`, and worsen the local health score."""
        self.awareness.apply(1)
        self.remote.compensate_for_stall(by_s)
        if self._probe is not None:
            self._probe.ends_at += by_s
            self.probe_at += by_s

    def probe_soon(self, now: float, node_id: NodeId, effects: list[Effect]) -> None:
        """Make the member the next target, with no idle pause. A remote member gets an immediate extra probe."""
        if self._distance.remote_region(node_id) is not None:
            if self.probe_at < math.inf and self._is_live_other(node_id):
                self._start_remote_probe(now, node_id, effects)
            return
        self._priority_target = node_id
        self.wake(now)

    def wake(self, now: float) -> None:
        """Cancel any idle pause, so that the next probe starts when this period ends."""
        self._idle_until = -math.inf
        if self._probe is not None and self._probe.acked:
            self.probe_at = min(self.probe_at, max(self._probe.ends_at, now))

    def advance(self, now: float, effects: list[Effect], *, is_calm: bool = False) -> Member | None:
        """Start the next stage or the next probe at `probe_at`. Return the member whose probe failed, if any."""
        probe = self._probe
        accused = None
        if probe is not None:
            if now < probe.ends_at:
                self.probe_at = probe.ends_at
                if not probe.acked and not probe.indirect_sent:
                    self._send_indirect_local(probe, effects)
                return None
            accused = self._end(probe)
        settings = self._settings
        self._idle_until = -math.inf
        if is_calm and accused is None and settings.rest_periods > 1:
            idle_s = settings.rest_periods * settings.probe_period_s
            self._idle_until = settings.align_to_phase(
                now + idle_s - settings.probe_timeout_s, settings.rest_periods
            )
        self._start_probe(now, effects, accused)
        return accused

    def _start_probe(self, now: float, effects: list[Effect], accused: Member | None) -> None:
        period_s = self.awareness.probe_period_s(self._settings.probe_period_s)
        ends_at = self._settings.align_to_phase(now + period_s, 1)
        # leave time for both the direct and the indirect probe
        if ends_at < now + 2 * self._settings.probe_timeout_s:
            ends_at += self._settings.probe_period_s
        target, self._priority_target = self._priority_target, None
        if self._distance.is_multi_region:
            target = self._select_targets(now, target, effects)
        elif target is None or not self._is_live_other(target):
            target = self.order.next(self._is_live_other)
        if target is None:
            self._probe, self.probe_at = None, max(ends_at, self._idle_until)
            return
        self._probe = _Probe(target=target, seq=self.next_seq(), began_at=now, ends_at=ends_at)
        self.probe_at = now + self._settings.probe_timeout_s
        self._ping(target, self._probe.seq, effects, accused)

    def _select_targets(
        self, now: float, priority_target: NodeId | None, effects: list[Effect]
    ) -> NodeId | None:
        """Return this period's local target, and start a remote probe if one is due.

        A remote probe is due every second period, or every period if there is no local target.
        """
        region_of = self._distance.remote_region

        def is_local(node_id: NodeId) -> bool:
            return region_of(node_id) is None and self._is_live_other(node_id)

        local = (
            priority_target
            if priority_target is not None and is_local(priority_target)
            else self.order.next(is_local)
        )
        self._is_remote_due = local is None or not self._is_remote_due
        if self._is_remote_due:
            remote = self._remote_order.next(
                lambda node_id: region_of(node_id) is not None and self._is_live_other(node_id)
            )
            if remote is not None:
                self._start_remote_probe(now, remote, effects)
        return local

    def _start_remote_probe(self, now: float, target: NodeId, effects: list[Effect]) -> None:
        if target not in self.remote:
            seq = self.next_seq()
            self.remote.begin(now, target, seq, self.next_seq())
            self._ping(target, seq, effects, None)

    def advance_remote(self, now: float, effects: list[Effect]) -> list[Member]:
        """Advance the remote probes that are due, and return the members whose probes have failed."""
        rows = [self._table.get(node_id) for node_id in self.remote.advance(now, effects)]
        accused = [row for row in rows if row is not None and is_live(row)]
        self._counters.probes_failed += len(accused)
        return accused

    def _ping(self, target: NodeId, seq: int, effects: list[Effect], accused: Member | None) -> None:
        row = self._table.get(target)
        assert row is not None
        self._counters.probes += 1
        ping = Ping(seq, self._node_id, self._instance, target)
        if row.state is State.SUSPECT or row is accused:
            # Tell the suspected member directly (Lifeguard, section IV-C: buddy system).
            self._send(row.address, (ping, Suspect(ANONYMOUS, target, row.incarnation)), effects)
        else:
            self._send(row.address, (ping,), effects)

    def _send_indirect_local(self, probe: _Probe, effects: list[Effect]) -> None:
        """Probe a local member indirectly. Nacks from remote relays would arrive late, so none are expected."""
        probe.indirect_sent = True
        relays = self._send_indirect(probe.target, probe.seq, effects)
        probe.remote_relays = {relay for relay in relays if self._distance.remote_region(relay) is not None}
        probe.nacks_wanted = len(relays) - len(probe.remote_relays)

    def _send_indirect(self, node_id: NodeId, seq: int, effects: list[Effect]) -> list[NodeId]:
        target = self._table.get(node_id)
        if target is None or not is_live(target):
            return []
        relays = self._relays_for(node_id)
        request = PingReq(seq, self._node_id, node_id, target.address)
        for relay in relays:
            row = self._table.get(relay)
            assert row is not None
            self._send(row.address, (request,), effects)
        if self._settings.stream_probe:
            effects.append(
                SendStreamRequest(target.address, StreamPing(seq, self._node_id, self._instance, node_id))
            )
        return relays

    def _relays_for(self, target: NodeId) -> list[NodeId]:
        """Choose the relays for an indirect probe.

        A local target prefers local relays, which respond in time. A remote target first gets one relay in a third
        region, whose route to it may still work.
        """
        count, region_of = self._settings.indirect_probes, self._distance.remote_region
        first: list[NodeId] = []

        def may_relay(node_id: NodeId) -> bool:
            return node_id != target and node_id not in first and self._is_live_other(node_id)

        if region_of(target) is not None:
            ends = (None, region_of(target))
            first = self._table.pick(
                self._rng, min(1, count), lambda id: region_of(id) not in ends and may_relay(id)
            )
        elif self._distance.is_multi_region:
            first = self._table.pick(self._rng, count, lambda id: region_of(id) is None and may_relay(id))
        return first + self._table.pick(self._rng, count - len(first), may_relay)

    def _end(self, probe: _Probe) -> Member | None:
        self._probe = None
        row = self._table.get(probe.target)
        if probe.acked or row is None or not is_live(row):
            return None
        self._counters.probes_failed += 1
        if probe.nacks_wanted or not probe.remote_relays:
            self.awareness.apply(
                failed_probe_delta(nacks_wanted=probe.nacks_wanted, nacks_received=probe.nacks)
            )
        return row

    def on_ack(self, now: float, m: Ack, effects: list[Effect]) -> bool:
        """Handle an ack, and return whether it matched one of our own or relayed probes."""
        probe = self._probe
        if probe is not None and m.seq == probe.seq and m.source == probe.target:
            self._succeed(probe, now)
            return True
        if (remote := self.remote.find(m.seq, m.source)) is not None:
            self._succeed_remote(remote, m.seq, now)
            return True
        relay = self._relays.get(m.seq)
        if relay is None or relay.target != m.source:
            return False
        del self._relays[m.seq]
        self._send(relay.requester, (Ack(relay.requester_seq, m.source, m.instance),), effects)
        return True

    def on_stream_ack(self, now: float, m: StreamAck, effects: list[Effect]) -> bool:
        """Handle a stream ack, and return whether it matched one of our probes."""
        probe = self._probe
        if probe is not None and m.seq == probe.seq and m.source == probe.target:
            is_first = self._succeed(probe, now)
        elif (remote := self.remote.find(m.seq, m.source)) is not None:
            # Some packet loss between regions is normal, so report only members that never acked a datagram.
            is_first = (
                self._succeed_remote(remote, m.seq, now) and self._distance.round_trip_s(m.source) is None
            )
        else:
            return False
        row = self._table.get(m.source)
        if is_first and row is not None:
            self._counters.stream_only += 1
            effects.append(StreamOnly(row))
        return True

    def on_nack(self, m: Nack) -> None:
        if self._probe is not None and m.seq == self._probe.seq and m.source not in self._probe.remote_relays:
            self._probe.nacks += 1

    def relay(self, now: float, m: PingReq, requester: Address, effects: list[Effect]) -> None:
        """Ping a target for another member, which later receives the ack, or a nack on timeout."""
        if len(self._relays) >= self._settings.relays_max:
            self._counters.relays_refused += 1
            return
        seq = self.next_seq()
        self._relays[seq] = _Relay(requester, m.seq, m.target)
        nack_at = now + self._settings.probe_timeout_s + self._distance.latency_allowance_s(m.target)
        heapq.heappush(self._relay_deadlines, (nack_at, seq))
        self._send(m.address, (Ping(seq, self._node_id, self._instance, m.target),), effects)

    def end_relays(self, now: float, effects: list[Effect]) -> None:
        """Send the nacks that are due."""
        while self._relay_deadlines and self._relay_deadlines[0][0] <= now:
            relay = self._relays.pop(heapq.heappop(self._relay_deadlines)[1], None)
            if relay is not None:
                self._send(relay.requester, (Nack(relay.requester_seq, self._node_id),), effects)

    def _succeed(self, probe: _Probe, now: float) -> bool:
        if probe.acked:
            return False
        probe.acked = True
        self._counters.probes_answered += 1
        self._counters.probe_seconds += now - probe.began_at
        self.awareness.apply(-1)
        self.probe_at = max(probe.ends_at, self._idle_until)
        return True

    def _succeed_remote(self, probe: RemoteProbe, seq: int, now: float) -> bool:
        if not self.remote.record_ack(now, probe, seq):
            return False
        self._counters.probes_answered += 1
        self._counters.probe_seconds += now - probe.began_at
        self.awareness.apply(-1)
        return True

    def _is_live_other(self, node_id: NodeId) -> bool:
        row = self._table.get(node_id)
        return node_id != self._node_id and row is not None and is_live(row)
