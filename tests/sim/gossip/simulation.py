"""Runs many real gossip cores in one process, with virtual time and a simulated network.

The protocol is not modelled: each member is a real `gossip.core.Membership`. Its messages are passed as objects, and
are encoded only to count their bytes, because the codec has its own tests. The network delays, drops and partitions.
Streams are reliable, but cannot cross a partition. The seed determines the whole run.

Members can share one immutable base table, so that 10,000 views of 10,000 members fit into memory.
"""

from __future__ import annotations

import heapq
import math
import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from gossip import codec
from gossip.core import Membership
from gossip.effects import (
    ContactSeeds,
    Effect,
    IdConflictDetected,
    MemberEvent,
    Request,
    Response,
    SendDatagram,
    SendStreamRequest,
    SendStreamResponse,
    StreamRequestFailed,
    TableSync,
)
from gossip.encryption import OVERHEAD_BYTES
from gossip.messages import Address, Member, NodeId, State, WireMember, encode_datagram, size_of
from gossip.settings import GossipSettings
from gossip.table import EMPTY, MemberChange, SharedMemberRows

STREAM_TIMEOUT_S = 5.0
SEEDS = 3


@dataclass
class Network:
    """The behaviour of the network. Times are in seconds, and `loss` is the one-way loss rate of datagrams."""

    loss: float = 0.0
    latency_s: tuple[float, float] = (0.0005, 0.003)
    slow_s: tuple[float, float] = (0.5, 1.5)
    """The extra delay with which a slow member handles each message.

    It always exceeds a healthy probe period of 0.5 s, but rarely a period that local health has extended.
    """


@dataclass
class Traffic:
    datagrams: int = 0
    bytes: int = 0
    streams: int = 0
    stream_bytes: int = 0

    def copy(self) -> Traffic:
        return Traffic(self.datagrams, self.bytes, self.streams, self.stream_bytes)


@dataclass
class Observations:
    """The time at which each observer first saw a change of the watched member."""

    times: dict[int, float] = field(default_factory=dict)


def node_name(index: int) -> NodeId:
    return NodeId(f"n{index:05d}")


def node_address(index: int) -> Address:
    return Address(f"10.{index >> 16 & 255}.{index >> 8 & 255}.{index & 255}", 7946)


def base_of(members: int) -> SharedMemberRows:
    """Return the member table of a cluster in which all members know each other."""
    return SharedMemberRows(
        {
            node_name(i): Member(node_name(i), State.ALIVE, 0, node_address(i), b"", i + 1, 0)
            for i in range(members)
        }
    )


class Simulation:
    """A simulated cluster. `now` is virtual time, and `seed` determines everything random."""

    def __init__(
        self,
        members: int,
        *,
        seed: int,
        settings: GossipSettings | None = None,
        network: Network | None = None,
        known: bool = True,
        slow: Iterable[int] = (),
    ) -> None:
        """Create the members. With `known`, they are established and know each other; otherwise `start`
        starts them.
        """
        self.now = 0.0
        self.settings = settings or GossipSettings()
        self.network = network or Network()
        self.traffic = Traffic()
        self.rng = random.Random(seed)
        self.slow = frozenset(slow)
        self.up = [True] * members
        self.side = [0] * members
        self.wakes_at = [0.0] * members
        self.false_suspicions = 0  # events about members that are running and reachable
        self.false_deaths = 0
        # Accusations of healthy members, by whether the accuser is slow.
        self.accusations_by: dict[bool, int] = {False: 0, True: 0}
        self.watched: dict[tuple[NodeId, MemberChange], Observations] = {}
        self.conflicts: list[IdConflictDetected] = []
        self.events = 0
        self._serial = 0
        self._heap: list[tuple[float, int, int, object, object]] = []
        self._due = [math.inf] * members
        self._base = base_of(members) if known else EMPTY
        self._row_bytes = size_of(_record(node_name(members - 1)))
        self._addresses = [node_address(i) for i in range(members)]
        self._index = {address: i for i, address in enumerate(self._addresses)}
        self.cores = [self._core(i) for i in range(members)]
        if known:
            for i, core in enumerate(self.cores):
                self._perform(i, core.establish(0.0))

    def _core(self, index: int) -> Membership:
        return Membership(
            node_id=node_name(index),
            address=node_address(index),
            meta=b"",
            instance=index + 1,
            settings=self.settings,
            rng=random.Random(self.rng.getrandbits(64)),
            base=self._base,
        )

    # Methods for scenarios.

    def run(self, until: float, *, stop: Callable[[], bool] | None = None) -> bool:
        """Advance time to `until`, checking `stop` after each event. Return whether `stop` became true."""
        heap = self._heap
        while heap and heap[0][0] <= until:
            when, _, index, what, whom = heapq.heappop(heap)
            self.now = when
            self._step(index, what, whom)
            if stop is not None and stop():
                return True
        self.now = until
        return stop is not None and stop()

    def start(self, index: int, seeds: Iterable[int] = ()) -> None:
        """Start a member of a cluster that was made with `known=False`."""
        core = self.cores[index]
        calls = [i for i in seeds if i != index]
        if not calls:
            self._perform(index, core.establish(self.now))
        for i in calls:
            self._perform(index, [SendStreamRequest(node_address(i), core.open_exchange())])

    def crash(self, index: int) -> None:
        self.up[index] = False

    def pause(self, index: int, seconds: float) -> None:
        """Pause a member as SIGSTOP would. Its timers and incoming messages wait until it resumes."""
        self.wakes_at[index] = self.now + seconds

    def restart(self, index: int, seeds: Iterable[int]) -> None:
        """Restart a member with the same id and an empty state."""
        self._base = EMPTY
        self.up[index] = True
        core = self._core(index)
        core._instance = 10**6 + self._serial  # another process
        self.cores[index] = core
        self._due[index] = math.inf
        self.start(index, seeds)

    def act(self, index: int, effects: list[Effect]) -> None:
        """Perform the effects of a direct call to a core, such as `announce`."""
        self._perform(index, effects)

    def cut(self, sides: Callable[[int], int]) -> None:
        """Partition the network by the side of each member. `lambda _: 0` heals it."""
        self.side = [sides(i) for i in range(len(self.cores))]

    def watch(self, member: int, change: MemberChange) -> Observations:
        """Record when each observer first sees this change of the member."""
        return self.watched.setdefault((node_name(member), change), Observations())

    def running(self) -> list[Membership]:
        return [core for core, up in zip(self.cores, self.up, strict=True) if up]

    def agree(self) -> bool:
        """Return whether all running members have the same table, in which exactly the running members are live."""
        running = self.running()
        return all(core.live_count == len(running) for core in running) and (
            len({core.digest for core in running}) == 1
        )

    # Internals.

    def _push(self, when: float, index: int, what: object, whom: object) -> None:
        self._serial += 1
        heapq.heappush(self._heap, (when, self._serial, index, what, whom))

    def _delay(self, index: int) -> float:
        low, high = self.network.latency_s
        delay = low + (high - low) * self.rng.random()
        if index in self.slow:
            low, high = self.network.slow_s
            delay += low + (high - low) * self.rng.random()
        return delay

    def _step(self, index: int, what: object, whom: object) -> None:
        if self.wakes_at[index] > self.now:
            if what is None and self._due[index] != whom:
                return
            self._push(self.wakes_at[index], index, what, whom)
        elif what is None:
            if self._due[index] != whom or not self.up[index]:
                return  # rescheduled meanwhile
            self._due[index] = math.inf
            self._tick(index)
        elif self.up[index]:
            self.events += 1
            core = self.cores[index]
            if type(what) is tuple:
                if self.side[index] == self.side[self._index[whom]]:  # type: ignore[index]
                    for message in what:
                        self._perform(index, core.handle(self.now, message, whom), arm=False)  # type: ignore[arg-type]
                    self._arm(index)
            elif type(what) is _Request:
                self._serve(index, what)
            else:
                assert type(what) is _Outcome
                self._perform(index, core.handle(self.now, what.event, what.address))
        elif type(what) is _Request:
            self._push(self.now, what.asker, _Outcome(StreamRequestFailed(what.request), None), None)

    def _tick(self, index: int) -> None:
        core = self.cores[index]
        deadline = core.next_deadline()
        if deadline is not None and deadline <= self.now:
            self.events += 1
            probed, before = core.probed, core.totals.accusations
            effects = core.on_tick(self.now)
            if core.totals.accusations != before and probed is not None:
                target = int(probed[1:])
                if self.up[target] and target not in self.slow and self.side[target] == self.side[index]:
                    self.accusations_by[index in self.slow] += 1
            self._perform(index, effects)
        else:
            self._arm(index)

    def _arm(self, index: int) -> None:
        deadline = self.cores[index].next_deadline()
        if deadline is not None and deadline < self._due[index]:
            self._due[index] = deadline
            self._push(deadline, index, None, deadline)

    def _perform(self, index: int, effects: Iterable[Effect], *, arm: bool = True) -> None:
        for effect in effects:
            kind = type(effect)
            if kind is SendDatagram:
                self._send(index, effect)  # type: ignore[arg-type]
            elif kind is MemberEvent:
                self._note(index, effect)  # type: ignore[arg-type]
            elif kind is SendStreamRequest:
                self._ask(index, effect.address, effect.request)  # type: ignore[union-attr]
            elif kind is ContactSeeds:
                seed = self.rng.randrange(SEEDS)
                if seed != index:
                    self._ask(index, node_address(seed), self.cores[index].open_exchange())
            elif kind is IdConflictDetected:
                self.conflicts.append(effect)  # type: ignore[arg-type]
            else:
                assert kind is not SendStreamResponse
        if arm:
            self._arm(index)

    def _send(self, index: int, effect: SendDatagram) -> None:
        self.traffic.datagrams += 1
        self.traffic.bytes += len(encode_datagram(effect.messages)) + OVERHEAD_BYTES
        if self.network.loss and self.rng.random() < self.network.loss:
            return
        target = self._index.get(effect.address)
        if target is not None:
            self._push(self.now + self._delay(target), target, effect.messages, self._addresses[index])

    def _ask(self, index: int, address: Address, request: Request) -> None:
        self.traffic.streams += 1
        self.traffic.stream_bytes += self._stream_bytes(request)
        target = self._index[address]
        if self.side[index] != self.side[target]:
            self._push(self.now + STREAM_TIMEOUT_S, index, _Outcome(StreamRequestFailed(request), None), None)
            return
        self._push(self.now + self._delay(target), target, _Request(index, request), None)

    def _serve(self, index: int, what: _Request) -> None:
        effects = self.cores[index].handle(self.now, what.request)
        for effect in effects:
            if isinstance(effect, SendStreamResponse):
                self.traffic.stream_bytes += self._stream_bytes(effect.response)
                outcome = _Outcome(effect.response, self._addresses[index])
                self._push(self.now + self._delay(what.asker), what.asker, outcome, None)
        self._perform(index, [effect for effect in effects if not isinstance(effect, SendStreamResponse)])

    def _stream_bytes(self, message: Request | Response) -> int:
        if isinstance(message, TableSync):
            rows = len(message.snapshot.base.ids) + message.snapshot.changed_count
            return rows * self._row_bytes + OVERHEAD_BYTES
        return len(codec.encode(message)) + OVERHEAD_BYTES

    def _note(self, index: int, event: MemberEvent) -> None:
        member = event.member.node_id
        heard = self.watched.get((member, event.change))
        if heard is not None:
            heard.times.setdefault(index, self.now)
        if event.change is MemberChange.SUSPECTED or event.change is MemberChange.FAILED:
            target = int(member[1:])
            if self.up[target] and self.side[target] == self.side[index]:
                if event.change is MemberChange.FAILED:
                    self.false_deaths += 1
                else:
                    self.false_suspicions += 1


@dataclass(frozen=True, slots=True)
class _Request:
    asker: int
    request: Request


@dataclass(frozen=True, slots=True)
class _Outcome:
    event: Response | StreamRequestFailed
    address: Address | None


def _record(name: NodeId) -> WireMember:
    return WireMember(name, State.ALIVE, 0, Address("10.255.255.255", 7946), b"", 1 << 40, 0)
