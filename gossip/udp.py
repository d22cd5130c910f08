"""`Gossip`, the asyncio driver that provides the core with sockets, timers and randomness.

Each datagram is decrypted, decoded and handled directly in the loop's callback, and its effects are performed before
the next one is read. Only streams and seeds need tasks, and one task group owns them all.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import logging
import os
import random
import secrets
import socket
from collections import Counter
from collections.abc import Callable, Collection, Coroutine, Sequence
from types import TracebackType
from typing import Any, Literal, Self

from msgspec import Struct

from gossip import codec
from gossip.core import Membership
from gossip.distance import RegionOf
from gossip.dual_stack import bind_dual_stack, is_dual_stack_wildcard
from gossip.effects import (
    ContactSeeds,
    Effect,
    Established,
    IdConflictDetected,
    MemberEvent,
    Request,
    Response,
    SendDatagram,
    SendStreamRequest,
    SendStreamResponse,
    StreamOnly,
    StreamRequestFailed,
    TableSync,
)
from gossip.encryption import SESSION_BYTES, Keyring, PacketCipher
from gossip.errors import IdConflict, MalformedGossipMessage, PacketRejected, SettingsInvalid, StreamFailed
from gossip.messages import (
    Address,
    Compare,
    InSync,
    Member,
    NodeId,
    PushAck,
    State,
    StreamAck,
    StreamPing,
    decode_datagram,
    encode_datagram,
)
from gossip.seeds import SEED_ADDRESSES_MAX, Resolve, parse_seed, resolve_by_dns, retry_delay_s
from gossip.settings import GossipSettings
from gossip.stats import MembershipStats
from gossip.stream import FRAME_BYTES_MAX, Streams, TcpStreams
from gossip.table import MemberSnapshot, is_live

log = logging.getLogger("gossip")

Phase = Literal["starting", "searching", "member", "leaving", "closed"]
_STREAM_TIMEOUT_S = 5.0
_BIND_TRIES = 16
_EXCHANGES_AFTER_ISOLATION = 3
_RECEIVE_BUFFER_BYTES = 1 << 20  # absorbs a burst from a few hundred members while the loop is busy


class GossipStatus(Struct, frozen=True):
    """The status of this member, for display to operators."""

    node_id: NodeId
    address: Address | None
    phase: Phase
    live: int
    seeds: tuple[str, ...]
    join_rounds: int  # rounds of contacting the seeds so far
    join_error: str  # why the last round failed; "" when it did not
    conflict: str  # the two addresses that claim our id; "" when there are none


class GossipStats(Struct, frozen=True):
    """The traffic totals since startup.

    `dropped` counts packets by reason. In addition to `encryption.REASONS`, these are:
    - `malformed`: authenticated, but invalid.
    - `outsider`: a stream message from an excluded member.
    - `unknown_message`: a single message from a newer version was skipped.
    - `unsent`: the operating system did not send it.
    """

    core: MembershipStats
    received: int
    received_bytes: int
    sent: int
    sent_bytes: int
    dropped: dict[str, int]


class Gossip:
    """One running member, with a UDP socket and streams on the same port number.

    Use it as `async with Gossip(...) as gossip:`. Exiting closes the sockets, so call `leave` first to notify the other
    members.

    Entering waits until a seed has responded or all have failed. It raises `IdConflict` if another live process has our
    id, and `OSError` if the port cannot be bound. Unreachable seeds are not an error: retries continue, and `status()`
    shows them. A later failure cancels the block and is raised from it.

    `on_event` is called after each member change, in order and outside the core. It must not block.
    """

    def __init__(
        self,
        *,
        node_id: str,
        keyring: Keyring,
        cluster_id: str,
        bind: Address,
        seeds: Sequence[str] = (),
        meta: bytes = b"",
        advertise_host: str | None = None,
        settings: GossipSettings | None = None,
        streams: Streams | None = None,
        on_event: Callable[[MemberEvent], None] | None = None,
        resolve: Resolve = resolve_by_dns,
        rng: random.Random | None = None,
        place_of: RegionOf | None = None,
    ) -> None:
        """Validate the configuration, without opening sockets. Raises `SettingsInvalid`.

        `advertise_host` is the numeric address at which peers reach this node. It is required if `bind` is a wildcard.
        `place_of` maps metadata to a region (see `distance.py`).
        """
        host = advertise_host or bind.host
        try:
            if ipaddress.ip_address(host).is_unspecified:
                raise SettingsInvalid(
                    f"other nodes cannot reach {host}; set advertise_host to an address of this host"
                )
        except ValueError as error:
            raise SettingsInvalid(f"{host!r} is not a numeric IP address") from error
        if not 0 < len(node_id) <= 64:
            raise SettingsInvalid(f"a node id must have 1 to 64 characters, not {len(node_id)}")
        self._node_id = NodeId(node_id)
        self._bind = bind
        self._advertise_host = host
        self._seeds = tuple(seeds)
        self._seed_targets = [parse_seed(seed, bind.port) for seed in seeds]
        self._meta = meta
        self._settings = settings or GossipSettings()
        self._streams: Streams = streams or TcpStreams()
        self._on_event = on_event
        self._resolve = resolve
        self._place_of = place_of
        self._rng = rng or random.Random(secrets.randbits(128))  # noqa: S311 - only picks peers
        self._cipher = PacketCipher(keyring, cluster_id, session=os.urandom(SESSION_BYTES))
        self._core: Membership | None = None
        self._transports: dict[bool, asyncio.DatagramTransport] = {}  # the key is True for IPv6
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        self._tasks = asyncio.TaskGroup()
        self._background: set[asyncio.Task[object]] = set()
        self._failure: asyncio.Future[None] | None = None
        self._excluded: set[NodeId] = set()
        self._stream_only: set[NodeId] = set()  # members already logged as unreachable by UDP
        self._allowed_addresses: set[Address] | None = None  # set by `keep_among`
        self._joined = asyncio.Event()
        self._spread = asyncio.Event()
        self._phase: Phase = "starting"
        self._join_rounds = 0
        self._join_error = ""
        self._conflict = ""
        self._dropped: Counter[str] = Counter()
        self._received = self._received_bytes = self._sent = self._sent_bytes = 0

    # Lifecycle.

    async def __aenter__(self) -> Self:
        await self._open_sockets()
        await self._tasks.__aenter__()
        try:
            self._failure = asyncio.get_running_loop().create_future()
            self._start(self._watch_failure(), "gossip failure watch")
            await self._join_first()
        except BaseException as error:
            await self.__aexit__(type(error), error, error.__traceback__)
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop the timer, the tasks and the sockets, in that order. Re-raises a background task's error."""
        self._phase = "closed"
        if self._timer is not None:
            self._timer.cancel()
        for background in list(self._background):
            background.cancel()
        failure = self._failure
        try:
            await self._tasks.__aexit__(kind, error, trace)
        except BaseExceptionGroup as group:
            single = group.exceptions[0] if len(group.exceptions) == 1 else None
            if single is None:
                raise
            if single is not error:
                raise single from None
        finally:
            if failure is not None:
                failure.cancel()
            for transport in self._transports.values():
                transport.close()
            await self._streams.close()
            await asyncio.sleep(0)  # the transport calls connection_lost in the next step

    async def leave(self, timeout_s: float = 3.0) -> bool:
        """Announce that this node is leaving. Exit the `async with` block afterwards.

        Return True if the announcement was fully disseminated, or False if `timeout_s` expired first.
        """
        core, loop = self._running(), asyncio.get_running_loop()
        self._phase = "leaving"
        self._spread.clear()
        self._process_effects(core.leave(loop.time()))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._spread.wait()
        return core.has_spread

    async def wait_joined(self) -> None:
        """Wait until this node has announced itself to the cluster. Without seeds, that is immediate."""
        await self._joined.wait()

    # Public interface.

    @property
    def address(self) -> Address:
        """The address that this node advertises."""
        return self._running().me.address

    def members(self) -> MemberSnapshot:
        """Return a snapshot of all rows, including tombstones."""
        return self._running().members(asyncio.get_running_loop().time())

    def live_members(self) -> list[Member]:
        """Return the alive and suspect members, including this node."""
        return [row for row in self.members() if is_live(row)]

    def get(self, node_id: str) -> Member | None:
        return self._running().get(NodeId(node_id))

    def set_meta(self, meta: bytes) -> None:
        """Announce new metadata. Raises `MetaTooLarge`."""
        self._process_effects(self._running().announce(asyncio.get_running_loop().time(), meta=meta))

    def exclude(self, node_id: str) -> None:
        """Ignore a removed node from now on (see `Membership.exclude`). May be called before the sockets open."""
        self._excluded.add(NodeId(node_id))
        if self._core is not None and self._phase != "closed":
            self._process_effects(self._core.exclude(asyncio.get_running_loop().time(), NodeId(node_id)))

    def probe_soon(self, node_id: str) -> None:
        """Report lost contact with a member, so that it is probed next. See `Membership.probe_soon`."""
        if self._core is not None and self._phase != "closed":
            self._process_effects(self._core.probe_soon(asyncio.get_running_loop().time(), NodeId(node_id)))

    def on_reconnected(self, node_id: str) -> None:
        """Report regained contact with a member. See `Membership.on_reconnected`."""
        if self._core is not None and self._phase != "closed":
            self._process_effects(
                self._core.on_reconnected(asyncio.get_running_loop().time(), NodeId(node_id))
            )

    def round_trip_s(self, node_id: str) -> float | None:
        """See `Membership.round_trip_s`."""
        return None if self._core is None else self._core.round_trip_s(NodeId(node_id))

    def keep_among(self, node_ids: Collection[str] | None) -> None:
        """Drop all traffic except with the given members, or lift the restriction with None.

        Lifting it starts exchanges with a few of the other members, because each side considers the other dead.
        """
        rows, before = self.members(), self._allowed_addresses
        self._allowed_addresses = (
            None if node_ids is None else {row.address for row in rows if row.node_id in node_ids}
        )
        if self._allowed_addresses is None and before is not None and self._phase != "closed":
            separated = [row for row in rows if row.address.host and row.address not in before]
            separated = [
                row for row in separated if row.state is not State.LEFT and row.node_id != self._node_id
            ]
            for row in self._rng.sample(separated, min(len(separated), _EXCHANGES_AFTER_ISOLATION)):
                self._process_effects([SendStreamRequest(row.address, self._running().open_exchange())])

    def status(self) -> GossipStatus:
        core = self._core
        return GossipStatus(
            node_id=self._node_id,
            address=None if core is None else core.me.address,
            phase=self._phase,
            live=0 if core is None else core.live_count,
            seeds=self._seeds,
            join_rounds=self._join_rounds,
            join_error=self._join_error,
            conflict=self._conflict,
        )

    def stats(self) -> GossipStats:
        return GossipStats(
            core=self._running().stats(),
            received=self._received,
            received_bytes=self._received_bytes,
            sent=self._sent,
            sent_bytes=self._sent_bytes,
            dropped=dict(self._dropped),
        )

    # Sockets.

    async def _open_sockets(self) -> None:
        loop = asyncio.get_running_loop()
        for last in reversed(range(_BIND_TRIES)):
            port = await self._streams.serve(self._bind.host, self._bind.port, self._respond)
            try:
                await self._open_datagrams(port)
                break
            except OSError:
                await self._streams.close()
                if self._bind.port or not last:  # for port 0, retry with another port
                    raise
        self._core = Membership(
            node_id=self._node_id,
            address=Address(self._advertise_host, port),
            meta=self._meta,
            instance=secrets.randbits(63),
            settings=self._settings,
            rng=self._rng,
            place_of=self._place_of,
        )
        for node_id in self._excluded:
            self._core.exclude(loop.time(), node_id)

    async def _open_datagrams(self, port: int) -> None:
        loop, host = asyncio.get_running_loop(), self._bind.host
        bound: list[socket.socket | None] = [None]
        if is_dual_stack_wildcard(host):
            bound = [*bind_dual_stack(socket.SOCK_DGRAM, port)]
        for each in bound:
            where: dict[str, Any] = {"local_addr": (host, port)} if each is None else {"sock": each}
            transport, _ = await loop.create_datagram_endpoint(lambda: _DatagramProtocol(self), **where)
            sock = transport.get_extra_info("socket")
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BUFFER_BYTES)
            self._transports[sock.family == socket.AF_INET6] = transport

    def on_datagram(self, packet: bytes, source: Address) -> None:
        """Handle an incoming datagram. Never raises: bad packets are dropped, and an internal error stops
        the member.
        """
        if self._allowed_addresses is not None and source not in self._allowed_addresses:
            return
        self._received += 1
        self._received_bytes += len(packet)
        try:
            plain = self._cipher.decrypt(packet, bytes_max=self._settings.datagram_bytes_max)
            messages, unknown = decode_datagram(plain)
        except PacketRejected as rejected:
            self._dropped[rejected.reason] += 1
            return
        except MalformedGossipMessage:
            self._dropped["malformed"] += 1
            return
        self._dropped["unknown_message"] += unknown
        core, now = self._core, asyncio.get_running_loop().time()
        if core is None:  # The sockets are still being bound. The sender probes again.
            return
        try:
            for message in messages:
                self._perform(core.handle(now, message, source))
            self._arm_timer()
        except Exception as error:
            self._fail(error)

    def on_unsent(self) -> None:
        """Count a datagram that could not be sent or was reported as undeliverable (ICMP)."""
        self._dropped["unsent"] += 1

    def _respond(self, packet: bytes) -> bytes | None:
        """Return the response to a stream request, or None if it is not a valid request from a member."""
        # the port opens just before the core is created
        if self._core is None or self._phase == "closed":
            return None
        request = self._decode_stream_packet(packet)
        if request is None:
            return None
        if (
            self._allowed_addresses is not None
            and getattr(self.get(request.source), "address", None) not in self._allowed_addresses
        ):
            return None
        if not _is_request(request):
            self._dropped["malformed"] += 1
            return None
        try:
            effects = self._running().handle(asyncio.get_running_loop().time(), request)
            self._process_effects(
                [effect for effect in effects if not isinstance(effect, SendStreamResponse)]
            )
        except Exception as error:
            self._fail(error)
            return None
        (response,) = [effect.response for effect in effects if isinstance(effect, SendStreamResponse)]
        return self._cipher.encrypt(codec.encode(response))

    def _decode_stream_packet(self, packet: bytes) -> Request | Response | None:
        try:
            message = codec.decode(self._cipher.decrypt(packet, bytes_max=FRAME_BYTES_MAX))
            if not self._running().is_excluded(message.source):
                return message
            self._dropped["outsider"] += 1
        except PacketRejected as rejected:
            self._dropped[rejected.reason] += 1
        except MalformedGossipMessage:
            self._dropped["malformed"] += 1
        return None

    # The core's effects.

    def _perform(self, effects: Sequence[Effect]) -> None:
        for effect in effects:
            match effect:
                case SendDatagram():
                    self._send(effect)
                case MemberEvent():
                    self._emit(effect)
                case SendStreamRequest():
                    self._start(self._request(effect.address, effect.request), f"gossip ask {effect.address}")
                case Established():
                    self._phase = "member"
                    self._join_error = ""
                    self._joined.set()
                    log.info("joined the cluster", extra={"event": "gossip.joined", "node_id": self._node_id})
                case ContactSeeds():
                    if self._seeds:
                        self._start(self._call_absent_seeds(), "gossip call seeds")
                case StreamOnly():
                    self._warn_stream_only(effect.member.node_id)
                case IdConflictDetected():
                    self._report_conflict(effect)
                case SendStreamResponse():
                    raise AssertionError("an answer outside of a stream request")

    def _process_effects(self, effects: Sequence[Effect]) -> None:
        """Perform the effects, and set the timer to the core's next deadline."""
        self._perform(effects)
        self._arm_timer()

    def _send(self, effect: SendDatagram) -> None:
        if self._allowed_addresses is not None and effect.address not in self._allowed_addresses:
            return
        transport = self._transports.get(":" in effect.address.host)
        packet = self._cipher.encrypt(encode_datagram(effect.messages))
        self._sent += 1
        self._sent_bytes += len(packet)
        if transport is None:  # no socket for this address family
            self.on_unsent()
        elif not transport.is_closing():
            transport.sendto(packet, tuple(effect.address))

    def _emit(self, event: MemberEvent) -> None:
        row = event.member
        self._stream_only.discard(row.node_id)
        log.info(
            "member changed",
            extra={
                "event": f"gossip.{event.change.value}",
                "node_id": self._node_id,
                "member": row.node_id,
                "incarnation": row.incarnation,
                "address": str(row.address),
            },
        )
        if self._on_event is not None:
            self._on_event(event)

    def _warn_stream_only(self, member: NodeId) -> None:
        """Warn that a member is unreachable by UDP. The warning repeats only after the member changes."""
        if member in self._stream_only:
            return
        self._stream_only.add(member)
        log.warning(
            "a member responds over TCP but not over UDP; check whether UDP is blocked",
            extra={"event": "gossip.stream_only", "member": member},
        )

    def _report_conflict(self, conflict: IdConflictDetected) -> None:
        self._conflict = f"{conflict.ours} and {conflict.theirs}"
        text = f"two nodes claim the id {conflict.node_id}: {conflict.ours} (this one) and {conflict.theirs}"
        log.error(
            text,
            extra={
                "event": "gossip.id_conflict",
                "node_id": conflict.node_id,
                "ours": str(conflict.ours),
                "theirs": str(conflict.theirs),
            },
        )
        if conflict.fatal:
            self._fail(IdConflict(f"{text}; this node started later and cannot join: give it a unique id"))

    def _arm_timer(self) -> None:
        core = self._core
        if core is None or self._phase == "closed":
            return
        if core.has_spread:
            self._spread.set()
        deadline = core.next_deadline()
        if self._timer is not None:
            if self._timer_at == deadline and not self._timer.cancelled():
                return
            self._timer.cancel()
            self._timer = None
        if deadline is not None:
            self._timer_at = deadline  # uvloop's handle has no time if it is already due
            self._timer = asyncio.get_running_loop().call_at(deadline, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        core, loop = self._running(), asyncio.get_running_loop()
        try:
            # The loop may fire up to one clock tick early, but the core acts only at or after its deadline.
            self._process_effects(core.on_tick(max(loop.time(), core.next_deadline() or 0.0)))
        except Exception as error:
            self._fail(error)

    # Tasks: streams, seeds and fatal errors.

    def _start(self, work: Coroutine[Any, Any, object], name: str) -> asyncio.Task[object]:
        background = self._tasks.create_task(work, name=name)
        self._background.add(background)
        background.add_done_callback(self._background.discard)
        return background

    async def _request(self, address: Address, request: Request) -> bool:
        """Send a stream request and pass the outcome to the core. Return whether another process responded."""
        core, loop = self._running(), asyncio.get_running_loop()
        response: Request | Response | None = None
        try:
            if self._allowed_addresses is not None and address not in self._allowed_addresses:
                raise StreamFailed("this member is isolated")
            async with asyncio.timeout(_STREAM_TIMEOUT_S):
                packet = await self._streams.ask(address, self._cipher.encrypt(codec.encode(request)))
        except (StreamFailed, TimeoutError) as error:
            if not self._joined.is_set():
                self._join_error = f"{address}: {str(error) or 'timed out'}"
        else:
            response = self._decode_stream_packet(packet)
            if response is not None and not _is_response_to(request, response):
                self._dropped["malformed"] += 1
                response = None
        if self._phase == "closed":
            return False
        if response is None:
            self._process_effects(core.handle(loop.time(), StreamRequestFailed(request)))
            return False
        self._process_effects(core.handle(loop.time(), response, address))
        return (response.source, response.instance) != (request.source, request.instance)

    async def _join_first(self) -> None:
        """Wait until the join succeeds or the first round fails. Retries continue in the background."""
        if not self._seeds:
            self._process_effects(self._running().establish(asyncio.get_running_loop().time()))
            return
        self._phase = "searching"
        calls = self._start(self._call_round(), "gossip call seeds")
        joined = self._start(self._joined.wait(), "gossip joined")
        await asyncio.wait({calls, joined}, return_when=asyncio.FIRST_COMPLETED)
        joined.cancel()
        if not self._joined.is_set():
            self._start(self._join(), "gossip join")

    async def _join(self) -> None:
        while not self._joined.is_set():
            delay_s = retry_delay_s(self._join_rounds, self._rng)
            log.log(
                logging.WARNING if self._join_rounds == 1 else logging.DEBUG,  # see also `status()`
                "no seed responded; retrying",
                extra={
                    "event": "gossip.searching",
                    "node_id": self._node_id,
                    "seeds": list(self._seeds),
                    "rounds": self._join_rounds,
                    "error": self._join_error,
                    "next_s": round(delay_s, 3),
                },
            )
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(delay_s):
                    await self._joined.wait()
            if not self._joined.is_set():
                await self._call_round()

    async def _call_round(self) -> None:
        """Contact the seeds, except for this node's own address.

        If no one else responds and every seed's addresses include ours, this node becomes the first member. A seed name
        may resolve to several of our own addresses, or to those of all members.
        """
        core = self._running()
        own = core.me.address
        self._join_rounds += 1
        self._join_error = ""
        found = await self._resolve_seeds()
        addresses = {address for each in found for address in each} - {own}
        chosen = self._rng.sample(sorted(addresses), min(len(addresses), SEED_ADDRESSES_MAX))
        responded = await asyncio.gather(
            *(self._request(address, core.open_exchange()) for address in chosen)
        )
        if not any(responded):
            if all(own in each for each in found):
                self._process_effects(core.establish(asyncio.get_running_loop().time()))
        elif not self._joined.is_set():
            # An id conflict check is running. After a few probes, it ends in a join or a conflict.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(4 * self._settings.probe_period_s):
                    await self._joined.wait()

    async def _call_absent_seeds(self) -> None:
        """Contact one seed that is not a live member. It may be on the other side of a healed partition."""
        core = self._running()
        present = {row.address for row in self.members() if is_live(row)}
        absent = sorted({address for found in await self._resolve_seeds() for address in found} - present)
        if absent:
            await self._request(self._rng.choice(absent), core.open_exchange())

    async def _resolve_seeds(self) -> list[Sequence[Address]]:
        """Return the addresses of each seed, which are empty for a name that does not resolve."""
        return await asyncio.gather(*(self._resolve_seed(host, port) for host, port in self._seed_targets))

    async def _resolve_seed(self, host: str, port: int) -> Sequence[Address]:
        try:
            async with asyncio.timeout(_STREAM_TIMEOUT_S):
                return await self._resolve(host, port)
        except OSError as error:  # TimeoutError included
            if not self._joined.is_set():
                self._join_error = f"{host} cannot be resolved: {str(error) or 'timed out'}"
            return ()

    def _fail(self, error: Exception) -> None:
        assert self._failure is not None
        if not self._failure.done():
            self._failure.set_exception(error)

    async def _watch_failure(self) -> None:
        assert self._failure is not None
        await self._failure

    def _running(self) -> Membership:
        if self._core is None:
            raise RuntimeError("this Gossip has not been entered: use `async with`")
        return self._core


class _DatagramProtocol(asyncio.DatagramProtocol):
    """Forwards asyncio's socket callbacks to `Gossip`."""

    def __init__(self, gossip: Gossip) -> None:
        self._gossip = gossip

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        self._gossip.on_datagram(data, Address(addr[0], addr[1]))

    def error_received(self, exc: Exception) -> None:
        self._gossip.on_unsent()


def _is_request(message: Request | Response) -> bool:
    if isinstance(message, TableSync):
        return message.push
    return isinstance(message, StreamPing | Compare)


def _is_response_to(request: Request, response: Request | Response) -> bool:
    if isinstance(request, StreamPing):
        return isinstance(response, StreamAck)
    if isinstance(request, Compare):
        return isinstance(response, InSync) or (isinstance(response, TableSync) and not response.push)
    return isinstance(response, PushAck)
