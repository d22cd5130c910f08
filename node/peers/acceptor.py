"""Accepts incoming peer connections."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import Final

from aiohttp import web

from node.identity.node_roles import may_send
from node.identity.tls_contexts import PeerName
from node.peers import dial_conflicts, wire
from node.peers.access import PeerAccess
from node.peers.background import MeshTasks
from node.peers.connection import CONNECTION_ERRORS, PeerConnection, PeerSocket
from node.peers.connection_table import ConnectionTable
from node.peers.hello import (
    HelloMalformed,
    LocalNode,
    PeerHello,
    PeerRefusal,
    PeerWelcome,
    check_hello,
    decode_hello,
    protocol_of,
)
from node.peers.settings import PeerSettings, TrafficClass

log = logging.getLogger(__name__)

_PARTITION_DELAY_S: Final = 5.0
"""How long a node in a simulated partition stalls a dial before rejecting it.

Without the delay, peers would repeat TLS handshakes constantly, which a real outage does not cause.
"""


class Acceptor:
    """Receives each peer's hello, and responds with a welcome or a refusal."""

    def __init__(
        self,
        *,
        local: LocalNode,
        settings: PeerSettings,
        table: ConnectionTable,
        access: PeerAccess,
        tasks: MeshTasks,
        message_bytes_max: int,
    ) -> None:
        self._local = local
        self._settings = settings
        self._table = table
        self._access = access
        self._tasks = tasks
        self._message_bytes_max = message_bytes_max
        self._greeting: set[PeerSocket] = set()  # connections that have not sent a hello yet
        self.hellos_refused = self.hellos_malformed = 0

    def abort_handshakes(self) -> None:
        """Abort the connections whose handshake has not finished."""
        for socket in self._greeting:
            socket.abort()  # the server would wait for hellos that it no longer accepts

    async def accept(self, request: web.Request) -> web.StreamResponse:
        """Handle GET /cluster/link, a websocket whose first message is a hello."""
        certified = self._access.certified(request)
        if self._local.tls and certified is None:
            raise web.HTTPForbidden(text="a peer connection requires a certificate of this cluster")
        if (
            self._access.allowed_peers is not None
            and certified is not None
            and certified.node_id not in self._access.allowed_peers
        ):
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._access.partition_changed.wait(), _PARTITION_DELAY_S)
        if len(self._greeting) >= self._settings.hellos_max or self._table.closing:
            raise web.HTTPServiceUnavailable(text="too many concurrent connections")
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
        await self._tasks.spawn(link.run(self._table.down), f"link {link.peer}/{link.cls}")
        return websocket

    async def _greet(self, socket: PeerSocket, certified: PeerName | None) -> PeerConnection | None:
        """Receive a hello and accept or refuse it. An accepted connection's writer sends the welcome."""
        try:
            async with asyncio.timeout(self._settings.hello_timeout_s):
                first = await socket.receive()
                if not first or first[0] != wire.HELLO:
                    raise HelloMalformed("no hello")
                hello = decode_hello(first[1:])
                link_or_refusal = await self._decide(hello, socket, certified)
                if isinstance(link_or_refusal, PeerConnection):
                    return link_or_refusal
                self.hellos_refused += 1
                log.log(
                    logging.DEBUG
                    if link_or_refusal.code == "not_served"
                    else logging.INFO,  # not_served is temporary
                    "link refused",
                    extra={"event": "links.refused", "peer": hello.node_id, "code": link_or_refusal.code},
                )
                await socket.send(wire.encode_struct(wire.REFUSAL, link_or_refusal))
        except HelloMalformed, TimeoutError:
            self.hellos_malformed += 1
        return None

    async def _decide(
        self, hello: PeerHello, socket: PeerSocket, certified: PeerName | None
    ) -> PeerConnection | PeerRefusal:
        refusal = check_hello(
            hello,
            node_id=self._local.node_id,
            cluster_id=self._local.cluster_id,
            version=self._local.version,
            protocol_min=self._settings.protocol_min,
            protocol_max=self._settings.protocol_max,
            certified=None if certified is None else certified.node_id,
            tls=self._local.tls,
        )
        if refusal is not None:
            if refusal.code == "protocol":  # Either side may be the one to upgrade, so both log it.
                self._access.record_refusal(hello.node_id, refusal.code, f"this node {refusal.text}")
            return refusal
        try:
            cls = TrafficClass(hello.cls)
        except ValueError:
            return PeerRefusal(
                self._local.node_id, "not_served", f"does not support {hello.cls} connections; upgrade it"
            )
        if certified is not None and not may_send(certified.role, f"link.{cls}"):
            return PeerRefusal(
                self._local.node_id, "role", f"does not accept {cls} connections from a {certified.role}"
            )
        peer = hello.node_id
        if (peer, cls) not in self._table.pairs and len(self._table.pairs) >= self._settings.peers_max * len(
            TrafficClass
        ):
            return PeerRefusal(self._local.node_id, "full", f"already has {self._settings.peers_max} peers")
        pair = self._table.pair(peer, cls)
        if pair.hello_answered is not None and dial_conflicts.defers_response(self._local.node_id, peer):
            await asyncio.wait([pair.hello_answered])  # bounded by the dial's timeout, and the hello's
        # No awaits from here on.
        if self._table.closing:
            self._table.drop_if_unused(pair)
            return PeerRefusal(self._local.node_id, "not_served", "is stopping and accepts no connections")
        if peer in self._access.refused:
            self._table.drop_if_unused(pair)
            return PeerRefusal(
                self._local.node_id,
                "removed",
                "rejects our connection: this node was removed from the cluster",
            )
        if self._table.handlers[cls].on_frames is None:
            self._table.drop_if_unused(pair)
            return PeerRefusal(self._local.node_id, "not_served", f"is not accepting {cls} connections now")
        rejection = self._access.rejection_reason(peer, cls)
        if rejection:
            self._table.drop_if_unused(pair)
            return PeerRefusal(self._local.node_id, "not_served", rejection)
        old = pair.link
        if old is not None:
            if dial_conflicts.existing_wins(
                node_id=self._local.node_id,
                outgoing=old.outgoing,
                link=old.name,
                instance=old.peer_instance,
                hello=hello,
            ):
                old.ping(asyncio.get_running_loop().time())
                return PeerRefusal(
                    self._local.node_id, "duplicate", "already has another connection to this node", old.name
                )
            self._table.down(old, "replaced: the peer reconnected")
        protocol = protocol_of(
            hello, own_min=self._settings.protocol_min, own_max=self._settings.protocol_max
        )
        assert protocol is not None
        welcome = PeerWelcome(self._local.node_id, self._local.version, self._local.instance, protocol)
        link = self._table.make_link(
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
        self._table.up(link)
        return link


def _gone() -> web.Response:
    """Return the response for a client that left before the upgrade. An unprepared websocket cannot be closed."""
    return web.Response(status=503, text="the caller disconnected")
