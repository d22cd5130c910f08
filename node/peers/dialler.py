"""Opens outgoing peer connections."""

from __future__ import annotations

import asyncio
import contextlib
import random
import secrets
from typing import Final

from node.identity.node_roles import NodeRole, may_send
from node.identity.tls_contexts import peer_name
from node.peers import dial_conflicts, wire
from node.peers.access import PeerAccess
from node.peers.background import MeshTasks
from node.peers.connection import CONNECTION_ERRORS, PeerConnection, PeerSocket
from node.peers.connection_table import ConnectionTable, PeerPair
from node.peers.hello import (
    HelloMalformed,
    LocalNode,
    PeerHello,
    PeerRefusal,
    decode_refusal,
    decode_welcome,
    explain_refusal,
    why_too_old,
    wrong_node,
)
from node.peers.port_client import DialTimedOut, PortClient, dial_timeout, explain_dial_error
from node.peers.settings import PeerSettings
from thaiyyal._backoff import backoff_s

LINK_PATH = "/cluster/link"
_ADMISSION_POLL_S: Final = 0.5
"""The polling interval while `PeerAdmission` postpones a redial. Opening admission ends the wait immediately."""


class _DialFailed(Exception):
    """A failed dial. With `at_once`, nothing is wrong and the dial is simply repeated."""

    def __init__(self, text: str, *, at_once: bool = False) -> None:
        super().__init__(text)
        self.at_once = at_once


class Dialler:
    """Dials peers and sends the hello. It retries with backoff for as long as a connection is wanted."""

    def __init__(
        self,
        *,
        local: LocalNode,
        settings: PeerSettings,
        table: ConnectionTable,
        access: PeerAccess,
        tasks: MeshTasks,
        client: PortClient,
        rng: random.Random,
    ) -> None:
        self._local = local
        self._settings = settings
        self._table = table
        self._access = access
        self._tasks = tasks
        self._client = client
        self._rng = rng
        self.dials_total = self.dials_failed = 0

    def _needs_dial(self, pair: PeerPair) -> bool:
        return (
            pair.link is None
            and bool(pair.wanted or pair.waiters)
            and pair.peer in self._table.addresses
            and pair.peer not in self._access.refused
            and not self._access.is_partitioned_from(pair.peer)
            and self._table.handlers[pair.cls].on_frames is not None
            and not self._table.closing
        )

    def dial_if_needed(self, pair: PeerPair) -> None:
        if pair.dialler is None and self._needs_dial(pair):
            pair.dialler = self._tasks.spawn(self._dial_until_up(pair), f"dial {pair.peer}/{pair.cls}")
            self._table.start_ticking()

    async def _dial_until_up(self, pair: PeerPair) -> None:
        try:
            if pair.failures == 0 and self._local.node_id > pair.peer:
                await self._pause(pair, self._settings.yield_s)
            while self._needs_dial(pair):
                pair.hurry.clear()
                if (
                    pair.failures
                    and not pair.waiters
                    and self._access.admission is not None
                    and self._access.admission.should_delay_redial(pair.cls)
                ):
                    await self._pause(pair, _ADMISSION_POLL_S)
                    continue
                pair.dials += 1
                self.dials_total += 1
                try:
                    link = await self._dial(pair)
                except _DialFailed as failed:
                    self.dials_failed += 1
                    if pair.link is not None:
                        return
                    pair.failures += 1
                    if not failed.at_once:
                        pair.last_error = str(failed)
                    await self._pause(pair, self._backoff_s(pair.failures))
                else:
                    if link is not None:
                        self._tasks.spawn(link.run(self._table.down), f"link {pair.peer}/{pair.cls}")
                    return
        finally:
            pair.dialler = None
            self._table.drop_if_unused(pair)

    async def renew(self, pair: PeerPair, old: PeerConnection) -> None:
        """Replace a live connection with a new one. If the dial fails, the old one is taken down."""
        try:
            link = await self._dial(pair, instead_of=old)
            if link is not None:
                self._tasks.spawn(link.run(self._table.down), f"link {pair.peer}/{pair.cls}")
        except _DialFailed as failed:
            self._table.down(old, f"it could not be renewed: {failed}")
        finally:
            pair.dialler = None
            self.dial_if_needed(pair)

    def _backoff_s(self, failures: int) -> float:
        ceiling_s = backoff_s(failures - 1, self._settings.redial_s, self._settings.redial_max_s)
        return self._rng.random() * ceiling_s

    async def _pause(self, pair: PeerPair, delay_s: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(delay_s):
                await pair.hurry.wait()

    async def _dial(self, pair: PeerPair, instead_of: PeerConnection | None = None) -> PeerConnection | None:
        """Dial once and return the connection, or None if a concurrent one won. Raises `_DialFailed`."""
        address = self._table.addresses[pair.peer]
        socket: PeerSocket | None = None
        link: PeerConnection | None = None
        busy_s = self._settings.dial_busy_timeout_s if pair.failures and instead_of is None else 0.0
        try:
            async with dial_timeout(
                self._settings.dial_timeout_s, busy_s, lambda: self._table.addresses.get(pair.peer) == address
            ):
                socket = await self._client.connect(address, LINK_PATH)
                link = await self._send_hello(pair, socket, address, instead_of)
        except DialTimedOut as error:
            raise _DialFailed(f"{address} did not respond within {error.after_s:g} s") from None
        except CONNECTION_ERRORS as error:
            raise _DialFailed(explain_dial_error(address, error)) from error
        finally:
            if link is None and socket is not None:
                socket.abort()
        return link

    async def _send_hello(
        self, pair: PeerPair, socket: PeerSocket, address: str, instead_of: PeerConnection | None
    ) -> PeerConnection | None:
        found = peer_name(socket.ssl_object())
        if self._local.tls and (found is None or found.node_id != pair.peer):
            there = None if found is None else found.node_id
            raise _DialFailed(wrong_node(there, address=address, expected=pair.peer))
        if found is not None and not may_send(found.role, f"link.{pair.cls}"):
            raise _DialFailed(
                f"node {pair.peer} is a {found.role}, and does not accept {pair.cls} connections"
            )
        if pair.link is not None and pair.link is not instead_of:  # it came up while we dialled
            return None
        hello = PeerHello(
            protocol_min=self._settings.protocol_min,
            protocol_max=self._settings.protocol_max,
            cluster_id=self._local.cluster_id,
            node_id=self._local.node_id,
            version=self._local.version,
            cls=pair.cls,
            to=pair.peer,
            instance=self._local.instance,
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
        pair: PeerPair,
        socket: PeerSocket,
        address: str,
        hello: PeerHello,
        reply: bytes | None,
        role: NodeRole | None,
    ) -> PeerConnection | None:
        try:
            if not reply:
                raise _DialFailed(f"{address} closed the connection without a response")
            if reply[0] == wire.REFUSAL:
                self._handle_refusal(pair, decode_refusal(reply[1:]), address)
            if reply[0] != wire.WELCOME:
                raise _DialFailed(f"{address} sent an unexpected response to the handshake")
            welcome = decode_welcome(reply[1:])
        except HelloMalformed as error:
            raise _DialFailed(f"{address} sent a malformed response: {error}") from error
        if welcome.node_id != pair.peer:
            raise _DialFailed(wrong_node(welcome.node_id, address=address, expected=pair.peer))
        if reason := why_too_old(pair.peer, welcome.version):
            self._access.record_refusal(pair.peer, "protocol", reason)
            raise _DialFailed(reason)
        if (
            pair.peer in self._access.refused
            or self._table.closing
            or self._access.is_partitioned_from(pair.peer)
        ):
            raise _DialFailed(self._table.unreachable_reason(pair.peer))
        if pair.link is not None:
            if not dial_conflicts.newer_wins(
                node_id=self._local.node_id, peer=pair.peer, outgoing=pair.link.outgoing
            ):
                return None
            self._table.down(pair.link, "replaced: both nodes connected at the same time")
        link = self._table.make_link(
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
        self._table.up(link)
        return link

    def _handle_refusal(self, pair: PeerPair, refusal: PeerRefusal, address: str) -> None:
        if refusal.code == "duplicate":
            pair.without = refusal.link
            raise _DialFailed("the peer already has another connection to this node", at_once=True)
        reason = explain_refusal(refusal, address=address, expected=pair.peer)
        self._access.record_refusal(pair.peer, refusal.code, reason)
        raise _DialFailed(reason)
