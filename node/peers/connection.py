"""One connection between two nodes for one class of traffic, from the hello on.

A link has two tasks: one reads, one writes. Whatever is put into the outbox in one turn of the loop leaves in one
message in the next. Handlers are called straight from the reading task.
"""

from __future__ import annotations

import asyncio
import socket as sockets
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any, cast

from aiohttp import ClientError, ClientResponse, ClientWebSocketResponse, WSMsgType, web

from node.identity.node_roles import NodeRole
from node.peers import wire
from node.peers.liveness import LivenessTracker, LivenessVerdict
from node.peers.send_queue import SendQueue
from node.peers.settings import PeerSettings, TrafficClass

WRITE_BUFFER_BYTES = 256 * 1024
"""What the connection holds beyond the outbox: enough to keep a fast network busy, little enough that a ping is soon
out."""

BYE_S = 0.05
"""How long a connection stays after the farewell, for it to arrive."""

_THIN_LINEAR_TIMEOUTS = 16
"""Linux's option: a connection with little under way repeats a packet six times before it begins to back off."""

CONNECTION_ERRORS = (OSError, ClientError)
"""What aiohttp raises when the other side is gone."""


class DialledSocket(ClientWebSocketResponse):
    """aiohttp's websocket of a dialler, with what is under it within reach."""

    def __init__(
        self, reader: Any, writer: Any, protocol: Any, response: Any, *args: Any, **kwargs: Any
    ) -> None:
        super().__init__(reader, writer, protocol, response, *args, **kwargs)
        self.transport: asyncio.Transport = writer.transport
        self.response: ClientResponse = response


class PeerSocket:
    """A websocket of either side and the connection under it."""

    def __init__(
        self, websocket: DialledSocket | web.WebSocketResponse, transport: asyncio.Transport
    ) -> None:
        self._websocket = websocket
        self._transport = transport
        transport.set_write_buffer_limits(high=WRITE_BUFFER_BYTES)

    async def send(self, message: bytes | bytearray) -> None:
        """Waits while the connection is clogged. Raises one of CONNECTION_ERRORS."""
        await self._websocket.send_bytes(cast(bytes, message))

    async def receive(self) -> bytes | None:
        """The next message; None when the connection has ended."""
        while True:
            message = await self._websocket.receive()
            if message.type is WSMsgType.BINARY:
                body: bytes = message.data
                return body
            if message.type is not WSMsgType.TEXT:
                return None

    def buffered_bytes(self) -> int:
        """Handed over, and not yet with the system."""
        if self._transport.is_closing():  # asyncio's TLS transport has no buffer to ask then
            return 0
        return self._transport.get_write_buffer_size()

    def use_linear_timeouts(self) -> None:
        """After a lost packet or a short cut, TCP is not to wait twice as long each time. Where the system can."""
        found = self._transport.get_extra_info("socket")
        if found is not None and sys.platform == "linux":
            with suppress(OSError, ValueError):  # closed meanwhile
                found.setsockopt(sockets.IPPROTO_TCP, _THIN_LINEAR_TIMEOUTS, 1)

    def ssl_object(self) -> Any:
        """None without TLS."""
        return self._transport.get_extra_info("ssl_object")

    def abort(self) -> None:
        """At once: what was not sent is lost, the reader wakes up."""
        with suppress(AttributeError):  # asyncio's TLS transport that was closed twice, in Python 3.11.2
            self._transport.abort()
        if isinstance(self._websocket, DialledSocket):
            self._websocket.response.close()  # gives the session its connection back


class PeerConnection:
    """Up from its making until `lower`."""

    def __init__(
        self,
        *,
        peer: str,
        cls: TrafficClass,
        name: str,
        outgoing: bool,
        address: str,
        peer_instance: str,
        peer_version: str,
        peer_role: NodeRole | None,
        settings: PeerSettings,
        socket: PeerSocket,
        on_frames: Callable[[PeerConnection, list[bytes]], None],
        greeting: bytes | None,
        now: float,
        wall: float,
        phase: float,
    ) -> None:
        """`greeting` is sent before all else (the welcome)."""
        limits = settings.limits(cls)
        self.peer = peer
        self.cls = cls
        self.name = name
        self.outgoing = outgoing
        self.address = address
        self.peer_instance = peer_instance
        self.peer_version = peer_version
        self.peer_role = peer_role
        self.up_since = now
        self.connected_at = wall
        self.used_at = now
        self.down_reason: str | None = None
        self._is_abandoned = False
        self.sent_bytes = self.received_frames = self.received_bytes = 0
        self.unknown_messages = 0
        self.send_queue = SendQueue(
            frame_bytes_max=limits.frame_bytes_max,
            queue_bytes_max=limits.queue_bytes_max,
            message_bytes_max=settings.message_bytes_max,
        )
        self._frame_bytes_max = limits.frame_bytes_max
        self._pieces = wire.FrameAssembler(limits.frame_bytes_max)
        self._liveness = LivenessTracker(now=now, interval_s=limits.ping_interval_s, phase=phase)
        self._socket = socket
        self._on_frames = on_frames
        self._greeting = greeting
        self._pong: bytes | None = None  # only the newest ping is answered: a bound of one
        self._ping: bytes | None = None
        self._wake: asyncio.Future[None] | None = None
        self._space_waiters: list[asyncio.Future[None]] = []
        self._handed_bytes = 0
        self._is_far = False
        self._loop = asyncio.get_running_loop()

    @property
    def up(self) -> bool:
        return self.down_reason is None

    @property
    def rtt_s(self) -> float | None:
        return self._liveness.rtt_s

    def use_cross_region_settings(self, settings: PeerSettings) -> None:
        """The peer stands in another region."""
        self._is_far = True
        self.send_queue.shorten_messages(settings.far_message_bytes_max)
        self._liveness.silent_s_max = max(self._liveness.silent_s_max, settings.far_silent_s)
        self._socket.use_linear_timeouts()

    def peer_certificate(self) -> bytes | None:
        """As it was when the link came up (DER); None without TLS."""
        found = self._socket.ssl_object()
        certificate: bytes | None = None if found is None else found.getpeercert(True)
        return certificate

    def send(self, frame: bytes) -> bool:
        """Queue; False when the link is down, the frame too long or the queue full."""
        if self.down_reason is not None or not self.send_queue.put(frame):
            return False
        wake = self._wake
        if wake is not None:
            self._wake = None
            if not wake.done():
                wake.set_result(None)
        return True

    async def wait_for_space(self, frame_bytes: int) -> None:
        """Return when a frame of this size has a chance, or the link is down."""
        while self.up and not self.send_queue.has_space(frame_bytes):
            waiter: asyncio.Future[None] = self._loop.create_future()
            self._space_waiters.append(waiter)
            await waiter

    @property
    def tick_within_s(self) -> float:
        """After a tick: until the next one."""
        return self._liveness.tick_within_s

    def tick(self, now: float) -> str | None:
        """The reason when the other side must be taken for gone."""
        verdict = self._liveness.tick(
            now, handed_bytes=self._handed_bytes, buffered_bytes=self._socket.buffered_bytes()
        )
        if verdict is LivenessVerdict.DEAD:
            return f"no answer for {self._liveness.silent_s:.1f} s"
        if verdict is LivenessVerdict.PING:
            self.ping(now)
        return None

    def ping(self, now: float) -> None:
        """Ask whether the other side is there."""
        self._ping = wire.encode_ping(self._liveness.ping(now))
        self._wake_writer()

    def close(self, reason: str) -> None:
        """The link is down, from now: nothing more is delivered or queued. Idempotent; both tasks end soon."""
        if self.down_reason is not None:
            return
        self.down_reason = reason
        self.send_queue.clear()
        self._release_space_waiters()
        self._wake_writer()
        if self._socket.buffered_bytes():
            self._socket.abort()  # nobody reads: a farewell would wait for ever, and the writer with it
        else:
            self._loop.call_later(BYE_S, self._socket.abort)

    def abandon(self, reason: str) -> None:
        """As `lower`, but the other side is not told: the connection stays, unanswered, until that side gives it up or
        `abort` is called."""
        self._is_abandoned = True
        self.down_reason = reason
        self.send_queue.clear()
        self._release_space_waiters()

    def abort(self) -> None:
        """End the connection of one that was abandoned."""
        self._socket.abort()

    async def run(self, on_end: Callable[[PeerConnection, str], None]) -> None:
        """Read and write until the link ends; `on_end` is told the reason at once. Cancelled: the connection is
        aborted too."""
        writing = asyncio.create_task(self._write(), name=f"link {self.peer}/{self.cls} writes")
        writing.add_done_callback(lambda _: self._socket.abort())
        reason = "this node closes"
        try:
            reason = await self._read()
        finally:
            on_end(self, reason)
            self.close(reason)
            self._socket.abort()
            writing.cancel()
            await asyncio.wait([writing])
        if not writing.cancelled():
            error = writing.exception()
            if error is not None and not isinstance(error, CONNECTION_ERRORS):
                raise error  # a broken connection is no news: the reader has seen the same end

    # ---- the two tasks ----------------------------------------------------------------------------------------

    async def _read(self) -> str:
        receive = self._socket.receive
        while True:
            try:
                message = await receive()
            except CONNECTION_ERRORS as error:
                return f"the connection broke: {error or type(error).__name__}"
            if self.down_reason is not None:
                if self._is_abandoned and message is not None:
                    continue
                return self.down_reason
            if message is None:
                return "the connection was closed"
            try:
                close_reason = self._on_message(message)
            except wire.MalformedPeerMessage as garbage:
                return f"the other side sent garbage: {garbage}"
            if close_reason is not None:
                return close_reason

    def _on_message(self, message: bytes) -> str | None:
        """One message; a reason when it was the last. Raises Garbage."""
        now = self._loop.time()
        self._liveness.heard(now)
        self.received_bytes += len(message)
        kind = message[0] if message else 0
        match kind:
            case wire.FRAMES:
                self._deliver(wire.decode_frames(message), now)
            case wire.PIECE | wire.LAST_PIECE:
                frame = self._pieces.add(message)
                self.used_at = now
                if frame is not None:
                    self._deliver([frame], now)
                elif self._is_far and self.cls is TrafficClass.RAFT:
                    self._deliver([], now)  # heartbeats wait behind this frame
            case wire.PING:
                self._pong = wire.encode_pong(message)
                self._wake_writer()
            case wire.PONG:
                self._liveness.pong(now, int.from_bytes(message[1:9], "big"))
            case wire.BYE:
                return f"the other side closed it: {wire.decode_bye(message)}"
            case _:
                self.unknown_messages += 1
        return None

    def _deliver(self, frames: list[bytes], now: float) -> None:
        self.received_frames += len(frames)
        self.used_at = now
        self._on_frames(self, frames)

    async def _write(self) -> None:
        send_queue, send = self.send_queue, self._socket.send
        if self._greeting is not None:
            await send(self._greeting)
            self._greeting = None
        while self.down_reason is None:
            if self._ping is not None or self._pong is not None:
                await self._write_control()
            message = send_queue.take()
            if message is None:
                await self._wait_work()
                continue
            size = len(message)
            self._handed_bytes += size
            await send(message)
            send_queue.written()
            self.sent_bytes += size
            self.used_at = self._loop.time()
            if self._space_waiters:
                self._release_space_waiters()
        await self._say_bye(self.down_reason)

    async def _write_control(self) -> None:
        due = (self._pong, self._ping)
        self._pong = self._ping = None
        for message in due:
            if message is not None:
                self._handed_bytes += len(message)
                await self._socket.send(message)

    async def _wait_work(self) -> None:
        if self.down_reason is None and self._ping is None and self._pong is None:
            self._wake = self._loop.create_future()
            await self._wake

    async def _say_bye(self, reason: str) -> None:
        """Tell the other side why; it closes the connection then."""
        if self._is_abandoned:
            await asyncio.Event().wait()  # until the reader ends
        await self._socket.send(wire.encode_bye(reason))
        await asyncio.sleep(BYE_S)

    def _wake_writer(self) -> None:
        wake, self._wake = self._wake, None
        if wake is not None and not wake.done():
            wake.set_result(None)

    def _release_space_waiters(self) -> None:
        waiters, self._space_waiters = self._space_waiters, []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)
