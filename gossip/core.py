"""The SWIM membership protocol with the Lifeguard extensions, without I/O.

The core turns events and time into effects. It uses no clock, socket or global random generator, so it is deterministic
for a given `rng`. Times are seconds on the caller's monotonic clock, and are never sent to peers.

Read `handle` first, then `_update_member`, which every change to a member's row goes through.

Sources: SWIM (Das, Gupta, Motivala 2002) and Lifeguard (Dadgar, Phillips, Currey 2018).
"""

from __future__ import annotations

import heapq
import math
import random
from collections.abc import Callable
from typing import ClassVar

import msgspec

from gossip.broadcast import BroadcastQueue
from gossip.dissemination import exchange_interval_s, rejoin_chance, retransmit_limit
from gossip.distance import DistanceTracker, RegionOf
from gossip.effects import (
    ContactSeeds,
    Effect,
    Established,
    Event,
    MemberEvent,
    SendDatagram,
    SendStreamRequest,
    SendStreamResponse,
    StreamRequestFailed,
    TableSync,
)
from gossip.encryption import OVERHEAD_BYTES
from gossip.errors import MetaTooLarge
from gossip.id_conflict import IdConflictCheck
from gossip.messages import (
    ANONYMOUS,
    INCARNATION_MAX,
    LIST_HEADER_BYTES,
    Ack,
    Address,
    Alive,
    Compare,
    DatagramMessage,
    Dead,
    InSync,
    Left,
    Member,
    Nack,
    NodeId,
    Ping,
    PingReq,
    PushAck,
    State,
    StreamAck,
    StreamPing,
    Suspect,
    Update,
    size_of,
)
from gossip.prober import Prober
from gossip.settings import GossipSettings
from gossip.stats import GossipCounters, MembershipStats
from gossip.suspicion import Suspicion, confirmations_wanted, suspicion_min_s
from gossip.table import (
    EMPTY,
    TRANSITIONS,
    MemberChange,
    MemberSnapshot,
    MemberTable,
    SharedMemberRows,
    is_live,
    is_newer_description,
    supersedes,
)

UNKNOWN, ALIVE, SUSPECT, DEAD, LEFT = State
NEVER = math.inf
_NODE_ID_FIELDS = ("source", "accuser", "member")
"""The message fields that identify the sender or the subject of a message."""


class Membership:
    """Runs SWIM for one node. It is the only code that changes the state of a member.

    Until it is `established`, the node responds and learns, but announces nothing. The first node of a cluster calls
    `establish`. A joining node is established by the first response to `open_exchange()`, unless a live process already
    has its id.
    """

    __slots__ = (
        "_conflict_check",
        "_counters",
        "_distance",
        "_event_order",
        "_exchange_at",
        "_exchange_digest",
        "_exchanges_open",
        "_excluded",
        "_gossip_at",
        "_instance",
        "_leaving",
        "_prober",
        "_queue",
        "_reap_at",
        "_rejoin_at",
        "_rng",
        "_settings",
        "_suspicion_heap",
        "_suspicions",
        "_table",
        "_tombstones",
        "_unchanged_exchanges",
        "established",
        "node_id",
    )

    def __init__(
        self,
        *,
        node_id: NodeId,
        address: Address,
        meta: bytes,
        instance: int,
        settings: GossipSettings,
        rng: random.Random,
        base: SharedMemberRows = EMPTY,
        place_of: RegionOf | None = None,
    ) -> None:
        """Create the core. Raises `MetaTooLarge`.

        `instance` is a random number that identifies this process. `place_of` maps metadata to a region (see
        `distance.py`).
        """
        _check_meta_size(meta, settings)
        self.node_id = node_id
        self.established = False
        self._instance = instance
        self._settings = settings
        self._rng = rng
        self._table = MemberTable(base)
        if self._table.get(node_id) is None:
            self._table.put(Member(node_id, ALIVE, 0, address, meta, instance, 0))
        self._queue = BroadcastQueue(settings.broadcasts_max)
        self._counters = GossipCounters()
        self._distance = DistanceTracker(settings, place_of, meta)
        if place_of is not None:
            for row in base.rows.values():
                self._distance.update_member(row)
        self._prober = Prober(
            node_id=node_id,
            instance=instance,
            table=self._table,
            settings=settings,
            rng=rng,
            counters=self._counters,
            send=self._send,
            distance=self._distance,
        )
        self._conflict_check = IdConflictCheck(
            node_id=node_id, instance=instance, period_s=settings.probe_period_s
        )
        self._event_order = 0
        self._leaving = False
        self._suspicions: dict[NodeId, Suspicion] = {}
        self._suspicion_heap: list[tuple[float, NodeId]] = []  # may hold outdated entries
        self._tombstones: dict[NodeId, float] = {}  # creation time of each tombstone
        self._excluded: set[NodeId] = set()
        self._exchanges_open = 0
        self._exchange_digest = 0  # table digest at the last scheduled exchange
        self._unchanged_exchanges = 0  # scheduled exchanges since the digest changed
        self._gossip_at = self._exchange_at = self._rejoin_at = self._reap_at = NEVER

    # Read-only accessors.

    @property
    def me(self) -> Member:
        """Our own row."""
        row = self._table.get(self.node_id)
        assert row is not None
        return row

    @property
    def live_count(self) -> int:
        """Alive and suspect members, ourselves included."""
        return self._table.live_count

    @property
    def has_spread(self) -> bool:
        """Whether this node's own update has been disseminated. After `leave`, it is then safe to close."""
        return self.node_id not in self._queue or self._table.live_count == (0 if self._leaving else 1)

    @property
    def awareness(self) -> int:
        return self._prober.awareness.score

    @property
    def digest(self) -> int:
        """A hash of the live rows, used to compare tables."""
        return self._table.digest

    @property
    def totals(self) -> GossipCounters:
        """The cumulative counters. Callers must not modify them."""
        return self._counters

    @property
    def probed(self) -> NodeId | None:
        """The member that this period's probe is for."""
        return self._prober.probed

    def get(self, node_id: NodeId) -> Member | None:
        return self._table.get(node_id)

    def round_trip_s(self, node_id: NodeId) -> float | None:
        """Return the round-trip time to a member in another region, or None until it has been measured."""
        return self._distance.round_trip_s(node_id)

    def members(self, now: float) -> MemberSnapshot:
        """Return a snapshot of all rows, including tombstones."""
        return self._table.snapshot({node_id: now - since for node_id, since in self._tombstones.items()})

    def stats(self) -> MembershipStats:
        return MembershipStats(
            live=self._table.live_count,
            suspect=len(self._suspicions),
            tombstones=len(self._tombstones),
            awareness=self._prober.awareness.score,
            broadcasts=len(self._queue),
            broadcasts_peak=self._queue.peak,
            broadcasts_dropped=self._queue.dropped,
            relays=self._prober.relay_count,
            exchanges_open=self._exchanges_open,
            totals=msgspec.structs.replace(self._counters),
        )

    def suspicion(self, node_id: NodeId) -> Suspicion | None:
        """Return the active suspicion of a member, if any. Callers must not modify it."""
        return self._suspicions.get(node_id)

    def waiting_updates(self) -> list[Update]:
        """Return the queued updates in sending order."""
        return list(self._queue)

    def next_deadline(self) -> float | None:
        """Return the time at which `on_tick` should next be called, or None if no timer is pending."""
        prober = self._prober
        first = min(
            prober.probe_at,
            prober.remote.due_at,
            prober.relay_deadline,
            self._gossip_at,
            self._exchange_at,
            self._rejoin_at,
            self._reap_at,
            self._conflict_check.next_ping_at,
        )
        if self._suspicion_heap and self._suspicion_heap[0][0] < first:
            first = self._suspicion_heap[0][0]
        return None if first == NEVER else first

    # Events.

    def handle(self, now: float, message: Event, source: Address | None = None) -> list[Effect]:
        """Process one message, and return its effects. `source` is the peer's address, if known."""
        effects: list[Effect] = []
        if self._excluded and self._involves_excluded(message):
            self._counters.outsiders += 1
            return effects
        self._HANDLERS[type(message)](self, now, message, source, effects)
        return effects

    def on_tick(self, now: float) -> list[Effect]:
        """Run the work that is due: probes, suspicion timeouts, gossip, exchanges and tombstone expiry."""
        effects: list[Effect] = []
        deadline = self.next_deadline()
        if deadline is None or now < deadline:
            return effects
        if now - deadline > self._settings.stall_s:
            self._compensate_for_stall(now - deadline)
        self._prober.end_relays(now, effects)
        if now >= self._prober.probe_at:
            self._probe(now, effects)
        if now >= self._prober.remote.due_at:
            for accused in self._prober.advance_remote(now, effects):
                self._accuse(now, accused, effects)
        self._end_suspicions(now, effects)
        if now >= self._gossip_at:
            self._gossip(now, effects)
        if now >= self._exchange_at:
            self._exchange(now, effects)
        if now >= self._rejoin_at:
            self._attempt_rejoin(now, effects)
        if now >= self._reap_at:
            self._reap(now)
        if now >= self._conflict_check.next_ping_at:
            self._advance_conflict_check(now, effects)
        return effects

    def establish(self, now: float) -> list[Effect]:
        """Announce this node and start probing. Does nothing if it is already established."""
        effects: list[Effect] = []
        if not self.established:
            self._establish(now, effects)
        return effects

    def announce(
        self, now: float, *, meta: bytes | None = None, address: Address | None = None
    ) -> list[Effect]:
        """Announce this node's new metadata or address under a new incarnation. Raises `MetaTooLarge`."""
        me = self.me
        meta = me.meta if meta is None else meta
        _check_meta_size(meta, self._settings)
        effects: list[Effect] = []
        if self._leaving or (meta == me.meta and address in (None, me.address)):
            return effects
        self._announce_self(now, me.incarnation + 1, effects, meta=meta, address=address or me.address)
        return effects

    def leave(self, now: float) -> list[Effect]:
        """Announce that this node is leaving. Keep the core running until `has_spread` is true."""
        effects: list[Effect] = []
        if self._leaving:
            return effects
        self._leaving = True
        me = self.me
        self._update_member(now, me, msgspec.structs.replace(me, state=LEFT), effects)
        if self.established:
            self._enqueue(now, Left(self.node_id, me.incarnation))
            self._gossip_at = now
        self._prober.stop()
        self._exchange_at = self._rejoin_at = NEVER
        return effects

    def exclude(self, now: float, node_id: NodeId) -> list[Effect]:
        """Treat a node as removed from the cluster, and ignore all future messages from or about it.

        The exclusion is not gossiped, so it must be applied on every member.
        """
        effects: list[Effect] = []
        if node_id == self.node_id or node_id in self._excluded:
            return effects
        self._excluded.add(node_id)
        self._queue.drop(node_id)
        current = self._table.get(node_id)
        if current is not None and current.state is not LEFT:
            self._update_member(now, current, msgspec.structs.replace(current, state=LEFT), effects)
        return effects

    def probe_soon(self, now: float, node_id: NodeId) -> list[Effect]:
        """Probe this member next, because the application has lost contact with it."""
        effects: list[Effect] = []
        self._prober.probe_soon(now, node_id, effects)
        return effects

    def on_reconnected(self, now: float, node_id: NodeId) -> list[Effect]:
        """Handle the application regaining contact with a member.

        If the member is in another region and is considered dead or suspect, a partition has healed. It is contacted
        immediately, so that the two sides need not wait for a random rejoin attempt.
        """
        effects: list[Effect] = []
        row = self._table.get(node_id)
        if (
            row is None
            or self._distance.remote_region(node_id) is None
            or not self.established
            or self._leaving
        ):
            return effects
        if row.state is DEAD:
            self._request_compare(row.address, effects)
        elif row.state is SUSPECT:
            self._send(row.address, (Suspect(ANONYMOUS, node_id, row.incarnation),), effects)
        return effects

    def is_excluded(self, node_id: NodeId) -> bool:
        """Return whether the node was excluded. Its stream requests get no response, so do not `handle` them."""
        return node_id in self._excluded

    def _involves_excluded(self, message: Event) -> bool:
        return any(getattr(message, field, None) in self._excluded for field in _NODE_ID_FIELDS)

    def open_exchange(self) -> Compare:
        """Return the request that starts an exchange or a join. Pass its response or failure to `handle`."""
        self._exchanges_open += 1
        self._counters.exchanges += 1
        return Compare(self.node_id, self._instance, self._table.digest)

    # Probes (SWIM, section 3.1; Lifeguard, section IV-A).

    def _probe(self, now: float, effects: list[Effect]) -> None:
        accused = self._prober.advance(
            now, effects, is_calm=self._gossip_at == NEVER and not self._suspicions
        )
        if accused is not None:
            self._accuse(now, accused, effects)

    def _accuse(self, now: float, accused: Member, effects: list[Effect]) -> None:
        accusation = Suspect(self.node_id, accused.node_id, accused.incarnation)
        if self._apply_suspect(now, accusation, effects):
            self._counters.accusations += 1

    def _on_ping(self, now: float, m: Ping, source: Address | None, effects: list[Effect]) -> None:
        assert source is not None
        if m.target != self.node_id:
            self._counters.misaddressed += 1
            return
        if m.source == self.node_id and m.instance != self._instance:
            self._report_conflict(now, source, effects)
        self._send(source, (Ack(m.seq, self.node_id, self._instance),), effects)

    def _on_ping_req(self, now: float, m: PingReq, source: Address | None, effects: list[Effect]) -> None:
        assert source is not None
        self._prober.relay(now, m, source, effects)

    def _on_ack(self, now: float, m: Ack, source: Address | None, effects: list[Effect]) -> None:
        if not self._prober.on_ack(now, m, effects):
            self._on_conflict_ack(now, m.seq, m.source, m.instance, effects)

    def _on_nack(self, now: float, m: Nack, source: Address | None, effects: list[Effect]) -> None:
        self._prober.on_nack(m)

    def _on_stream_ping(
        self, now: float, m: StreamPing, source: Address | None, effects: list[Effect]
    ) -> None:
        # Respond with our own id even if the ping was for another node, so that the sender sees the mismatch.
        if m.target != self.node_id:
            self._counters.misaddressed += 1
        effects.append(SendStreamResponse(StreamAck(m.seq, self.node_id, self._instance)))

    def _on_stream_ack(self, now: float, m: StreamAck, source: Address | None, effects: list[Effect]) -> None:
        if not self._prober.on_stream_ack(now, m, effects):
            self._on_conflict_ack(now, m.seq, m.source, m.instance, effects)

    def _compensate_for_stall(self, by_s: float) -> None:
        """Extend probe and suspicion deadlines by `by_s`, the time for which this process was stalled.

        This is not in the papers. A paused, swapped or blocked process finds all its deadlines expired. It would
        otherwise declare members suspect or dead before reading the packets in its socket.
        """
        self._counters.stalls += 1
        self._prober.compensate_for_stall(by_s)
        for suspicion in self._suspicions.values():
            suspicion.delay(by_s)
        self._suspicion_heap = [(deadline + by_s, node_id) for deadline, node_id in self._suspicion_heap]

    # Membership updates.

    def _on_alive(self, now: float, m: Alive, source: Address | None, effects: list[Effect]) -> None:
        self._apply_alive(now, m, effects)

    def _apply_alive(self, now: float, m: Alive, effects: list[Effect]) -> None:
        """Apply an `Alive` update, merging the state and the description (address and metadata) separately.

        An `Alive` that an accusation has superseded can still update the description. One that wins on state always has
        the newer description too, because `version <= incarnation`.
        """
        if m.member == self.node_id:
            self._apply_alive_about_self(now, m, effects)
            return
        current = self._table.get(m.member)
        if current is None and self._is_full():
            return
        if supersedes(current, ALIVE, m.incarnation):
            row = Member(m.member, ALIVE, m.incarnation, m.address, m.meta, m.instance, m.incarnation)
        elif current is not None and is_newer_description(m.incarnation, m.instance, current):
            row = Member(
                m.member, current.state, current.incarnation, m.address, m.meta, m.instance, m.incarnation
            )
        else:
            return
        self._update_member(now, current, row, effects)
        if row.state is ALIVE:  # otherwise keep gossiping the accusation
            self._enqueue(now, m)

    def _on_suspect(self, now: float, m: Suspect, source: Address | None, effects: list[Effect]) -> None:
        self._apply_suspect(now, m, effects)

    def _apply_suspect(
        self, now: float, m: Suspect, effects: list[Effect], *, reported_dead: bool = False
    ) -> bool:
        """Start or confirm a suspicion, and return whether the update was new.

        `reported_dead` means that a peer already considers the member dead.
        """
        if m.member == self.node_id:
            self._refute(now, m.incarnation, effects)
            return False
        current = self._table.get(m.member)
        if current is None or not current.address.host:  # unknown, or a tombstone without an address
            return False
        if supersedes(current, SUSPECT, m.incarnation):
            row = msgspec.structs.replace(current, state=SUSPECT, incarnation=m.incarnation)
            self._update_member(now, current, row, effects)
            self._open_suspicion(now, m)
            is_new = True
        else:
            is_new = self._confirm_suspicion(current, m)
        suspicion = self._suspicions.get(m.member)
        if reported_dead and suspicion is not None and m.incarnation == suspicion.incarnation:
            suspicion.shorten_to_minimum()
            heapq.heappush(self._suspicion_heap, (suspicion.deadline, m.member))
        if is_new:
            self._enqueue(now, m)
        return is_new

    def _confirm_suspicion(self, current: Member, m: Suspect) -> bool:
        suspicion = self._suspicions.get(m.member)
        if suspicion is None or m.incarnation != current.incarnation or m.accuser == ANONYMOUS:
            return False
        if not suspicion.confirm(m.accuser):
            return False
        heapq.heappush(self._suspicion_heap, (suspicion.deadline, m.member))
        return True

    def _open_suspicion(self, now: float, m: Suspect) -> None:
        settings, members = self._settings, self._table.live_count
        min_s = suspicion_min_s(settings.suspicion_mult, members, settings.probe_period_s)
        suspicion = Suspicion(
            now=now,
            first_accuser=m.accuser,
            incarnation=m.incarnation,
            wanted=confirmations_wanted(settings.suspicion_confirmations, members),
            min_s=min_s,
            max_s=min_s * settings.suspicion_max_mult,
        )
        self._suspicions[m.member] = suspicion
        self._prober.wake(now)
        heapq.heappush(self._suspicion_heap, (suspicion.deadline, m.member))

    def _end_suspicions(self, now: float, effects: list[Effect]) -> None:
        heap = self._suspicion_heap
        while heap and heap[0][0] <= now:
            _, node_id = heapq.heappop(heap)
            suspicion = self._suspicions.get(node_id)
            if suspicion is not None and suspicion.deadline <= now:
                self._counters.buried += 1
                self._apply_dead(now, Dead(self.node_id, node_id, suspicion.incarnation), effects)

    def _on_dead(self, now: float, m: Dead, source: Address | None, effects: list[Effect]) -> None:
        self._apply_dead(now, m, effects)

    def _apply_dead(self, now: float, m: Dead, effects: list[Effect]) -> None:
        if m.member == self.node_id:
            self._refute(now, m.incarnation, effects)
        elif self._apply_departure(now, m.member, DEAD, m.incarnation, effects):
            self._enqueue(now, m)

    def _on_left(self, now: float, m: Left, source: Address | None, effects: list[Effect]) -> None:
        self._apply_left(now, m, effects)

    def _apply_left(self, now: float, m: Left, effects: list[Effect]) -> None:
        if m.member == self.node_id:
            self._refute(now, m.incarnation, effects)
        elif self._apply_departure(now, m.member, LEFT, m.incarnation, effects):
            self._enqueue(now, m)

    def _apply_departure(
        self,
        now: float,
        node_id: NodeId,
        state: State,
        incarnation: int,
        effects: list[Effect],
        described: Member | None = None,
    ) -> bool:
        current = self._table.get(node_id)
        if not supersedes(current, state, incarnation) or (current is None and self._is_full()):
            return False
        known = described or current
        if known is None:  # a bare tombstone, with no known address
            row = Member(node_id, state, incarnation, Address("", 0), b"", 0, 0)
        else:
            row = msgspec.structs.replace(known, state=state, incarnation=incarnation)
        self._update_member(now, current, row, effects)
        return True

    def _update_member(self, now: float, current: Member | None, row: Member, effects: list[Effect]) -> None:
        """Store a changed row, update its suspicion, tombstone and probe order, and emit the events."""
        node_id, state = row.node_id, row.state
        before = UNKNOWN if current is None else current.state
        self._table.put(row)
        if node_id != self.node_id and (
            current is None or current.meta != row.meta or not current.address.host
        ):
            self._distance.update_member(row)
        if (
            current is not None
            and before is SUSPECT
            and (state, current.incarnation) != (SUSPECT, row.incarnation)
        ):
            self._suspicions.pop(node_id, None)
        if state is DEAD or state is LEFT:
            self._add_tombstone(now, node_id)
        elif before is DEAD or before is LEFT:
            del self._tombstones[node_id]
        if current is None:
            self._prober.order.add(node_id)
        changes = TRANSITIONS[before, state].changes
        if current is not None and before is state:
            description_changed = (current.address, current.meta) != (row.address, row.meta)
            changes = (MemberChange.UPDATED,) if description_changed and is_live(row) else ()
        for change in changes:
            self._event_order += 1
            effects.append(MemberEvent(self._event_order, change, row))

    def _add_tombstone(self, now: float, node_id: NodeId) -> None:
        self._tombstones.setdefault(node_id, now)
        if len(self._tombstones) > self._settings.tombstones_max:
            self._forget(min(self._tombstones, key=self._tombstones.__getitem__))
        if self._reap_at == NEVER:
            self._reap_at = now + self._reap_period_s()

    def _reap(self, now: float) -> None:
        horizon = now - self._settings.tombstone_s
        for node_id in [node_id for node_id, since in self._tombstones.items() if since <= horizon]:
            self._forget(node_id)
        self._reap_at = now + self._reap_period_s() if self._tombstones else NEVER

    def _forget(self, node_id: NodeId) -> None:
        del self._tombstones[node_id]
        if node_id != self.node_id:
            self._queue.drop(node_id)
            self._table.forget(node_id)
            self._distance.forget(node_id)

    def _reap_period_s(self) -> float:
        return min(60.0, self._settings.tombstone_s / 8)

    # Updates about this node.

    def _refute(self, now: float, incarnation: int, effects: list[Effect]) -> None:
        """Refute an accusation by announcing a higher incarnation (SWIM, section 4.2)."""
        if self._leaving or incarnation < self.me.incarnation:
            return
        if self.established:  # otherwise it concerns a previous run of this node
            self._counters.refutations += 1
            self._prober.awareness.apply(1)
        me = self.me
        self._announce_self(
            now, min(incarnation + 1, INCARNATION_MAX), effects, meta=me.meta, address=me.address
        )

    def _announce_self(
        self, now: float, incarnation: int, effects: list[Effect], *, meta: bytes, address: Address
    ) -> None:
        row = Member(self.node_id, ALIVE, incarnation, address, meta, self._instance, incarnation)
        self._update_member(now, self.me, row, effects)
        if self.established:
            self._enqueue(now, Alive(self.node_id, incarnation, address, meta, self._instance))

    def _apply_alive_about_self(self, now: float, m: Alive, effects: list[Effect]) -> None:
        """Handle an `Alive` with our id. It is an echo, a previous run of this node, or an id conflict."""
        if m.instance == self._instance or m.incarnation < self.me.incarnation or self._leaving:
            return
        if m.address == self.me.address:  # only a previous run can have had our address
            self._refute(now, m.incarnation, effects)
        else:
            self._start_conflict_check(now, m.address, m.incarnation, effects)

    def _start_conflict_check(
        self, now: float, address: Address, incarnation: int, effects: list[Effect]
    ) -> None:
        """Start checking whether a live process at `address` has our node id."""
        seq = self._prober.next_seq()
        self._conflict_check.open(now, address, incarnation=incarnation, seq=seq, effects=effects)

    def _advance_conflict_check(self, now: float, effects: list[Effect]) -> None:
        if self._conflict_check.advance(now, effects):  # no response, so it is our old address
            self._refute(now, self._conflict_check.incarnation, effects)
            if not self.established:
                self._establish(now, effects)

    def _on_conflict_ack(
        self, now: float, seq: int, source: NodeId, instance: int, effects: list[Effect]
    ) -> None:
        theirs = self._conflict_check.on_ack(seq, source, instance)
        if theirs is not None:
            self._report_conflict(now, theirs, effects)

    def _report_conflict(self, now: float, theirs: Address, effects: list[Effect]) -> None:
        self._conflict_check.report(
            now, ours=self.me.address, theirs=theirs, established=self.established, effects=effects
        )

    # Dissemination (SWIM, section 4.1) and exchange.

    def _gossip(self, now: float, effects: list[Effect]) -> None:
        if not len(self._queue):
            self._gossip_at = NEVER
            return
        self._gossip_at = now + self._settings.gossip_period_s
        targets = self._table.pick(
            self._rng, self._settings.gossip_fanout, lambda node_id: self._is_gossip_target(now, node_id)
        )
        # No peers. A joining node receives the whole table, and its arrival restarts the gossip.
        if not targets:
            self._gossip_at = NEVER
        for node_id in targets:
            row = self._table.get(node_id)
            assert row is not None
            updates = self._take_updates(0)
            if not updates:
                return
            effects.append(SendDatagram(row.address, tuple(updates)))

    def _is_gossip_target(self, now: float, node_id: NodeId) -> bool:
        row = self._table.get(node_id)
        if row is None or node_id == self.node_id or row.state is LEFT:
            return False
        if row.state is not DEAD:
            return True
        return bool(row.address.host) and now - self._tombstones[node_id] < self._settings.gossip_to_dead_s

    def _enqueue(self, now: float, update: Update) -> None:
        if not self.established:  # a joining node learns only what the others already know
            return
        self._queue.put(update)
        if self._gossip_at == NEVER:
            self._gossip_at = now + self._rng.random() * self._settings.gossip_period_s

    def _send(self, address: Address, messages: tuple[DatagramMessage, ...], effects: list[Effect]) -> None:
        if len(self._queue):
            messages += tuple(self._take_updates(sum(size_of(message) for message in messages)))
        effects.append(SendDatagram(address, messages))

    def _take_updates(self, used_bytes: int) -> list[Update]:
        settings = self._settings
        available_bytes = settings.datagram_bytes_max - OVERHEAD_BYTES - LIST_HEADER_BYTES - used_bytes
        limit = retransmit_limit(settings.retransmit_mult, self._table.live_count, settings.retransmit_min)
        return self._queue.take(available_bytes, limit)

    def _exchange(self, now: float, effects: list[Effect]) -> None:
        self._exchange_at = self._aligned_deadline(now, self._exchange_interval_s())
        digest, one_in = self._table.digest, self._settings.rest_exchanges
        self._unchanged_exchanges = self._unchanged_exchanges + 1 if digest == self._exchange_digest else 0
        self._exchange_digest = digest
        if self._unchanged_exchanges > one_in and self._unchanged_exchanges % one_in:
            return
        for node_id in self._table.pick(self._rng, 1, self._is_live_other):
            row = self._table.get(node_id)
            assert row is not None
            self._request_compare(row.address, effects)

    def _attempt_rejoin(self, now: float, effects: list[Effect]) -> None:
        """Randomly contact a dead member or the seeds, in case a partition has healed."""
        pause_s = self._settings.rejoin_period_s * (0.8 + 0.4 * self._rng.random())
        self._rejoin_at = self._aligned_deadline(now, pause_s)
        live = self._table.live_count
        lost = len(self._tombstones)
        if self._rng.random() < rejoin_chance(lost=lost, live=live):
            node_id = self._rng.choice(list(self._tombstones))
            row = self._table.get(node_id)
            if row is not None and row.state is DEAD and row.address.host:
                self._request_compare(row.address, effects)
        if self._rng.random() < rejoin_chance(lost=4, live=live):
            effects.append(ContactSeeds())

    def _aligned_deadline(self, now: float, pause_s: float) -> float:
        """Return a time about `pause_s` from now, aligned with the probe schedule."""
        at = self._settings.align_to_phase(now + pause_s, self._settings.rest_periods)
        return at if at > now else now + pause_s

    def _request_compare(self, address: Address, effects: list[Effect]) -> None:
        if self._exchanges_open >= self._settings.exchanges_max:
            self._counters.exchanges_refused += 1
            return
        effects.append(SendStreamRequest(address, self.open_exchange()))

    def _on_compare(self, now: float, m: Compare, source: Address | None, effects: list[Effect]) -> None:
        if m.digest == self._table.digest and self.established:
            effects.append(SendStreamResponse(InSync(self.node_id, self._instance)))
        else:
            effects.append(
                SendStreamResponse(TableSync(self.node_id, self._instance, self._shared_rows(now)))
            )

    def _on_in_sync(self, now: float, m: InSync, source: Address | None, effects: list[Effect]) -> None:
        self._exchanges_open = max(0, self._exchanges_open - 1)
        self._join_through(now, m.source, m.instance, source, effects)

    def _on_push_ack(self, now: float, m: PushAck, source: Address | None, effects: list[Effect]) -> None:
        self._exchanges_open = max(0, self._exchanges_open - 1)
        if m.alive is not None:
            self._apply_alive(now, m.alive, effects)

    def _on_request_failed(
        self, now: float, m: StreamRequestFailed, source: Address | None, effects: list[Effect]
    ) -> None:
        if isinstance(m.request, StreamPing):  # the probe has its own timeout
            return
        self._exchanges_open = max(0, self._exchanges_open - 1)
        self._unchanged_exchanges = 0  # do not skip the next exchange
        self._counters.exchanges_failed += 1

    def _on_table(self, now: float, m: TableSync, source: Address | None, effects: list[Effect]) -> None:
        if m.push:
            self._on_push(now, m, effects)
            return
        self._exchanges_open = max(0, self._exchanges_open - 1)
        self._counters.exchanges_full += 1
        self._merge(now, m.snapshot, effects)
        self._join_through(now, m.source, m.instance, source, effects)
        if not self.established or source is None or m.source == self.node_id:
            return
        missing = self._rows_to_push(now, m.snapshot)
        if len(missing):
            self._exchanges_open += 1
            effects.append(
                SendStreamRequest(source, TableSync(self.node_id, self._instance, missing, push=True))
            )

    def _on_push(self, now: float, m: TableSync, effects: list[Effect]) -> None:
        self._merge(now, m.snapshot, effects)
        me = self.me
        if self.established and not self._leaving:
            alive = Alive(me.node_id, me.incarnation, me.address, me.meta, me.instance)
            effects.append(SendStreamResponse(PushAck(self.node_id, self._instance, alive)))
            return
        effects.append(SendStreamResponse(PushAck(self.node_id, self._instance)))
        pusher = m.snapshot.get(m.source)
        if pusher is not None and not self.established:  # a peer is reachable, so join through it
            self._request_compare(pusher.address, effects)

    def _join_through(
        self, now: float, member: NodeId, instance: int, address: Address | None, effects: list[Effect]
    ) -> None:
        """Complete the join after a member's response, unless an id conflict exists or is being checked."""
        if member == self.node_id:
            if instance != self._instance and address is not None:
                self._start_conflict_check(now, address, self.me.incarnation, effects)
            return
        if not self.established and not self._conflict_check.is_open:
            self._establish(now, effects)

    def _establish(self, now: float, effects: list[Effect]) -> None:
        if self._conflict_check.refused or self._leaving:
            return
        self.established = True
        effects.append(Established())
        me, settings, rng = self.me, self._settings, self._rng
        self._prober.start(now)
        self._exchange_at = now + rng.random() * self._exchange_interval_s()
        self._rejoin_at = now + rng.random() * settings.rejoin_period_s
        self._enqueue(now, Alive(me.node_id, me.incarnation, me.address, me.meta, me.instance))

    def _merge(self, now: float, remote: MemberSnapshot, effects: list[Effect]) -> None:
        """Merge the rows of a peer's table into ours.

        The rows are second-hand, so a suspect row does not count as a confirmation. As in memberlist, a live member
        that the peer considers dead only becomes suspect, so that it can refute.
        """
        for node_id in remote.candidates(self._table):
            row = remote.get(node_id)
            if row is None or node_id in self._excluded:
                continue
            if node_id == self.node_id:
                self._merge_me(now, row, effects)
            elif is_live(row):
                self._apply_alive(now, _alive_message_for(row), effects)
                if row.state is SUSPECT:
                    self._apply_suspect(now, Suspect(ANONYMOUS, node_id, row.incarnation), effects)
            elif row.state is DEAD and is_live(self._table.get(node_id)):
                if row.address.host:
                    self._apply_alive(now, _alive_message_for(row), effects)
                accusation = Suspect(ANONYMOUS, node_id, row.incarnation)
                self._apply_suspect(now, accusation, effects, reported_dead=True)
            else:
                self._merge_tombstone(now, row, remote.ages.get(node_id, 0.0), effects)

    def _merge_me(self, now: float, row: Member, effects: list[Effect]) -> None:
        if row.instance == self._instance or not is_live(row):
            if row.state is not ALIVE:
                self._refute(now, row.incarnation, effects)
        else:
            claim = Alive(row.node_id, row.incarnation, row.address, row.meta, row.instance)
            self._apply_alive_about_self(now, claim, effects)

    def _merge_tombstone(self, now: float, row: Member, age_s: float, effects: list[Effect]) -> None:
        """Merge a tombstone and preserve its age. Otherwise members would pass tombstones around forever."""
        if age_s >= self._settings.tombstone_s:
            return
        current = self._table.get(row.node_id)
        described = (
            row if current is None or is_newer_description(row.version, row.instance, current) else current
        )
        if self._apply_departure(now, row.node_id, row.state, row.incarnation, effects, described):
            self._tombstones[row.node_id] = min(self._tombstones[row.node_id], now - age_s)
            if row.state is LEFT:
                self._enqueue(now, Left(row.node_id, row.incarnation))

    def _rows_to_push(self, now: float, theirs: MemberSnapshot) -> MemberSnapshot:
        """Return our rows that would change the peer's table."""
        rows: dict[NodeId, Member | None] = {}
        for node_id in theirs.candidates(self._table):
            mine = self._table.get(node_id)
            if mine is None:
                continue
            other = theirs.get(node_id)
            if supersedes(other, mine.state, mine.incarnation) or (
                other is None or is_newer_description(mine.version, mine.instance, other)
            ):
                rows[node_id] = mine
        ages = {node_id: now - since for node_id, since in self._tombstones.items() if node_id in rows}
        return MemberSnapshot(EMPTY, rows, ages)

    def _shared_rows(self, now: float) -> MemberSnapshot:
        """Return the table to send to a peer. It omits this node until it is established."""
        snapshot = self.members(now)
        return snapshot if self.established else snapshot.without(self.node_id)

    # Small helpers.

    def _is_live_other(self, node_id: NodeId) -> bool:
        row = self._table.get(node_id)
        return row is not None and (row.state is ALIVE or row.state is SUSPECT) and node_id != self.node_id

    def _is_full(self) -> bool:
        if len(self._table) < self._settings.members_max:
            return False
        self._counters.members_refused += 1
        return True

    def _exchange_interval_s(self) -> float:
        settings = self._settings
        return exchange_interval_s(
            settings.exchange_period_s, self._table.live_count, settings.exchange_large_from
        )

    def check_invariants(self) -> None:
        """Assert that all redundant state is consistent. Used by tests; O(members)."""
        self._table.check_invariants()
        rows = {row.node_id: row for row in self.members(0.0)}
        assert {n for n, row in rows.items() if row.state is SUSPECT} == set(self._suspicions)
        assert {n for n, row in rows.items() if row.state in (DEAD, LEFT)} == set(self._tombstones)
        for row in rows.values():
            assert row.version <= row.incarnation
            assert row.state is not ALIVE or row.version == row.incarnation
        heap = set(self._suspicion_heap)
        assert all((s.deadline, node_id) in heap for node_id, s in self._suspicions.items())

    _HANDLERS: ClassVar[dict[type, Callable[..., None]]] = {
        Ping: _on_ping,
        Ack: _on_ack,
        Nack: _on_nack,
        PingReq: _on_ping_req,
        Alive: _on_alive,
        Suspect: _on_suspect,
        Dead: _on_dead,
        Left: _on_left,
        StreamPing: _on_stream_ping,
        StreamAck: _on_stream_ack,
        Compare: _on_compare,
        InSync: _on_in_sync,
        TableSync: _on_table,
        PushAck: _on_push_ack,
        StreamRequestFailed: _on_request_failed,
    }


def _alive_message_for(row: Member) -> Alive:
    """Rebuild the member's last known `Alive` announcement from its row."""
    return Alive(row.node_id, row.version, row.address, row.meta, row.instance)


def _check_meta_size(meta: bytes, settings: GossipSettings) -> None:
    if len(meta) > settings.meta_bytes_max:
        raise MetaTooLarge(
            f"the metadata has {len(meta)} bytes, but the limit is {settings.meta_bytes_max}; shorten the "
            "labels or queue names"
        )
