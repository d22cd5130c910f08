"""Remote calls and streams between nodes, over peer connections of class `api`.

A call that was not sent raises `Unavailable`, which is definite. A call that was sent and then timed out or lost its
connection raises `OutcomeUnknown`.

If the calling side is cancelled or disconnects, the remote handler is cancelled, so work that must not be lost cannot
run in a handler. Handlers see the sender's `current_caller`. A stream sends at most one window of chunks in advance of
its reader.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final

import msgspec

from node.authorization.caller import current_caller, set_caller
from node.errors import OutcomeUnknown, Overloaded, ThaiyyalError, TooLarge, Unavailable
from node.errors.serialization import SerializedError, deserialize_error, serialize_error
from node.identity.node_roles import NodeRole, may_send, role_forbidden_error, rule_of
from node.peers.mesh import Mesh
from node.peers.rpc_messages import (
    Message,
    RpcCancel,
    RpcRequest,
    RpcResponse,
    StreamChunk,
    StreamCredit,
    StreamEnd,
    decode,
    encode,
)
from node.peers.settings import TrafficClass

log = logging.getLogger(__name__)

ServeCall = Callable[[str, bytes], Awaitable[bytes]]
ServeStream = Callable[[str, bytes], AsyncIterator[bytes]]

WINDOW_CHUNKS: Final = 16
"""Chunks in flight in one stream between nodes."""
SERVED_MAX: Final = 32_768
"""The maximum concurrent incoming calls and streams, beyond which they get `Overloaded`.

It is high because 10,000 or more calls may be waiting for results.
"""
CONNECT_WAIT_S: Final = 5.0
"""The maximum time that a call waits for a connection, within its own timeout."""
_ENVELOPE_BYTES: Final = 1024  # allowance for the id, method and msgpack overhead


class PeerRpcStats(msgspec.Struct, frozen=True, kw_only=True):
    """RPC statistics since startup. `pending` and `served_now` are current values."""

    pending: int
    served_now: int
    served_now_peak: int
    called: int
    served: int
    refused: int
    garbage: int
    late: int
    """Responses that arrived after the caller stopped waiting."""


class PeerRpc:
    """A node's RPC client and server. Register handlers before peers connect, and use it from one event loop."""

    def __init__(
        self, mesh: Mesh, *, served_max: int = SERVED_MAX, link_wait_s: float = CONNECT_WAIT_S
    ) -> None:
        self._mesh = mesh
        self._served_max = served_max
        self._link_wait_s = link_wait_s
        self._payload_bytes_max = mesh.settings.api.frame_bytes_max - _ENVELOPE_BYTES
        self._methods: dict[str, ServeCall] = {}
        self._streams: dict[str, ServeStream] = {}
        self._last_id = secrets.randbits(40)  # random, so that responses to an earlier process do not match
        self._outgoing: dict[int, _OutgoingCall] = {}
        self._incoming: dict[tuple[str, int], _IncomingCall] = {}
        self._served_peak = 0
        self._called = self._served = self._refused = self._garbage = self._late = 0
        self._closed = False
        mesh.handle(TrafficClass.API, on_frames=self._on_frames, on_down=self._on_disconnect)

    def serve(self, method: str, handler: ServeCall) -> None:
        """Register `handler(node_id, payload)` for a method.

        A `ThaiyyalError` is sent to the caller with its fields. Any other exception is logged and reported as an
        internal error. The handler is cancelled if the caller gives up or disconnects.
        """
        self._check_rule(method)
        self._methods[method] = handler

    def serve_stream(self, method: str, handler: ServeStream) -> None:
        """Register a streaming handler, like `serve`. Its iterator is closed when the caller stops reading."""
        self._check_rule(method)
        self._streams[method] = handler

    def _check_rule(self, method: str) -> None:
        if rule_of(f"call.{method}") is None and self._mesh.tls:
            log.error(
                "no role may call this method; add it to node/identity/node_roles.py",
                extra={"event": "calls.no_rule", "method": method},
            )

    def methods(self) -> frozenset[str]:
        """Return the names of all registered methods, including streams."""
        return frozenset((*self._methods, *self._streams))

    def role_of(self, peer: str) -> NodeRole | None:
        """Return the role in a peer's certificate, or None if it is unknown or the peer is this node."""
        return self._mesh.role_of(peer, TrafficClass.API)

    def reaches(self, peer: str) -> bool:
        """Return whether any connection to the peer is up, in which case one for calls can be opened quickly."""
        return any(self._mesh.is_up(peer, cls) for cls in TrafficClass)

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
        """Call a method on a peer and return the response.

        Raises the handler's error. Raises `Unavailable`, `TooLarge` or `Overloaded`, all definite, if nothing was sent.
        Raises `OutcomeUnknown` if the connection broke or `timeout_s` expired after sending.
        """
        if peer == self._mesh.node_id:
            return await self._call_here(method, payload, timeout_s)
        deadline = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s
        outgoing = await self._send(peer, method, payload, window=0, timeout_s=timeout_s)
        try:
            async with asyncio.timeout_at(deadline):
                return await outgoing.response
        except TimeoutError:
            raise OutcomeUnknown(
                f"node {peer} did not respond to {method} within {timeout_s:g} s; the request may have taken effect"
            ) from None
        finally:
            self._finish(outgoing)

    async def stream(self, peer: str, method: str, payload: bytes) -> AsyncIterator[bytes]:
        """Yield the chunks of a streaming method. Raises like `call`, even mid-stream. Use `aclose` to stop early."""
        if peer == self._mesh.node_id:
            async for chunk in self._stream_here(method, payload):
                yield chunk
            return
        outgoing = await self._send(peer, method, payload, window=WINDOW_CHUNKS, timeout_s=None)
        consumed = 0
        try:
            while True:
                while outgoing.chunks:
                    yield outgoing.chunks.popleft()
                    consumed += 1
                    if consumed >= WINDOW_CHUNKS // 2:
                        self._mesh.send(peer, TrafficClass.API, encode(StreamCredit(outgoing.id, consumed)))
                        consumed = 0
                if outgoing.response.done():
                    outgoing.response.result()
                    return
                outgoing.news.clear()
                await outgoing.news.wait()
        finally:
            self._finish(outgoing)

    async def close(self) -> None:
        """Cancel all incoming calls and fail all outgoing ones."""
        self._closed = True
        for outgoing in list(self._outgoing.values()):
            outgoing.fail(OutcomeUnknown(f"this node stopped while it was waiting for {outgoing.method}"))
        incoming = [each.background for each in self._incoming.values()]
        for background in incoming:
            background.cancel()
        if incoming:
            await asyncio.wait(incoming)

    def stats(self) -> PeerRpcStats:
        return PeerRpcStats(
            pending=len(self._outgoing),
            served_now=len(self._incoming),
            served_now_peak=self._served_peak,
            called=self._called,
            served=self._served,
            refused=self._refused,
            garbage=self._garbage,
            late=self._late,
        )

    # ---- the caller's side ------------------------------------------------------------------------------------

    async def _send(
        self, peer: str, method: str, payload: bytes, *, window: int, timeout_s: float | None
    ) -> _OutgoingCall:
        if len(payload) > self._payload_bytes_max:
            raise TooLarge(
                f"the {method} request has {len(payload)} bytes, but peer messages are limited to "
                f"{self._payload_bytes_max} bytes"
            )
        mesh = self._mesh
        if self._closed:
            raise Unavailable("this node is stopping; nothing was sent")
        if not mesh.is_up(peer, TrafficClass.API):
            wait_s = self._link_wait_s if timeout_s is None else min(timeout_s, self._link_wait_s)
            await mesh.wait_up(peer, TrafficClass.API, timeout_s=wait_s)
        self._last_id += 1
        outgoing = _OutgoingCall(self._last_id, peer, method)
        frame = encode(RpcRequest(outgoing.id, method, payload, window, current_caller()))
        self._outgoing[outgoing.id] = outgoing
        if not mesh.send(peer, TrafficClass.API, frame):
            self._outgoing.pop(outgoing.id)
            if mesh.is_up(peer, TrafficClass.API):
                raise Overloaded(
                    f"the send buffer for node {peer} is full; nothing was sent",
                    limit="links.api.queue_bytes_max",
                )
            raise Unavailable(f"the connection to node {peer} was lost before {method} was sent")
        self._called += 1
        return outgoing

    def _finish(self, outgoing: _OutgoingCall) -> None:
        """Clean up an outgoing call, and cancel it on the peer if it is still running there."""
        known = self._outgoing.pop(outgoing.id, None)
        if not outgoing.response.done():
            outgoing.response.cancel()
        elif not outgoing.response.cancelled():
            outgoing.response.exception()  # retrieve it, in case the caller did not
        if known is not None and not outgoing.ended:
            self._mesh.send(outgoing.peer, TrafficClass.API, encode(RpcCancel(outgoing.id)))

    async def _call_here(self, method: str, payload: bytes, timeout_s: float | None) -> bytes:
        handler = self._methods.get(method)
        if handler is None:
            raise self._unknown(method)
        try:
            async with asyncio.timeout(timeout_s) as limit:
                return await handler(self._mesh.node_id, payload)
        except TimeoutError:
            if not limit.expired():
                raise
            raise OutcomeUnknown(
                f"this node did not respond to {method} within {timeout_s:g} s; the request may have taken effect"
            ) from None

    async def _stream_here(self, method: str, payload: bytes) -> AsyncIterator[bytes]:
        handler = self._streams.get(method)
        if handler is None:
            raise self._unknown(method)
        chunks = handler(self._mesh.node_id, payload)
        try:
            async for chunk in chunks:
                yield chunk
        finally:
            await _close_iterator(chunks)

    def _unknown(self, method: str) -> Unavailable:
        return Unavailable(
            f"node {self._mesh.node_id} (version {self._mesh.version}) does not support {method}; upgrade it"
        )

    # ---- frames -----------------------------------------------------------------------------------------------

    def _on_frames(self, peer: str, frames: list[bytes]) -> None:
        for frame in frames:
            try:
                message = decode(frame)
            except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
                self._garbage += 1
                continue
            self._on_message(peer, message)

    def _on_message(self, peer: str, message: Message) -> None:
        match message:
            case RpcRequest():
                self._begin(peer, message)
            case RpcCancel():
                incoming = self._incoming.get((peer, message.id))
                if incoming is not None:
                    incoming.background.cancel()
            case StreamCredit():
                incoming = self._incoming.get((peer, message.id))
                if incoming is not None:
                    incoming.grant(message.chunks)
            case RpcResponse() | SerializedError() | StreamChunk() | StreamEnd():
                outgoing = self._outgoing.get(message.id)
                if outgoing is None or outgoing.peer != peer:
                    self._late += 1
                else:
                    outgoing.take(message)

    def _on_disconnect(self, peer: str, reason: str) -> None:
        for outgoing in [each for each in self._outgoing.values() if each.peer == peer]:
            outgoing.fail(
                OutcomeUnknown(
                    f"the connection to node {peer} was lost ({reason}) before it responded to "
                    f"{outgoing.method}; the request may have taken effect"
                )
            )
        for incoming in [each for each in self._incoming.values() if each.peer == peer]:
            incoming.background.cancel()

    # ---- the serving side -------------------------------------------------------------------------------------

    def _begin(self, peer: str, request: RpcRequest) -> None:
        key = (peer, request.id)
        if key in self._incoming or self._closed:
            self._refused += 1
            return
        role = self._mesh.role_of(peer, TrafficClass.API)
        if not may_send(role, f"call.{request.method}"):
            self._refused += 1
            forbidden = role_forbidden_error(self._mesh.node_id, request.method, role)
            self._mesh.send(peer, TrafficClass.API, encode(serialize_error(request.id, forbidden)))
            return
        rejection = self._mesh.rejection_reason(peer, TrafficClass.API)
        if rejection:
            self._refused += 1
            later = Unavailable(f"node {self._mesh.node_id} {rejection}; the request was not processed")
            self._mesh.send(peer, TrafficClass.API, encode(serialize_error(request.id, later)))
            return
        if len(self._incoming) >= self._served_max:
            self._refused += 1
            overloaded = Overloaded(
                f"node {self._mesh.node_id} is already serving {self._served_max} calls",
                limit="calls.served_max",
            )
            self._mesh.send(peer, TrafficClass.API, encode(serialize_error(request.id, overloaded)))
            return
        incoming = _IncomingCall(peer, request.window)
        incoming.background = asyncio.get_running_loop().create_task(
            self._run(peer, request, incoming), name=f"serve {request.method} to {peer}"
        )
        self._incoming[key] = incoming
        self._served_peak = max(self._served_peak, len(self._incoming))

        def ended(background: asyncio.Task[None]) -> None:
            if self._incoming.get(key) is incoming:
                del self._incoming[key]
            if not background.cancelled() and (error := background.exception()) is not None:
                log.error(
                    "cannot build the response to a peer request",
                    exc_info=error,
                    extra={"event": "calls.failed", "method": request.method, "peer": peer},
                )

        incoming.background.add_done_callback(ended)

    async def _run(self, peer: str, request: RpcRequest, incoming: _IncomingCall) -> None:
        last: Message
        set_caller(request.caller)
        try:
            if request.window:
                await self._run_stream(peer, request, incoming)
                last = StreamEnd(request.id)
            else:
                handler = self._methods.get(request.method)
                if handler is None:
                    raise self._unknown(request.method)
                payload = await handler(peer, request.payload)
                if len(payload) > self._payload_bytes_max:
                    raise self._response_too_large(request.method, len(payload))
                last = RpcResponse(request.id, payload)
            self._served += 1
        except ThaiyyalError as error:
            last = serialize_error(request.id, error)
        except Exception:
            log.exception(
                "the handler of a peer request failed",
                extra={"event": "calls.handler_failed", "method": request.method, "peer": peer},
            )
            last = serialize_error(
                request.id,
                ThaiyyalError(
                    f"{request.method} failed on node {self._mesh.node_id}, and may have taken effect; see that "
                    "node's log for the reason"
                ),
            )
        await self._mesh.send_with_backpressure(peer, TrafficClass.API, encode(last))

    async def _run_stream(self, peer: str, request: RpcRequest, incoming: _IncomingCall) -> None:
        handler = self._streams.get(request.method)
        if handler is None:
            raise self._unknown(request.method)
        chunks = handler(peer, request.payload)
        try:
            async for chunk in chunks:
                if len(chunk) > self._payload_bytes_max:
                    raise self._response_too_large(request.method, len(chunk))
                await incoming.wait_window()
                if not await self._mesh.send_with_backpressure(
                    peer, TrafficClass.API, encode(StreamChunk(request.id, chunk))
                ):
                    return  # the caller notices the disconnect
        finally:
            await _close_iterator(chunks)

    def _response_too_large(self, method: str, size: int) -> TooLarge:
        return TooLarge(
            f"the response to {method} has {size} bytes, but peer messages are limited to "
            f"{self._payload_bytes_max} bytes"
        )


class _OutgoingCall:
    """A call or stream that is waiting for its response."""

    def __init__(self, call_id: int, peer: str, method: str) -> None:
        self.id = call_id
        self.peer = peer
        self.method = method
        self.response: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self.chunks: deque[bytes] = deque()  # at most a window
        self.news = asyncio.Event()
        self.ended = False
        """Whether the peer has finished with the call."""

    def take(self, message: RpcResponse | SerializedError | StreamChunk | StreamEnd) -> None:
        match message:
            case StreamChunk():
                if len(self.chunks) >= WINDOW_CHUNKS:
                    self.fail(
                        Unavailable(f"node {self.peer} sent more {self.method} data than flow control allows")
                    )
                    self.ended = False
                    return
                self.chunks.append(message.payload)
                self.news.set()
                return
            case RpcResponse():
                self._settle(message.payload)
            case StreamEnd():
                self._settle(b"")
            case SerializedError():
                self.fail(deserialize_error(message))

    def fail(self, error: ThaiyyalError) -> None:
        self.ended = True
        if not self.response.done():
            self.response.set_exception(error)
        self.news.set()

    def _settle(self, payload: bytes) -> None:
        self.ended = True
        if not self.response.done():
            self.response.set_result(payload)
        self.news.set()


class _IncomingCall:
    """One call or stream that is served."""

    background: asyncio.Task[None]

    def __init__(self, peer: str, window: int) -> None:
        self.peer = peer
        self._window = min(window, WINDOW_CHUNKS)
        self._opened: asyncio.Future[None] | None = None

    def grant(self, chunks: int) -> None:
        self._window = min(self._window + max(chunks, 0), WINDOW_CHUNKS)
        if self._opened is not None and not self._opened.done():
            self._opened.set_result(None)

    async def wait_window(self) -> None:
        """Return when one more chunk may be sent, and count it."""
        while not self._window:
            self._opened = asyncio.get_running_loop().create_future()
            await self._opened
        self._window -= 1


async def _close_iterator(chunks: AsyncIterator[bytes]) -> None:
    close: Any = getattr(chunks, "aclose", None)
    if close is not None:
        await close()
