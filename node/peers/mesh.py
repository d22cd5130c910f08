"""Dials, accepts and tracks the peer connections of one node.

There is at most one connection per pair of nodes and traffic class. Either side dials when it wants one, and
`dial_conflicts.py` decides if both did. A lost connection is redialled with backoff for as long as it is wanted.

For each peer, handlers see the sequence up, frames…, down, up, …. They run on the event loop and must not block. The
mesh does not interpret frames.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
import secrets
import ssl
import time
from collections.abc import Callable, Collection, Coroutine
from typing import Any, Final

from aiohttp import web

from node.beat import next_beat
from node.errors import Unavailable
from node.identity.node_roles import NodeRole, may_send
from node.identity.tls_contexts import PeerName, peer_name
from node.peers import dial_conflicts, wire
from node.peers.admission import PeerAdmission
from node.peers.connection import CONNECTION_ERRORS, PeerConnection, PeerSocket
from node.peers.hello import (
    HelloMalformed,
    PeerHello,
    PeerRefusal,
    PeerWelcome,
    check_hello,
    decode_hello,
    decode_refusal,
    decode_welcome,
    explain_refusal,
    protocol_of,
    removed_text,
    wrong_node,
)
from node.peers.port import ClusterPort, Handler
from node.peers.port_client import DialTimedOut, PortClient, dial_timeout, explain_dial_error
from node.peers.settings import PeerSettings, TrafficClass
from node.peers.status import MeshStats, PeerConnectionStatus

log = logging.getLogger(__name__)

OnFrames = Callable[[str, list[bytes]], None]
OnUp = Callable[[str], None]
OnDown = Callable[[str, str], None]

LINK_PATH = "/cluster/link"
_ADMISSION_POLL_S: Final = 0.5
"""The polling interval while `PeerAdmission` postpones a redial. Opening admission ends the wait immediately."""
_PARTITION_DELAY_S: Final = 5.0
"""How long a node in a simulated partition stalls a dial before rejecting it.

Without the delay, peers would repeat TLS handshakes constantly, which a real outage does not cause.
"""
_PERMANENT_REFUSALS: Final = frozenset({"cluster", "protocol", "same_node", "certificate", "removed", "role"})
"""Refusal codes that need an operator's attention. Each is logged once per peer."""


class _Handlers:
    """The callbacks for one traffic class."""

    def __init__(self) -> None:
        self.on_frames: OnFrames | None = None
        self.on_up: list[OnUp] = []
        self.on_down: list[OnDown] = []


class _Pair:
    """The connection or dialling state for one peer and traffic class."""

    def __init__(self, peer: str, cls: TrafficClass) -> None:
        self.peer = peer
        self.cls = cls
        self.wanted = False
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


class _DialFailed(Exception):
    """A failed dial. With `at_once`, nothing is wrong and the dial is simply repeated."""

    def __init__(self, text: str, *, at_once: bool = False) -> None:
        super().__init__(text)
        self.at_once = at_once


class Mesh:
    """Manages this node's cluster port and all its peer connections."""

    def __init__(
        self,
        *,
        node_id: str,
        cluster_id: str,
        version: str,
        server_tls: ssl.SSLContext | None,
        client_tls: ssl.SSLContext | None,
        settings: PeerSettings | None = None,
        rng: random.Random | None = None,
    ) -> None:
        """Create the mesh with both TLS contexts or neither. Without TLS, any client can impersonate any node."""
        if (server_tls is None) != (client_tls is None):
            raise ValueError("a mesh has both TLS contexts or none")
        self.node_id = node_id
        self.cluster_id = cluster_id
        self.version = version
        self.settings = settings or PeerSettings()
        self.tls = server_tls is not None
        self._message_bytes_max = self.settings.message_bytes_max + wire.MESSAGE_OVERHEAD_BYTES
        self.client = PortClient(client_tls, message_bytes_max=self._message_bytes_max)
        """The client for other nodes' cluster ports, which also sends single HTTP requests."""
        self._port = ClusterPort(server_tls, self.settings)
        self._port.add_route("GET", LINK_PATH, self._accept)
        self._rng = rng or random.Random(secrets.randbits(128))  # noqa: S311 - backoff jitter
        self._instance = secrets.token_hex(8)
        self._addresses: dict[str, str] = {}
        self._pairs: dict[tuple[str, TrafficClass], _Pair] = {}
        self._refused: set[str] = set()
        self.is_far: Callable[[str], bool] | None = None
        """Whether a peer is in another region. It is checked when a connection comes up."""
        self._is_trusted: Callable[[bytes], bool] | None = None  # once a CA was replaced
        self._admission: PeerAdmission | None = None
        self._allowed_peers: frozenset[str] | None = None  # the only peers during a simulated partition
        self._partition_reason = ""
        self._abandoned: list[PeerConnection] = []
        self._partition_changed = asyncio.Event()
        self._logged_refusals: set[tuple[str, str]] = set()  # logged refusals by peers that still apply
        self._handlers = {cls: _Handlers() for cls in TrafficClass}
        self._background: set[asyncio.Task[None]] = set()
        self._ticker: asyncio.TimerHandle | None = None
        self._failure: asyncio.Future[None] | None = None
        self._ping_interval_s_max = max(self.settings.limits(cls).ping_interval_s for cls in TrafficClass)
        self._greeting: set[PeerSocket] = set()  # connections that have not sent a hello yet
        self._closing = False
        self._dials_total = self._dials_failed = 0
        self._hellos_refused = self._hellos_malformed = self._handler_errors = 0

    # ---- lifecycle -----------------------------------------------------------------------------------------

    @property
    def port(self) -> int | None:
        """The bound port while listening."""
        return self._port.number

    def add_route(self, method: str, path: str, handler: Handler) -> None:
        """Add an HTTP route to the cluster port, before `listen`. Handlers identify the peer with `caller_id`."""
        self._port.add_route(method, path, handler)

    async def listen(self, host: str, port: int) -> int:
        """Start listening and return the bound port. Raises `OSError`."""
        bound = await self._port.listen(host, port)
        self._start_ticking()
        return bound

    async def stop_listening(self) -> None:
        """Stop accepting connections. Existing ones stay open."""
        await self._port.stop_listening()

    async def close(self) -> None:
        """Close all connections and the port. `on_down` is called for each connection."""
        self._closing = True
        await self.stop_listening()
        if self._ticker is not None:
            self._ticker.cancel()
        for pair in list(self._pairs.values()):
            if pair.dialler is not None:
                pair.dialler.cancel()
            if pair.link is not None:
                self._down(pair.link, "this node closes")
            self._release_waiters(pair)
        self._partition_changed.set()
        for link in self._abandoned:
            link.abort()
        for socket in self._greeting:
            socket.abort()  # the server would wait for hellos that it no longer accepts
        if self._background:
            await asyncio.wait(list(self._background))
        await self.client.close()
        await self._port.close()
        if self._failure is not None and not self._failure.done():
            self._failure.cancel()
        await asyncio.sleep(0)  # aborted transports call connection_lost in the next step

    async def wait_failed(self) -> None:
        """Wait until a background task fails, which indicates a bug, and raise its error."""
        if self._failure is None:
            self._failure = asyncio.get_running_loop().create_future()
        await asyncio.shield(self._failure)

    # ---- public interface ----------------------------------------------------------------------------------

    def handle(
        self,
        cls: TrafficClass,
        *,
        on_frames: OnFrames | None = None,
        on_up: OnUp | None = None,
        on_down: OnDown | None = None,
    ) -> None:
        """Register callbacks for a traffic class. Only one `on_frames` is allowed per class.

        A class's connections are not dialled or accepted until it has `on_frames`, so no frame is lost for lack of a
        handler.
        """
        handlers = self._handlers[cls]
        if on_frames is not None:
            if handlers.on_frames is not None:
                raise RuntimeError(f"the frames of {cls} links are taken already")
            handlers.on_frames = on_frames
        if on_up is not None:
            handlers.on_up.append(on_up)
            for peer in self.peers_up(cls):
                on_up(peer)
        if on_down is not None:
            handlers.on_down.append(on_down)
        for pair in list(self._pairs.values()):
            self._dial_if_needed(pair)

    def set_address(self, node_id: str, address: str) -> None:
        """Set a node's address, as host:port or [v6]:port.

        A new address is dialled immediately. An existing connection is pinged, and remains if it is alive.
        """
        if node_id == self.node_id or self._addresses.get(node_id) == address:
            return
        self._addresses[node_id] = address
        now = asyncio.get_running_loop().time()
        for cls in TrafficClass:
            pair = self._pairs.get((node_id, cls))
            if pair is not None:
                pair.failures = 0
                pair.hurry.set()
                if pair.link is not None:
                    pair.link.ping(now)
                self._dial_if_needed(pair)

    def use_cross_region_settings(self, peer: str) -> None:
        """Adjust the existing connections to a peer that turned out to be in another region."""
        for cls in TrafficClass:
            if (link := self._link(peer, cls)) is not None:
                link.use_cross_region_settings(self.settings)

    def address_of(self, node_id: str) -> str | None:
        return self._addresses.get(node_id)

    def forget(self, node_id: str) -> None:
        """Stop dialling a node. Existing connections remain until they break."""
        self._addresses.pop(node_id, None)
        for cls in TrafficClass:
            pair = self._pairs.get((node_id, cls))
            if pair is not None:
                pair.wanted = False
                self._drop_if_unused(pair)

    def want(self, peer: str, cls: TrafficClass, wanted: bool = True) -> None:
        """Set whether to maintain a connection. An unwanted one remains while it is in use."""
        if peer == self.node_id:
            return
        pair = self._pair(peer, cls)
        pair.wanted = wanted
        self._dial_if_needed(pair)

    async def wait_up(self, peer: str, cls: TrafficClass, *, timeout_s: float) -> None:
        """Wait until the connection is up, dialling if necessary.

        Raises `Unavailable` with the reason after `timeout_s`, or as soon as a connection is impossible.
        """
        pair = self._pair(peer, cls)
        try:
            async with asyncio.timeout(timeout_s):
                while pair.link is None:
                    if self._closing or peer in self._refused:
                        raise Unavailable(
                            f"this node has no link to node {peer}: {self._unreachable_reason(peer)}"
                        )
                    waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
                    pair.waiters.append(waiter)
                    pair.hurry.set()
                    try:
                        self._dial_if_needed(pair)
                        await waiter
                    finally:
                        if waiter in pair.waiters:
                            pair.waiters.remove(waiter)
        except TimeoutError:
            why = pair.last_error or self._unreachable_reason(peer) or "no answer"
            raise Unavailable(f"this node has no {cls} link to node {peer}: {why}") from None

    def send(self, peer: str, cls: TrafficClass, frame: bytes) -> bool:
        """Queue a frame without blocking.

        Returns False if there is no connection, its queue is full, or the frame is too large. True guarantees only
        order: the frame arrives after earlier ones, or not at all.
        """
        pair = self._pairs.get((peer, cls))
        if pair is None:
            return False
        link = pair.link
        if link is None or not link.send(frame):
            pair.dropped_frames += 1
            return False
        return True

    async def send_with_backpressure(self, peer: str, cls: TrafficClass, frame: bytes) -> bool:
        """Queue a frame on the current connection, waiting for space. Returns False if there is none or it breaks."""
        link = self._link(peer, cls)
        if link is None or len(frame) > self.settings.limits(cls).frame_bytes_max:
            return False
        while not link.send(frame):
            await link.wait_for_space(len(frame))
            if not link.up:
                return False
        return True

    def is_up(self, peer: str, cls: TrafficClass) -> bool:
        return self._link(peer, cls) is not None

    def role_of(self, peer: str, cls: TrafficClass) -> NodeRole | None:
        """Return the role in a connected peer's certificate, or None without a connection or TLS."""
        link = self._link(peer, cls)
        return None if link is None else link.peer_role

    def peers_up(self, cls: TrafficClass) -> list[str]:
        return [pair.peer for pair in self._pairs.values() if pair.cls == cls and pair.link is not None]

    def links(self) -> list[PeerConnectionStatus]:
        """Return the status of every current, former or wanted connection."""
        return [self._status(pair) for _, pair in sorted(self._pairs.items())]

    def stats(self) -> MeshStats:
        return MeshStats(
            links_up=sum(pair.link is not None for pair in self._pairs.values()),
            dials=self._dials_total,
            dials_failed=self._dials_failed,
            hellos_refused=self._hellos_refused,
            hellos_malformed=self._hellos_malformed,
            handler_errors=self._handler_errors,
        )

    def renew_links(self, is_trusted: Callable[[bytes], bool]) -> None:
        """Replace connections after a CA was dropped. `is_trusted` checks a DER certificate.

        Outgoing connections are redialled, and remain until their replacements are up. Peers do the same with theirs,
        and any that are still untrusted after `renewal_s` are closed. Every later request is also checked, because
        keep-alive connections have no new handshake.
        """
        self._is_trusted = is_trusted
        for pair in list(self._pairs.values()):
            if pair.link is not None and pair.link.outgoing and pair.dialler is None:
                pair.dialler = self._spawn(self._renew(pair, pair.link), f"renew {pair.peer}/{pair.cls}")
        asyncio.get_running_loop().call_later(self.settings.renewal_s, self._drop_untrusted, is_trusted)

    def _drop_untrusted(self, is_trusted: Callable[[bytes], bool]) -> None:
        for pair in list(self._pairs.values()):
            certificate = None if pair.link is None else pair.link.peer_certificate()
            if pair.link is not None and certificate is not None and not is_trusted(certificate):
                self._down(pair.link, "its certificate is of a CA that was replaced")

    def refuse(self, node_id: str) -> None:
        """Block a removed member: close its connections, stop dialling it, and reject its hellos and requests."""
        self._refused.add(node_id)
        for cls in TrafficClass:
            pair = self._pairs.get((node_id, cls))
            if pair is not None:
                if pair.link is not None:
                    self._down(pair.link, "the node was removed from the cluster")
                self._release_waiters(pair)
        self.forget(node_id)

    def use_admission(self, admission: PeerAdmission) -> None:
        """Set the admission check for incoming peers. Call this before `listen`."""
        self._admission = admission

    def redial_now(self) -> None:
        """Reset all backoff and dial now, for example because peers may have rejected this node during startup."""
        for pair in list(self._pairs.values()):
            pair.failures = 0
            pair.hurry.set()

    def restrict_to(self, peers: Collection[str] | None, why: str = "") -> None:
        """Allow connections only to these peers, or lift the restriction with None.

        Other peers are not notified; their connections go silent. `why` is a phrase that follows this node's name in
        messages.
        """
        self._allowed_peers, self._partition_reason = None if peers is None else frozenset(peers), why
        self._partition_changed.set()
        self._partition_changed = asyncio.Event()
        for link in self._abandoned:
            link.abort()
        self._abandoned = [
            pair.link
            for pair in self._pairs.values()
            if pair.link is not None and self._is_partitioned_from(pair.peer)
        ]
        for link in self._abandoned:  # all first, because an `on_down` handler may send on another
            link.abandon(f"this node {why}")
        for link in self._abandoned:
            self._down(link, f"this node {why}")
        self.redial_now()
        for pair in list(self._pairs.values()):
            self._dial_if_needed(pair)

    def _is_partitioned_from(self, peer: str) -> bool:
        return self._allowed_peers is not None and peer not in self._allowed_peers

    def rejection_reason(self, peer: str, cls: TrafficClass) -> str:
        """Return why a peer that was not removed must retry later, or "" to admit it."""
        if self._allowed_peers is not None and peer not in self._allowed_peers:
            return self._partition_reason
        return "" if self._admission is None else self._admission.rejection_reason(peer, cls)

    def is_refused_by(self, who: str) -> bool:
        """Return whether a peer, given by id or address, last said that this node was removed from the cluster."""
        return (who, "removed") in self._logged_refusals

    @property
    def is_removed(self) -> bool:
        """Whether an authenticated member has said that this node was removed."""
        return any(code == "removed" for _, code in self._logged_refusals)

    def record_refusal(self, who: str, code: str, reason: str) -> None:
        """Record that a peer rejected this node. Permanent refusals are logged once."""
        if code not in _PERMANENT_REFUSALS or (who, code) in self._logged_refusals:
            return
        self._logged_refusals.add((who, code))
        log.warning(
            "another node refuses this one",
            extra={"event": "links.refused_by", "peer": who, "code": code, "reason": reason},
        )

    def caller_id(self, request: web.Request) -> str | None:
        """Return the node id in a request's certificate, or None if there is none. Raises 403 for a removed node."""
        caller = self._certified(request)
        if caller is None:
            return None
        if caller.node_id in self._refused:
            raise web.HTTPForbidden(text=removed_text(caller.node_id))
        return caller.node_id

    def is_from_voter(self, request: web.Request) -> bool:
        """Return whether the request's certificate has the voter role, or True without TLS. Raises like
        `caller_id`.
        """
        caller = self._certified(request) if self.caller_id(request) is not None else None
        return not self.tls or (caller is not None and caller.role == "voter")

    def _certified(self, request: web.Request) -> PeerName | None:
        """Return the name in a request's certificate.

        If its CA is no longer trusted, raise 403 and close the connection, so that a real member reconnects.
        """
        transport = request.transport
        if transport is None:
            return None
        session = transport.get_extra_info("ssl_object")
        name = peer_name(session)
        if name and self._is_trusted and not self._is_trusted(session.getpeercert(True)):
            log.info(
                "a connection is ended: its certificate is of a CA that was replaced",
                extra={"event": "links.untrusted", "peer": name.node_id},
            )
            transport.abort()
            raise web.HTTPForbidden(text="the certificate is of a CA that was replaced")
        return name

    # ---- pairs ------------------------------------------------------------------------------------------------

    def _pair(self, peer: str, cls: TrafficClass) -> _Pair:
        pair = self._pairs.get((peer, cls))
        if pair is None:
            pair = self._pairs[peer, cls] = _Pair(peer, cls)
        return pair

    def _link(self, peer: str, cls: TrafficClass) -> PeerConnection | None:
        pair = self._pairs.get((peer, cls))
        return None if pair is None else pair.link

    def _drop_if_unused(self, pair: _Pair) -> None:
        unused = pair.link is None and pair.dialler is None and not pair.wanted and not pair.waiters
        if unused and pair.peer not in self._addresses:
            self._pairs.pop((pair.peer, pair.cls), None)

    def _needs_dial(self, pair: _Pair) -> bool:
        return (
            pair.link is None
            and (pair.wanted or bool(pair.waiters))
            and pair.peer in self._addresses
            and pair.peer not in self._refused
            and not self._is_partitioned_from(pair.peer)
            and self._handlers[pair.cls].on_frames is not None
            and not self._closing
        )

    def _dial_if_needed(self, pair: _Pair) -> None:
        if pair.dialler is None and self._needs_dial(pair):
            pair.dialler = self._spawn(self._dial_until_up(pair), f"dial {pair.peer}/{pair.cls}")
            self._start_ticking()

    def _up(self, link: PeerConnection) -> None:
        pair = self._pair(link.peer, link.cls)
        assert pair.link is None
        pair.link = pair.last = link
        if self.is_far is not None and self.is_far(link.peer):
            link.use_cross_region_settings(self.settings)
        pair.last_error = pair.without = ""
        self._logged_refusals = {refusal for refusal in self._logged_refusals if refusal[0] != link.peer}
        log.info(
            "link up",
            extra={"event": "links.up", "peer": link.peer, "cls": str(link.cls), "outgoing": link.outgoing},
        )
        self._release_waiters(pair)
        for on_up in self._handlers[link.cls].on_up:
            self._call(on_up, link.peer)

    def _down(self, link: PeerConnection, reason: str) -> None:
        """Take a connection down and notify the handlers. Repeated calls have no effect."""
        pair = self._pairs.get((link.peer, link.cls))
        if pair is None or pair.link is not link:
            return
        pair.link = None
        pair.last_error = reason
        link.close(reason)
        if asyncio.get_running_loop().time() - link.up_since >= self.settings.steady_s:
            pair.failures = 0
        log.info(
            "link down",
            extra={"event": "links.down", "peer": link.peer, "cls": str(link.cls), "reason": reason},
        )
        for on_down in self._handlers[link.cls].on_down:
            self._call(on_down, link.peer, reason)
        self._dial_if_needed(pair)
        self._drop_if_unused(pair)

    def _frames(self, link: PeerConnection, frames: list[bytes]) -> None:
        on_frames = self._handlers[link.cls].on_frames
        if on_frames is not None and link.up:
            self._call(on_frames, link.peer, frames)

    def _call(self, handler: Callable[..., None], *arguments: Any) -> None:
        """Call a handler and log any exception, so that it does not end the connection."""
        try:
            handler(*arguments)
        except Exception:
            self._handler_errors += 1
            log.exception("a handler of links failed", extra={"event": "links.handler_failed"})

    def _release_waiters(self, pair: _Pair) -> None:
        waiters, pair.waiters = pair.waiters, []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    def _unreachable_reason(self, peer: str) -> str:
        if self._closing:
            return "this node closes"
        if peer in self._refused:
            return "it was removed from the cluster"
        if self._is_partitioned_from(peer):
            return f"this node {self._partition_reason}"
        return "" if peer in self._addresses else "its address is not known"

    def _status(self, pair: _Pair) -> PeerConnectionStatus:
        shown = pair.link or pair.last
        return PeerConnectionStatus(
            peer=pair.peer,
            cls=pair.cls,
            up=pair.link is not None,
            wanted=pair.wanted,
            outgoing=shown is not None and shown.outgoing,
            address=self._addresses.get(pair.peer),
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

    # ---- dialling ---------------------------------------------------------------------------------------------

    async def _dial_until_up(self, pair: _Pair) -> None:
        try:
            if pair.failures == 0 and self.node_id > pair.peer:
                await self._pause(pair, self.settings.yield_s)
            while self._needs_dial(pair):
                pair.hurry.clear()
                if (
                    pair.failures
                    and not pair.waiters
                    and self._admission is not None
                    and self._admission.should_delay_redial(pair.cls)
                ):
                    await self._pause(pair, _ADMISSION_POLL_S)
                    continue
                pair.dials += 1
                self._dials_total += 1
                try:
                    link = await self._dial(pair)
                except _DialFailed as failed:
                    self._dials_failed += 1
                    if pair.link is not None:
                        return
                    pair.failures += 1
                    if not failed.at_once:
                        pair.last_error = str(failed)
                    await self._pause(pair, self._backoff_s(pair.failures))
                else:
                    if link is not None:
                        self._spawn(link.run(self._down), f"link {pair.peer}/{pair.cls}")
                    return
        finally:
            pair.dialler = None
            self._drop_if_unused(pair)

    async def _renew(self, pair: _Pair, old: PeerConnection) -> None:
        """Replace a live connection with a new one. If the dial fails, the old one is taken down."""
        try:
            link = await self._dial(pair, instead_of=old)
            if link is not None:
                self._spawn(link.run(self._down), f"link {pair.peer}/{pair.cls}")
        except _DialFailed as failed:
            self._down(old, f"it could not be renewed: {failed}")
        finally:
            pair.dialler = None
            self._dial_if_needed(pair)

    def _backoff_s(self, failures: int) -> float:
        ceiling_s = min(self.settings.redial_max_s, self.settings.redial_s * 2.0 ** min(failures - 1, 16))
        return self._rng.random() * ceiling_s

    async def _pause(self, pair: _Pair, delay_s: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(delay_s):
                await pair.hurry.wait()

    async def _dial(self, pair: _Pair, instead_of: PeerConnection | None = None) -> PeerConnection | None:
        """Dial once and return the connection, or None if a concurrent one won. Raises `_DialFailed`."""
        address = self._addresses[pair.peer]
        socket: PeerSocket | None = None
        link: PeerConnection | None = None
        busy_s = self.settings.dial_busy_timeout_s if pair.failures and instead_of is None else 0.0
        try:
            async with dial_timeout(
                self.settings.dial_timeout_s, busy_s, lambda: self.address_of(pair.peer) == address
            ):
                socket = await self.client.connect(address, LINK_PATH)
                link = await self._send_hello(pair, socket, address, instead_of)
        except DialTimedOut as error:
            raise _DialFailed(f"{address} does not answer within {error.after_s:g} s") from None
        except CONNECTION_ERRORS as error:
            raise _DialFailed(explain_dial_error(address, error)) from error
        finally:
            if link is None and socket is not None:
                socket.abort()
        return link

    async def _send_hello(
        self, pair: _Pair, socket: PeerSocket, address: str, instead_of: PeerConnection | None
    ) -> PeerConnection | None:
        found = peer_name(socket.ssl_object())
        if self.tls and (found is None or found.node_id != pair.peer):
            there = None if found is None else found.node_id
            raise _DialFailed(wrong_node(there, address=address, expected=pair.peer))
        if found is not None and not may_send(found.role, f"link.{pair.cls}"):
            raise _DialFailed(f"node {pair.peer} is a {found.role}, and has no {pair.cls} links")
        if pair.link is not None and pair.link is not instead_of:  # it came up while we dialled
            return None
        hello = PeerHello(
            protocol_min=self.settings.protocol_min,
            protocol_max=self.settings.protocol_max,
            cluster_id=self.cluster_id,
            node_id=self.node_id,
            version=self.version,
            cls=pair.cls,
            to=pair.peer,
            instance=self._instance,
            link=secrets.token_hex(8),
            without=pair.without,
        )
        pair.hello_answered = answer = asyncio.get_running_loop().create_future()
        try:
            await socket.send(wire.encode_struct(wire.HELLO, hello))
            reply = await socket.receive()
            # No awaits from here on, so that tasks waiting for `answer` find the connection.
            return self._handle_reply(pair, socket, address, hello, reply, found and found.role)
        finally:
            pair.hello_answered = None
            if not answer.done():
                answer.set_result(None)

    def _handle_reply(
        self,
        pair: _Pair,
        socket: PeerSocket,
        address: str,
        hello: PeerHello,
        reply: bytes | None,
        role: NodeRole | None,
    ) -> PeerConnection | None:
        try:
            if not reply:
                raise _DialFailed(f"{address} closed the connection without an answer")
            if reply[0] == wire.REFUSAL:
                self._handle_refusal(pair, decode_refusal(reply[1:]), address)
            if reply[0] != wire.WELCOME:
                raise _DialFailed(f"{address} answered with something that is no answer to a hello")
            welcome = decode_welcome(reply[1:])
        except HelloMalformed as error:
            raise _DialFailed(f"{address} answered with something that cannot be read: {error}") from error
        if welcome.node_id != pair.peer:
            raise _DialFailed(wrong_node(welcome.node_id, address=address, expected=pair.peer))
        if pair.peer in self._refused or self._closing or self._is_partitioned_from(pair.peer):
            raise _DialFailed(self._unreachable_reason(pair.peer))
        if pair.link is not None:
            if not dial_conflicts.newer_wins(
                node_id=self.node_id, peer=pair.peer, outgoing=pair.link.outgoing
            ):
                return None
            self._down(pair.link, "replaced: both sides had dialled")
        link = self._make_link(
            pair.peer,
            pair.cls,
            name=hello.link,
            outgoing=True,
            address=address,
            instance=welcome.instance,
            version=welcome.version,
            role=role,
            socket=socket,
            greeting=None,
        )
        self._up(link)
        return link

    def _handle_refusal(self, pair: _Pair, refusal: PeerRefusal, address: str) -> None:
        if refusal.code == "duplicate":
            pair.without = refusal.link
            raise _DialFailed("the other side keeps another link", at_once=True)
        reason = explain_refusal(refusal, address=address, expected=pair.peer)
        self.record_refusal(pair.peer, refusal.code, reason)
        raise _DialFailed(reason)

    # ---- accepting --------------------------------------------------------------------------------------------

    async def _accept(self, request: web.Request) -> web.StreamResponse:
        """Handle GET /cluster/link, a websocket whose first message is a hello."""
        certified = self._certified(request)
        if self.tls and certified is None:
            raise web.HTTPForbidden(text="a link needs a certificate of this cluster")
        if (
            self._allowed_peers is not None
            and certified is not None
            and certified.node_id not in self._allowed_peers
        ):
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._partition_changed.wait(), _PARTITION_DELAY_S)
        if len(self._greeting) >= self.settings.hellos_max or self._closing:
            raise web.HTTPServiceUnavailable(text="too many connections at once")
        websocket = web.WebSocketResponse(
            compress=False, autoclose=False, max_msg_size=self._message_bytes_max, timeout=0.1
        )
        transport = request.transport
        if transport is None:
            return _gone()
        socket = PeerSocket(websocket, transport)
        self._greeting.add(socket)
        try:
            await websocket.prepare(request)
            link = await self._greet(socket, certified)
        except CONNECTION_ERRORS:
            link = None  # the dialler went away; it knows why
        finally:
            self._greeting.discard(socket)
        if link is None:
            if not websocket.prepared:
                return _gone()
            await websocket.close()
            return websocket
        await self._spawn(link.run(self._down), f"link {link.peer}/{link.cls}")
        return websocket

    async def _greet(self, socket: PeerSocket, certified: PeerName | None) -> PeerConnection | None:
        """Receive a hello and accept or refuse it. An accepted connection's writer sends the welcome."""
        try:
            async with asyncio.timeout(self.settings.hello_timeout_s):
                first = await socket.receive()
                if not first or first[0] != wire.HELLO:
                    raise HelloMalformed("no hello")
                hello = decode_hello(first[1:])
                link_or_refusal = await self._decide(hello, socket, certified)
                if isinstance(link_or_refusal, PeerConnection):
                    return link_or_refusal
                self._hellos_refused += 1
                log.log(
                    logging.DEBUG
                    if link_or_refusal.code == "not_served"
                    else logging.INFO,  # not_served is temporary
                    "link refused",
                    extra={"event": "links.refused", "peer": hello.node_id, "code": link_or_refusal.code},
                )
                await socket.send(wire.encode_struct(wire.REFUSAL, link_or_refusal))
        except (HelloMalformed, TimeoutError):
            self._hellos_malformed += 1
        return None

    async def _decide(
        self, hello: PeerHello, socket: PeerSocket, certified: PeerName | None
    ) -> PeerConnection | PeerRefusal:
        refusal = check_hello(
            hello,
            node_id=self.node_id,
            cluster_id=self.cluster_id,
            version=self.version,
            protocol_min=self.settings.protocol_min,
            protocol_max=self.settings.protocol_max,
            certified=None if certified is None else certified.node_id,
            tls=self.tls,
        )
        if refusal is not None:
            return refusal
        try:
            cls = TrafficClass(hello.cls)
        except ValueError:
            return PeerRefusal(self.node_id, "not_served", f"does not know {hello.cls} links: upgrade it")
        if certified is not None and not may_send(certified.role, f"link.{cls}"):
            return PeerRefusal(self.node_id, "role", f"lets no {certified.role} have {cls} links")
        peer = hello.node_id
        if (peer, cls) not in self._pairs and len(self._pairs) >= self.settings.peers_max * len(TrafficClass):
            return PeerRefusal(self.node_id, "full", f"has {self.settings.peers_max} peers already")
        pair = self._pair(peer, cls)
        if pair.hello_answered is not None and dial_conflicts.defers_response(self.node_id, peer):
            await asyncio.wait([pair.hello_answered])  # bounded by the dial's timeout, and the hello's
        # No awaits from here on.
        if self._closing:
            self._drop_if_unused(pair)
            return PeerRefusal(self.node_id, "not_served", "takes no links: it stops")
        if peer in self._refused:
            self._drop_if_unused(pair)
            return PeerRefusal(
                self.node_id, "removed", "does not talk to us: this node was removed from the cluster"
            )
        if self._handlers[cls].on_frames is None:
            self._drop_if_unused(pair)
            return PeerRefusal(self.node_id, "not_served", f"serves no {cls} links (now)")
        rejection = self.rejection_reason(peer, cls)
        if rejection:
            self._drop_if_unused(pair)
            return PeerRefusal(self.node_id, "not_served", rejection)
        old = pair.link
        if old is not None:
            if dial_conflicts.existing_wins(
                node_id=self.node_id,
                outgoing=old.outgoing,
                link=old.name,
                instance=old.peer_instance,
                hello=hello,
            ):
                old.ping(asyncio.get_running_loop().time())
                return PeerRefusal(self.node_id, "duplicate", "keeps another link", old.name)
            self._down(old, "replaced: the other side dialled anew")
        protocol = protocol_of(hello, own_min=self.settings.protocol_min, own_max=self.settings.protocol_max)
        assert protocol is not None
        welcome = PeerWelcome(self.node_id, self.version, self._instance, protocol)
        link = self._make_link(
            peer,
            cls,
            name=hello.link,
            outgoing=False,
            address="",
            instance=hello.instance,
            version=hello.version,
            role=certified and certified.role,
            socket=socket,
            greeting=wire.encode_struct(wire.WELCOME, welcome),
        )
        self._up(link)
        return link

    def _make_link(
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
            settings=self.settings,
            socket=socket,
            on_frames=self._frames,
            greeting=greeting,
            now=asyncio.get_running_loop().time(),
            wall=time.time(),
            phase=self._rng.random(),
        )

    # ---- background -------------------------------------------------------------------------------------------

    def _start_ticking(self) -> None:
        if self._ticker is None:
            self._tick()

    def _tick(self) -> None:
        """Check all connections for due pings, silence and idleness, using a single timer."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        within_s = self._ping_interval_s_max
        for pair in list(self._pairs.values()):
            link = pair.link
            if link is None:
                continue
            reason = link.tick(now)
            within_s = min(within_s, link.tick_within_s)
            if (
                reason is None
                and link.outgoing
                and not pair.wanted
                and now - link.used_at > self.settings.idle_s
            ):
                reason = "it was idle"
            if reason is not None:
                self._down(link, reason)
        self._ticker = loop.call_at(next_beat(loop, within_s), self._tick)

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        background = asyncio.get_running_loop().create_task(work, name=name)
        self._background.add(background)
        background.add_done_callback(self._ended)
        return background

    def _ended(self, background: asyncio.Task[None]) -> None:
        self._background.discard(background)
        if background.cancelled():
            return
        error = background.exception()
        if error is None:
            return
        log.error(
            "a task of the mesh failed",
            exc_info=error,
            extra={"event": "links.failed", "background": background.get_name()},
        )
        if self._failure is None:
            self._failure = asyncio.get_running_loop().create_future()
            self._failure.add_done_callback(lambda failure: failure.cancelled() or failure.exception())
        if not self._failure.done():
            self._failure.set_exception(error)


def _gone() -> web.Response:
    """Return the response for a client that left before the upgrade. An unprepared websocket cannot be closed."""
    return web.Response(status=503, text="the caller is gone")
