"""Dials, accepts and tracks the peer connections of one node.

There is at most one connection per pair of nodes and traffic class. Either side dials when it wants one, and
`dial_conflicts.py` decides if both did. A lost connection is redialled with backoff for as long as it is wanted.

For each peer, handlers see the sequence up, frames…, down, up, …. They run on the event loop and must not block. The
mesh does not interpret frames.
"""

from __future__ import annotations

import asyncio
import copy
import random
import secrets
import ssl
from collections.abc import Callable, Collection

from aiohttp import web

from node.errors import Unavailable
from node.identity.node_roles import NodeRole
from node.peers import wire
from node.peers.acceptor import Acceptor
from node.peers.access import PeerAccess
from node.peers.admission import PeerAdmission
from node.peers.background import MeshTasks
from node.peers.connection import PeerConnection
from node.peers.connection_table import ConnectionTable, OnDown, OnFrames, OnUp, PeerPair
from node.peers.dialler import LINK_PATH, Dialler
from node.peers.hello import LocalNode, removed_text
from node.peers.port import ClusterPort, Handler
from node.peers.port_client import PortClient
from node.peers.settings import PeerSettings, TrafficClass
from node.peers.status import MeshStats, PeerConnectionStatus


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
            raise ValueError("a mesh needs both TLS contexts or neither")
        self.node_id = node_id
        self.cluster_id = cluster_id
        self.version = version
        self.settings = settings or PeerSettings()
        self.tls = server_tls is not None
        message_bytes_max = self.settings.message_bytes_max + wire.MESSAGE_OVERHEAD_BYTES
        self.client = PortClient(client_tls, message_bytes_max=message_bytes_max)
        """The client for other nodes' cluster ports, which also sends single HTTP requests."""
        self.is_far: Callable[[str], bool] | None = None
        """Whether a peer is in another region. It is checked when a connection comes up."""
        self._abandoned: list[PeerConnection] = []
        rng = rng or random.Random(secrets.randbits(128))  # noqa: S311 - backoff jitter
        local = LocalNode(node_id, cluster_id, version, instance=secrets.token_hex(8), tls=self.tls)
        self._access = PeerAccess()
        self._tasks = MeshTasks()
        self._table = ConnectionTable(
            settings=self.settings,
            access=self._access,
            rng=rng,
            is_far=lambda peer: self.is_far is not None and self.is_far(peer),
            redial=self._redial,
        )
        self._pairs = self._table.pairs  # `send` reads it for every frame
        self._prefix = b""
        self._handlers = self._table.handlers
        self._dialler = Dialler(
            local=local,
            settings=self.settings,
            table=self._table,
            access=self._access,
            tasks=self._tasks,
            client=self.client,
            rng=rng,
        )
        self._acceptor = Acceptor(
            local=local,
            settings=self.settings,
            table=self._table,
            access=self._access,
            tasks=self._tasks,
            message_bytes_max=message_bytes_max,
        )
        self._port = ClusterPort(server_tls, self.settings)
        self._port.add_route("GET", LINK_PATH, self._acceptor.accept)

    # ---- lifecycle -----------------------------------------------------------------------------------------

    @property
    def port(self) -> int | None:
        """The bound port while listening."""
        return self._port.number

    def add_route(self, method: str, path: str, handler: Handler) -> None:
        """Add an HTTP route to the cluster port, before `listen`. Handlers identify the peer with `caller_id`.

        The port belongs to the main channel, so a view from `open_channel` adds no route.
        """
        if not self._prefix:
            self._port.add_route(method, path, handler)

    async def listen(self, host: str, port: int) -> int:
        """Start listening and return the bound port. Raises `OSError`."""
        bound = await self._port.listen(host, port)
        self._table.start_ticking()
        return bound

    async def stop_listening(self) -> None:
        """Stop accepting connections. Existing ones stay open."""
        await self._port.stop_listening()

    async def close(self) -> None:
        """Close all connections and the port. `on_down` is called for each connection."""
        self._table.closing = True
        await self.stop_listening()
        self._table.close()
        self._access.partition_changed.set()
        for link in self._abandoned:
            link.abort()
        self._acceptor.abort_handshakes()
        await self._tasks.join()
        await self.client.close()
        await self._port.close()
        self._tasks.close()
        await asyncio.sleep(0)  # aborted transports call connection_lost in the next step

    async def wait_failed(self) -> None:
        """Wait until a background task fails, which indicates a bug, and raise its error."""
        await self._tasks.wait_failed()

    # ---- public interface ----------------------------------------------------------------------------------

    def open_channel(self, number: int) -> Mesh:
        """Return a view of this mesh with its own handlers and frames, over the same connections.

        A peer that has not opened the channel drops its frames. End the view with `close_channel`, not with `close`.
        """
        channel = copy.copy(self)
        channel._prefix = wire.channel_prefix(number)
        channel._handlers = self._table.open_channel(channel._prefix)
        return channel

    def close_channel(self) -> None:
        """Remove the handlers of a view from `open_channel`, and release the connections that only it wanted.

        To the peers' handlers of this channel, it looks as if each connection had been replaced by a new one.
        """
        del self._table.channels[self._prefix]
        for pair in self._pairs.values():
            pair.wanted.discard(self._prefix)
            if pair.link is not None:
                pair.link.send(wire.CHANNEL_CLOSED, self._prefix)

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
                raise RuntimeError(f"{cls} connections already have a frame handler")
            handlers.on_frames = on_frames
        if on_up is not None:
            handlers.on_up.append(on_up)
            for peer in self.peers_up(cls):
                on_up(peer)
        if on_down is not None:
            handlers.on_down.append(on_down)
        for pair in list(self._pairs.values()):
            self._dialler.dial_if_needed(pair)

    def set_address(self, node_id: str, address: str) -> None:
        """Set a node's address, as host:port or [v6]:port.

        A new address is dialled immediately. An existing connection is pinged, and remains if it is alive.
        """
        if node_id == self.node_id or self._table.addresses.get(node_id) == address:
            return
        self._table.addresses[node_id] = address
        now = asyncio.get_running_loop().time()
        for cls in TrafficClass:
            pair = self._pairs.get((node_id, cls))
            if pair is not None:
                pair.failures = 0
                pair.hurry.set()
                if pair.link is not None:
                    pair.link.ping(now)
                self._dialler.dial_if_needed(pair)

    def use_cross_region_settings(self, peer: str) -> None:
        """Adjust the existing connections to a peer that turned out to be in another region."""
        for cls in TrafficClass:
            if (link := self._link(peer, cls)) is not None:
                link.use_cross_region_settings(self.settings)

    def address_of(self, node_id: str) -> str | None:
        return self._table.addresses.get(node_id)

    def forget(self, node_id: str) -> None:
        """Stop dialling a node. Existing connections remain until they break."""
        self._table.addresses.pop(node_id, None)
        for cls in TrafficClass:
            pair = self._pairs.get((node_id, cls))
            if pair is not None:
                pair.wanted.clear()
                self._table.drop_if_unused(pair)

    def want(self, peer: str, cls: TrafficClass, wanted: bool = True) -> None:
        """Set whether to maintain a connection. An unwanted one remains while it is in use."""
        if peer == self.node_id:
            return
        pair = self._table.pair(peer, cls)
        (pair.wanted.add if wanted else pair.wanted.discard)(self._prefix)
        self._dialler.dial_if_needed(pair)

    async def wait_up(self, peer: str, cls: TrafficClass, *, timeout_s: float) -> None:
        """Wait until the connection is up, dialling if necessary.

        Raises `Unavailable` with the reason after `timeout_s`, or as soon as a connection is impossible.
        """
        pair = self._table.pair(peer, cls)
        try:
            async with asyncio.timeout(timeout_s):
                while pair.link is None:
                    if self._table.closing or peer in self._access.refused:
                        raise Unavailable(
                            f"this node has no connection to node {peer}: {self._table.unreachable_reason(peer)}"
                        )
                    waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
                    pair.waiters.append(waiter)
                    pair.hurry.set()
                    try:
                        self._dialler.dial_if_needed(pair)
                        await waiter
                    finally:
                        if waiter in pair.waiters:
                            pair.waiters.remove(waiter)
        except TimeoutError:
            why = pair.last_error or self._table.unreachable_reason(peer) or "no answer"
            raise Unavailable(f"this node has no {cls} connection to node {peer}: {why}") from None

    def send(self, peer: str, cls: TrafficClass, frame: bytes) -> bool:
        """Queue a frame without blocking.

        Returns False if there is no connection, its queue is full, or the frame is too large. True guarantees only
        order: the frame arrives after earlier ones, or not at all.
        """
        pair = self._pairs.get((peer, cls))
        if pair is None:
            return False
        link = pair.link
        if link is None or not link.send(frame, self._prefix):
            pair.dropped_frames += 1
            return False
        return True

    async def send_with_backpressure(self, peer: str, cls: TrafficClass, frame: bytes) -> bool:
        """Queue a frame on the current connection, waiting for space. Returns False if there is none or it breaks."""
        link, prefix = self._link(peer, cls), self._prefix
        if link is None or len(prefix) + len(frame) > self.settings.limits(cls).frame_bytes_max:
            return False
        while not link.send(frame, prefix):
            await link.wait_for_space(len(frame), prefix)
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
        return [self._table.status(pair) for _, pair in sorted(self._pairs.items())]

    def stats(self) -> MeshStats:
        return MeshStats(
            links_up=sum(pair.link is not None for pair in self._pairs.values()),
            dials=self._dialler.dials_total,
            dials_failed=self._dialler.dials_failed,
            hellos_refused=self._acceptor.hellos_refused,
            hellos_malformed=self._acceptor.hellos_malformed,
            handler_errors=self._table.handler_errors,
        )

    def renew_links(self, is_trusted: Callable[[bytes], bool]) -> None:
        """Replace connections after a CA was dropped. `is_trusted` checks a DER certificate.

        Outgoing connections are redialled, and remain until their replacements are up. Peers do the same with theirs,
        and any that are still untrusted after `renewal_s` are closed. Every later request is also checked, because
        keep-alive connections have no new handshake.
        """
        self._access.is_trusted = is_trusted
        for pair in list(self._pairs.values()):
            if pair.link is not None and pair.link.outgoing and pair.dialler is None:
                pair.dialler = self._tasks.spawn(
                    self._dialler.renew(pair, pair.link), f"renew {pair.peer}/{pair.cls}"
                )
        asyncio.get_running_loop().call_later(self.settings.renewal_s, self._drop_untrusted, is_trusted)

    def _drop_untrusted(self, is_trusted: Callable[[bytes], bool]) -> None:
        for pair in list(self._pairs.values()):
            certificate = None if pair.link is None else pair.link.peer_certificate()
            if pair.link is not None and certificate is not None and not is_trusted(certificate):
                self._table.down(pair.link, "its certificate is from a retired CA")

    def refuse(self, node_id: str) -> None:
        """Block a removed member: close its connections, stop dialling it, and reject its hellos and requests."""
        self._access.refused.add(node_id)
        for cls in TrafficClass:
            pair = self._pairs.get((node_id, cls))
            if pair is not None:
                if pair.link is not None:
                    self._table.down(pair.link, "the node was removed from the cluster")
                self._table.release_waiters(pair)
        self.forget(node_id)

    def use_admission(self, admission: PeerAdmission) -> None:
        """Set the admission check for incoming peers. Call this before `listen`."""
        self._access.admission = admission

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
        self._access.restrict_to(peers, why)
        for link in self._abandoned:
            link.abort()
        self._abandoned = [
            pair.link
            for pair in self._pairs.values()
            if pair.link is not None and self._access.is_partitioned_from(pair.peer)
        ]
        for link in self._abandoned:  # all first, because an `on_down` handler may send on another
            link.abandon(f"this node {why}")
        for link in self._abandoned:
            self._table.down(link, f"this node {why}")
        self.redial_now()
        for pair in list(self._pairs.values()):
            self._dialler.dial_if_needed(pair)

    def rejection_reason(self, peer: str, cls: TrafficClass) -> str:
        """Return why a peer that was not removed must retry later, or "" to admit it."""
        return self._access.rejection_reason(peer, cls)

    def is_refused_by(self, who: str) -> bool:
        """Return whether a peer, given by id or address, last said that this node was removed from the cluster."""
        return (who, "removed") in self._access.logged_refusals

    @property
    def is_removed(self) -> bool:
        """Whether an authenticated member has said that this node was removed."""
        return any(code == "removed" for _, code in self._access.logged_refusals)

    def record_refusal(self, who: str, code: str, reason: str) -> None:
        """Record that a peer rejected this node. Permanent refusals are logged once."""
        self._access.record_refusal(who, code, reason)

    def caller_id(self, request: web.Request) -> str | None:
        """Return the node id in a request's certificate, or None if there is none. Raises 403 for a removed node."""
        caller = self._access.certified(request)
        if caller is None:
            return None
        if caller.node_id in self._access.refused:
            raise web.HTTPForbidden(text=removed_text(caller.node_id))
        return caller.node_id

    def is_from_voter(self, request: web.Request) -> bool:
        """Return whether the request's certificate has the voter role, or True without TLS. Raises like
        `caller_id`.
        """
        caller = self._access.certified(request) if self.caller_id(request) is not None else None
        return not self.tls or (caller is not None and caller.role == "voter")

    def _link(self, peer: str, cls: TrafficClass) -> PeerConnection | None:
        pair = self._pairs.get((peer, cls))
        return None if pair is None else pair.link

    def _redial(self, pair: PeerPair) -> None:
        self._dialler.dial_if_needed(pair)
