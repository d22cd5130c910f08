"""Simulates TCP peer connections in virtual time, with the interface of `node.links.mesh.Mesh`.

A connection delivers in order and loses nothing until it breaks. Data that a partition blocks arrives when the
partition heals, if the connection still exists.

Each end detects a lost connection separately: at once if the other process died, after several unanswered pings in a
partition, and later if its own process was stopped.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from contextvars import copy_context
from typing import Any

from node.errors import Unavailable
from node.peers.settings import PeerSettings, TrafficClass
from tests.sim.coordinator.runtime.processes import Process

PATIENCE_S = {TrafficClass.RAFT: 1.5, TrafficClass.TASK: 3.0, TrafficClass.API: 3.0}
TICK_S = 0.2

Listen = Callable[[str, str, TrafficClass, bytes], None]


class Link:
    """One peer connection. An end stays `open` until its kernel learns that the connection is gone."""

    def __init__(self, one: SimMesh, other: SimMesh, cls: TrafficClass, now: float) -> None:
        self.cls = cls
        self.meshes = {one.node_id: one, other.node_id: other}
        self.peer_of = {one.node_id: other.node_id, other.node_id: one.node_id}
        self.open = dict.fromkeys(self.meshes, True)
        self.heard_at = dict.fromkeys(self.meshes, now)
        self.free_at = dict.fromkeys(self.meshes, now)  # The earliest time of each end's next packet.
        # Packets for each end that a partition blocks.
        self.held: dict[str, list[Any]] = {name: [] for name in self.meshes}
        self.filling: dict[str, tuple[float, list[bytes]]] = {}

    @property
    def whole(self) -> bool:
        return all(self.open.values())


class SimNet:
    """The simulated network, with all its connections and faults."""

    def __init__(self, rng: random.Random, voters: set[str], listen: Listen) -> None:
        self.rng = rng
        self.voters = voters
        self.meshes: dict[str, SimMesh] = {}
        self.links: dict[tuple[str, str, TrafficClass], Link] = {}
        self.cuts: set[tuple[str, str]] = set()
        self.calm = False
        self.slowness = 1.0
        self.way_s: Callable[[str, str], float] = lambda sender, to: 0.0
        """Returns the additional one-way delay between two nodes in different regions."""
        self.catch: tuple[int, Callable[[Link, str], None]] | None = None
        """A one-time (tag, action) trap. The action gets the connection and sender of the next task message with the
        tag.
        """
        self.listen = listen
        self._connect_at: dict[tuple[str, str, TrafficClass], float] = {}
        self._loop = asyncio.get_running_loop()
        self._nobody = copy_context()
        """The context of packets in flight, which belong to no process."""

    def start(self) -> None:
        self._at(self._loop.time() + TICK_S, self._tick)

    def _at(self, when: float, callback: Callable[..., None], *args: Any) -> None:
        self._loop.call_at(when, callback, *args, context=self._nobody)

    # ---- faults

    def cut(self, sender: str, to: str) -> None:
        """Block traffic in one direction until the partition is healed."""
        self.cuts.add((sender, to))

    def isolate(self, node: str, *, outgoing: bool = True, incoming: bool = True) -> None:
        for other in self.meshes:
            if other != node:
                if outgoing:
                    self.cut(node, other)
                if incoming:
                    self.cut(other, node)

    def heal(self) -> None:
        self.cuts.clear()
        for link in self.links.values():
            for end in link.held:
                self._release(link, end)

    def heal_one(self, sender: str, to: str) -> None:
        """Heal one direction, and deliver its blocked packets."""
        self.cuts.discard((sender, to))
        for link in self.links.values():
            if link.peer_of.get(to) == sender:
                self._release(link, to)

    def _release(self, link: Link, end: str) -> None:
        held, link.held[end] = link.held[end], []
        for item in held:
            self._depart(link, link.peer_of[end], item)

    def reset(self, link: Link) -> None:
        """Break a connection and drop its packets in flight. Both ends are notified shortly afterwards."""
        for end in link.open:
            self._close_end(link, end, "connection reset", self._delay())

    def gone(self, node: str, *, silently: bool) -> None:
        """Close the connections of a dead process. With `silently`, its machine died, so peers are not notified."""
        for link in list(self.links.values()):
            if link.open.get(node):
                link.open[node] = False
                peer = link.peer_of[node]
                if not silently:
                    sent_at, frames = link.filling.get(peer, (0.0, []))
                    if sent_at == self._loop.time() and self.rng.random() < 0.5:
                        frames.clear()
                    self._depart(link, node, None)

    # ---- connections

    def _pairs(self) -> list[tuple[str, str, TrafficClass]]:
        names = sorted(self.meshes)
        pairs = []
        for number, one in enumerate(names):
            for other in names[number + 1 :]:
                both = (one in self.voters) + (other in self.voters)
                if both:
                    pairs += [(one, other, TrafficClass.TASK), (one, other, TrafficClass.API)]
                if both == 2:
                    pairs.append((one, other, TrafficClass.RAFT))
        return pairs

    def _tick(self) -> None:
        self._at(self._loop.time() + TICK_S, self._tick)
        now = self._loop.time()
        for key in self._pairs():
            one, other, _ = key
            link = self.links.get(key)
            if link is not None:
                self._look_at(link, now)
            if link is None or not link.whole:
                if not self._reachable(one, other):
                    self._connect_at.pop(key, None)
                elif key not in self._connect_at:
                    self._connect_at[key] = now + self.rng.random() * (0.1 if self.calm else 0.6)
                elif self._connect_at[key] <= now:
                    del self._connect_at[key]
                    self._connect(key, now)

    def _reachable(self, one: str, other: str) -> bool:
        return (
            self.meshes[one].process.alive
            and self.meshes[other].process.alive
            and not self.meshes[one].process.stopped
            and not self.meshes[other].process.stopped
            and (one, other) not in self.cuts
            and (other, one) not in self.cuts
        )

    def _look_at(self, link: Link, now: float) -> None:
        for end, is_open in link.open.items():
            peer = link.peer_of[end]
            if not is_open:
                continue
            if link.whole and self._reachable(end, peer):
                link.heard_at[end] = now
            elif link.meshes[end].process.stopped:
                link.heard_at[end] = max(link.heard_at[end], now - PATIENCE_S[link.cls] + 1.0)
            elif now - link.heard_at[end] > PATIENCE_S[link.cls]:
                self._close_end(link, end, "no answer to pings", 0.0)
                self._depart(link, end, None)

    def _connect(self, key: tuple[str, str, TrafficClass], now: float) -> None:
        one, other, cls = key
        old = self.links.get(key)
        link = self.links[key] = Link(self.meshes[one], self.meshes[other], cls, now)
        for end in (one, other):
            if old is not None and old.meshes[end] is link.meshes[end]:
                self._close_end(old, end, "replaced", 0.0)
                link.free_at[end] = old.free_at[end]
            at = self._next_at(link, end, self._delay())
            link.meshes[end].process.deliver_at(at, link.meshes[end].take_up, link, link.peer_of[end])

    def _close_end(self, link: Link, end: str, reason: str, delay: float) -> None:
        if link.open[end]:
            link.open[end] = False
            mesh = link.meshes[end]
            at = self._next_at(link, end, delay)
            mesh.process.deliver_at(at, mesh.take_down, link, link.peer_of[end], reason)

    def _next_at(self, link: Link, end: str, delay: float) -> float:
        at = link.free_at[end] = max(self._loop.time() + delay, link.free_at[end] + 1e-7)
        return at

    def _delay(self) -> float:
        rng = self.rng
        if self.calm:
            return rng.uniform(0.0002, 0.001)
        delay = rng.uniform(0.0002, 0.004)
        if rng.random() < 0.03:
            delay += rng.uniform(0.0, 0.3)  # a packet was lost and sent again
        return delay * self.slowness

    # ---- packets

    def send(self, link: Link, sender: str, frame: bytes) -> None:
        """Send a frame from an end whose process considers the connection to be up."""
        to = link.peer_of[sender]
        if (
            self.catch is not None
            and link.cls is TrafficClass.TASK
            and frame[1] == self.catch[0]
            and link.whole
        ):
            act = self.catch[1]
            self.catch = None
            act(link, sender)
            if not link.whole:
                return
        filling = link.filling.get(to)
        if filling is not None and filling[0] == self._loop.time():
            filling[1].append(frame)
            return
        frames = [frame]
        link.filling[to] = (self._loop.time(), frames)
        self._depart(link, sender, frames)

    def _depart(self, link: Link, sender: str, item: list[bytes] | None) -> None:
        """Transmit a list of frames, or the end of the stream if `item` is None."""
        to = link.peer_of[sender]
        if (sender, to) in self.cuts or link.held[to]:
            link.held[to].append(item)
            return
        self._at(
            self._next_at(link, to, self._delay() + self.way_s(sender, to)), self._arrive, link, to, item
        )

    def _arrive(self, link: Link, to: str, item: list[bytes] | None) -> None:
        sender = link.peer_of[to]
        if not link.open[to] or not link.meshes[to].process.alive:
            return
        if (sender, to) in self.cuts or link.held[to]:
            link.held[to].append(item)
            return
        now = self._loop.time()
        mesh = link.meshes[to]
        if item is None:
            link.open[to] = False
            mesh.process.deliver_at(
                max(now, link.free_at[to]), mesh.take_down, link, sender, "closed by the peer"
            )
            return
        mesh.process.deliver_at(now, mesh.take_frames, link, sender, item)


class SimMesh:
    """The mesh of one process, with the methods that `Calls`, `MeshTransport` and `MeshTaskLinks` need."""

    version = "sim"

    def __init__(self, net: SimNet, process: Process, node_id: str) -> None:
        self.settings = PeerSettings()
        self.node_id = node_id
        self.process = process
        self._net = net
        self._links: dict[tuple[str, TrafficClass], Link] = {}
        self._frames: dict[TrafficClass, Any] = {}
        self._ups: dict[TrafficClass, list[Any]] = {cls: [] for cls in TrafficClass}
        self._downs: dict[TrafficClass, list[Any]] = {cls: [] for cls in TrafficClass}
        self._waiting: dict[tuple[str, TrafficClass], list[asyncio.Future[None]]] = {}

    def handle(
        self, cls: TrafficClass, *, on_frames: Any = None, on_up: Any = None, on_down: Any = None
    ) -> None:
        if on_frames is not None:
            self._frames[cls] = on_frames
        if on_up is not None:
            self._ups[cls].append(on_up)
        if on_down is not None:
            self._downs[cls].append(on_down)

    def send(self, peer: str, cls: TrafficClass, frame: bytes) -> bool:
        link = self._links.get((peer, cls))
        if link is None:
            return False
        if cls is TrafficClass.TASK and not self._net.calm and self._net.rng.random() < 0.003:
            return False  # The send buffer is full.
        if self.process.alive and link.open[self.node_id]:
            self._net.send(link, self.node_id, frame)
        return True

    async def send_with_backpressure(self, peer: str, cls: TrafficClass, frame: bytes) -> bool:
        return self.send(peer, cls, frame)

    def is_up(self, peer: str, cls: TrafficClass) -> bool:
        return (peer, cls) in self._links

    async def wait_up(self, peer: str, cls: TrafficClass, *, timeout_s: float) -> None:
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.setdefault((peer, cls), []).append(future)
        try:
            async with asyncio.timeout(timeout_s):
                await future
        except TimeoutError:
            raise Unavailable(f"no link to {peer}; nothing was sent") from None

    def role_of(self, peer: str, cls: TrafficClass) -> None:
        """Return None, because the simulation has no certificates."""

    def rejection_reason(self, peer: str, cls: TrafficClass) -> str:
        """Return "", because every simulated node knows all members and rejects none."""
        return ""

    def peers_up(self, cls: TrafficClass) -> list[str]:
        return [peer for peer, of in self._links if of is cls]

    def want(self, peer: str, cls: TrafficClass, wanted: bool = True) -> None:
        """Do nothing, because the network connects nodes automatically."""

    def set_address(self, peer: str, address: str) -> None:
        """Do nothing, because addresses never change."""

    def address_of(self, peer: str) -> str | None:
        return peer

    # ---- network callbacks, which run as steps of the process

    def take_up(self, link: Link, peer: str) -> None:
        self._links[peer, link.cls] = link
        for future in self._waiting.pop((peer, link.cls), ()):
            if not future.done():
                future.set_result(None)
        for on_up in self._ups[link.cls]:
            on_up(peer)

    def take_down(self, link: Link, peer: str, reason: str) -> None:
        if self._links.get((peer, link.cls)) is link:
            del self._links[peer, link.cls]
            for on_down in self._downs[link.cls]:
                on_down(peer, reason)

    def take_frames(self, link: Link, peer: str, frames: list[bytes]) -> None:
        if self._links.get((peer, link.cls)) is link and link.cls in self._frames:
            for frame in frames:
                self._net.listen(peer, self.node_id, link.cls, frame)
            self._frames[link.cls](peer, frames)
