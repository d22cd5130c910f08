"""Tracks the peer connections of one node, and delivers their events to the handlers."""

from __future__ import annotations

import asyncio
import contextvars
import logging
import random
import time
from collections.abc import Callable
from typing import Any

from node.identity.node_roles import NodeRole
from node.peers.access import PeerAccess
from node.peers.connection import PeerConnection, PeerSocket
from node.peers.settings import PeerSettings, TrafficClass
from node.peers.status import PeerConnectionStatus
from node.peers.wire import CHANNEL_CLOSED, CHANNEL_MARK, split_by_channel
from node.system.beat import next_beat

log = logging.getLogger(__name__)

OnFrames = Callable[[str, list[bytes]], None]
OnUp = Callable[[str], None]
OnDown = Callable[[str, str], None]


class _Handlers:
    """The callbacks for one traffic class."""

    def __init__(self, context: contextvars.Context | None) -> None:
        self.context = context  # in which they run; None for the main channel
        self.on_frames: OnFrames | None = None
        self.on_up: list[OnUp] = []
        self.on_down: list[OnDown] = []


class PeerPair:
    """The connection or dialling state for one peer and traffic class."""

    def __init__(self, peer: str, cls: TrafficClass) -> None:
        self.peer = peer
        self.cls = cls
        self.wanted: set[bytes] = set()  # the prefixes of the channels that want the connection
        self.link: PeerConnection | None = None
        self.last: PeerConnection | None = None  # its counters are shown when it is down
        self.last_error = ""
        self.waiters: list[asyncio.Future[None]] = []
        self.dialler: asyncio.Task[None] | None = None
        self.hello_answered: asyncio.Future[None] | None = None  # set while our hello awaits its reply
        self.hurry = asyncio.Event()  # dial now: no more backoff
        self.failures = 0
        self.without = ""
        self.dials = 0
        self.dropped_frames = 0


class ConnectionTable:
    """Holds at most one connection per peer and traffic class. `redial` is called after one goes down."""

    def __init__(
        self,
        *,
        settings: PeerSettings,
        access: PeerAccess,
        rng: random.Random,
        is_far: Callable[[str], bool],
        redial: Callable[[PeerPair], None],
    ) -> None:
        self._settings = settings
        self._access = access
        self._rng = rng
        self._is_far = is_far
        self._redial = redial
        self.addresses: dict[str, str] = {}
        self.pairs: dict[tuple[str, TrafficClass], PeerPair] = {}
        self.channels: dict[bytes, dict[TrafficClass, _Handlers]] = {}  # by frame prefix
        self.handlers = self.open_channel(b"")
        self._ticker: asyncio.TimerHandle | None = None
        self._ping_interval_s_max = max(self._settings.limits(cls).ping_interval_s for cls in TrafficClass)
        self.closing = False
        self.handler_errors = 0

    def open_channel(self, prefix: bytes) -> dict[TrafficClass, _Handlers]:
        """Return the empty handlers of a new channel. They will run in the caller's context."""
        context = contextvars.copy_context() if prefix else None
        handlers = self.channels[prefix] = {cls: _Handlers(context) for cls in TrafficClass}
        return handlers

    def close(self) -> None:
        """Stop the timer, cancel all dials and take all connections down."""
        if self._ticker is not None:
            self._ticker.cancel()
        for pair in list(self.pairs.values()):
            if pair.dialler is not None:
                pair.dialler.cancel()
            if pair.link is not None:
                self.down(pair.link, "this node is shutting down")
            self.release_waiters(pair)

    def pair(self, peer: str, cls: TrafficClass) -> PeerPair:
        pair = self.pairs.get((peer, cls))
        if pair is None:
            pair = self.pairs[peer, cls] = PeerPair(peer, cls)
        return pair

    def drop_if_unused(self, pair: PeerPair) -> None:
        unused = pair.link is None and pair.dialler is None and not pair.wanted and not pair.waiters
        if unused and pair.peer not in self.addresses:
            self.pairs.pop((pair.peer, pair.cls), None)

    def up(self, link: PeerConnection) -> None:
        pair = self.pair(link.peer, link.cls)
        assert pair.link is None
        pair.link = pair.last = link
        if self._is_far(link.peer):
            link.use_cross_region_settings(self._settings)
        pair.last_error = pair.without = ""
        self._access.clear_refusals(link.peer)
        log.info(
            "link up",
            extra={"event": "links.up", "peer": link.peer, "cls": str(link.cls), "outgoing": link.outgoing},
        )
        self.release_waiters(pair)
        for handlers in list(self.channels.values()):
            self._notify_up(handlers[link.cls], link.peer)

    def down(self, link: PeerConnection, reason: str) -> None:
        """Take a connection down and notify the handlers. Repeated calls have no effect."""
        pair = self.pairs.get((link.peer, link.cls))
        if pair is None or pair.link is not link:
            return
        pair.link = None
        pair.last_error = reason
        link.close(reason)
        if asyncio.get_running_loop().time() - link.up_since >= self._settings.steady_s:
            pair.failures = 0
        log.info(
            "link down",
            extra={"event": "links.down", "peer": link.peer, "cls": str(link.cls), "reason": reason},
        )
        for handlers in list(self.channels.values()):
            self._notify_down(handlers[link.cls], link.peer, reason)
        self._redial(pair)
        self.drop_if_unused(pair)

    def _notify_up(self, handlers: _Handlers, peer: str) -> None:
        for on_up in handlers.on_up:
            self._call(handlers, on_up, peer)

    def _notify_down(self, handlers: _Handlers, peer: str, reason: str) -> None:
        for on_down in handlers.on_down:
            self._call(handlers, on_down, peer, reason)

    def _frames(self, link: PeerConnection, frames: list[bytes]) -> None:
        for frame in frames:
            if frame[:1] == CHANNEL_MARK:
                break
        else:
            if frames:
                self._deliver(link, self.handlers, frames)
                return
        # An empty list announces that a large frame is arriving, and its channel is not known yet.
        by_channel = split_by_channel(frames) if frames else dict.fromkeys(self.channels, frames)
        for prefix, some in by_channel.items():
            if (handlers := self.channels.get(prefix)) is None:
                continue
            if not prefix or CHANNEL_CLOSED not in some:
                self._deliver(link, handlers, some)
                continue
            for frame in some:
                if frame != CHANNEL_CLOSED:
                    self._deliver(link, handlers, [frame])
                elif link.up:
                    self._notify_down(handlers[link.cls], link.peer, "the partition has stopped on that node")
                    self._notify_up(handlers[link.cls], link.peer)

    def _deliver(
        self, link: PeerConnection, handlers: dict[TrafficClass, _Handlers], frames: list[bytes]
    ) -> None:
        on_frames = handlers[link.cls].on_frames
        if on_frames is not None and link.up:
            self._call(handlers[link.cls], on_frames, link.peer, frames)

    def _call(self, handlers: _Handlers, handler: Callable[..., None], *arguments: Any) -> None:
        """Call a handler and log any exception, so that it does not end the connection."""
        try:
            if handlers.context is None:
                handler(*arguments)
            else:
                handlers.context.copy().run(handler, *arguments)
        except Exception:
            self.handler_errors += 1
            log.exception("a peer connection handler failed", extra={"event": "links.handler_failed"})

    def release_waiters(self, pair: PeerPair) -> None:
        waiters, pair.waiters = pair.waiters, []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    def unreachable_reason(self, peer: str) -> str:
        if self.closing:
            return "this node is shutting down"
        if peer in self._access.refused:
            return "it was removed from the cluster"
        if self._access.is_partitioned_from(peer):
            return f"this node {self._access.partition_reason}"
        return "" if peer in self.addresses else "its address is not known"

    def status(self, pair: PeerPair) -> PeerConnectionStatus:
        shown = pair.link or pair.last
        return PeerConnectionStatus(
            peer=pair.peer,
            cls=pair.cls,
            up=pair.link is not None,
            wanted=bool(pair.wanted),
            outgoing=shown is not None and shown.outgoing,
            address=self.addresses.get(pair.peer),
            rtt_s=None if pair.link is None else pair.link.rtt_s,
            queued_bytes=0 if pair.link is None else pair.link.send_queue.queued_bytes,
            queued_bytes_peak=0 if shown is None else shown.send_queue.peak_bytes,
            sent_frames=0 if shown is None else shown.send_queue.written_frames,
            sent_bytes=0 if shown is None else shown.sent_bytes,
            received_frames=0 if shown is None else shown.received_frames,
            received_bytes=0 if shown is None else shown.received_bytes,
            unknown_messages=0 if shown is None else shown.unknown_messages,
            dropped_frames=pair.dropped_frames,
            dials=pair.dials,
            connected_at=None if pair.link is None else pair.link.connected_at,
            version="" if shown is None else shown.peer_version,
            last_error=pair.last_error,
        )

    def make_link(
        self,
        peer: str,
        cls: TrafficClass,
        *,
        name: str,
        outgoing: bool,
        address: str,
        instance: str,
        version: str,
        role: NodeRole | None,
        socket: PeerSocket,
        greeting: bytes | None,
    ) -> PeerConnection:
        return PeerConnection(
            peer=peer,
            cls=cls,
            name=name,
            outgoing=outgoing,
            address=address,
            peer_instance=instance,
            peer_version=version,
            peer_role=role,
            settings=self._settings,
            socket=socket,
            on_frames=self._frames,
            greeting=greeting,
            now=asyncio.get_running_loop().time(),
            wall=time.time(),
            phase=self._rng.random(),
        )

    def start_ticking(self) -> None:
        if self._ticker is None:
            self._tick()

    def _tick(self) -> None:
        """Check all connections for due pings, silence and idleness, using a single timer."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        within_s = self._ping_interval_s_max
        for pair in list(self.pairs.values()):
            link = pair.link
            if link is None:
                continue
            reason = link.tick(now)
            within_s = min(within_s, link.tick_within_s)
            if (
                reason is None
                and link.outgoing
                and not pair.wanted
                and now - link.used_at > self._settings.idle_s
            ):
                reason = "it was idle"
            if reason is not None:
                self.down(link, reason)
        self._ticker = loop.call_at(next_beat(loop, within_s), self._tick)
