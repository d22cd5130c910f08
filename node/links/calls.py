"""Requests and answers between nodes, over links of class `api`.

A call that was not sent is `Unavailable` (definite: nothing happened). A call whose link broke, or whose time ended,
after it was sent is `OutcomeUnknown`. A caller that is cancelled, or gone, has its handler cancelled at the other side:
work that must not be lost does not live in a handler. It has the `current_caller`
of whoever calls. Streams send at most a window of chunks ahead of their reader.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final

import msgspec

from node.caller import current_caller, set_caller
from node.errors import OutcomeUnknown, Overloaded, ThaiyyalError, TooLarge, Unavailable
from node.failure import Failure, error_of, failure_of
from node.identity.node_roles import NodeRole, may_send, refusal, rule_of
from node.links.call_messages import (
    Answer,
    Cancel,
    Chunk,
    End,
    Message,
    More,
    Request,
    decode,
    encode,
)
from node.links.mesh import Mesh
from node.links.settings import LinkClass

log = logging.getLogger(__name__)

ServeCall = Callable[[str, bytes], Awaitable[bytes]]
ServeStream = Callable[[str, bytes], AsyncIterator[bytes]]

WINDOW_CHUNKS: Final = 16
SERVED_MAX: Final = 32_768
"""Calls and streams served at a time, of all peers: 10,000 and more may wait for results. More are `Overloaded`."""
LINK_WAIT_S: Final = 5.0
"""How long a call waits for a link to come up, within its own timeout."""
_ENVELOPE_BYTES: Final = 1024  # id, method and msgpack's own bytes beside a payload


class CallsStats(msgspec.Struct, frozen=True, kw_only=True):
    """Totals since the start, but for the two that say how many there are now."""

    pending: int
    served_now: int
    served_now_peak: int
    called: int
    served: int
    refused: int
    garbage: int
    late: int
    """Answers that nobody waits for any more."""


class Calls:
    """Both sides of calls: `serve…` before links come up, then `call` and `stream`. Everything on one event loop."""

    def __init__(self, mesh: Mesh, *, served_max: int = SERVED_MAX, link_wait_s: float = LINK_WAIT_S) -> None:
        self._mesh = mesh
        self._served_max = served_max
        self._link_wait_s = link_wait_s
        self._payload_bytes_max = mesh.settings.api.frame_bytes_max - _ENVELOPE_BYTES
        self._methods: dict[str, ServeCall] = {}
        self._streams: dict[str, ServeStream] = {}
        self._last_id = secrets.randbits(40)  # a restarted node does not take answers to its former self
        self._calling: dict[int, _Calling] = {}
        self._serving: dict[tuple[str, int], _Serving] = {}
        self._served_peak = 0
        self._called = self._served = self._refused = self._garbage = self._late = 0
        self._closed = False
        mesh.handle(LinkClass.API, on_frames=self._take, on_down=self._link_lost)

    def serve(self, method: str, handler: ServeCall) -> None:
        """`handler(caller's node id, payload)` answers. A ThaiyyalError that it raises travels with its fields; any
        other exception is logged here and told as an internal error. It is cancelled when the caller gives up or its
        link breaks."""
        self._check_rule(method)
        self._methods[method] = handler

    def serve_stream(self, method: str, handler: ServeStream) -> None:
        """The same for a stream of chunks. The iterator is closed when the caller stops to read."""
        self._check_rule(method)
        self._streams[method] = handler

    def _check_rule(self, method: str) -> None:
        if rule_of(f"call.{method}") is None and self._mesh.tls:
            log.error(
                "nobody may ask for this: node/identity/node_roles.py has to say who may",
                extra={"event": "calls.no_rule", "method": method},
            )

    def methods(self) -> frozenset[str]:
        """Everything that is served, calls and streams."""
        return frozenset((*self._methods, *self._streams))

    def role_of(self, peer: str) -> NodeRole | None:
        """What a caller may be, by its certificate; None: it is this node, or nobody knows."""
        return self._mesh.role_of(peer, LinkClass.API)

    def reaches(self, peer: str) -> bool:
        """Is there any link to it now? Then it lives, and one for a call is made in a moment."""
        return any(self._mesh.is_up(peer, cls) for cls in LinkClass)

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
        """The answer. Raises what the handler raised; Unavailable, TooLarge, Overloaded (definite) when nothing was
        sent; OutcomeUnknown when the link broke or `timeout_s` ended after it was sent."""
        if peer == self._mesh.node_id:
            return await self._call_here(method, payload, timeout_s)
        deadline = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s
        calling = await self._send(peer, method, payload, window=0, timeout_s=timeout_s)
        try:
            async with asyncio.timeout_at(deadline):
                return await calling.answer
        except TimeoutError:
            raise OutcomeUnknown(
                f"node {peer} did not answer {method} within {timeout_s:g} s; it may have carried it out"
            ) from None
        finally:
            self._finish(calling)

    async def stream(self, peer: str, method: str, payload: bytes) -> AsyncIterator[bytes]:
        """The chunks. Raises as `call` does, a broken link in the middle included; close it (aclose) to stop early."""
        if peer == self._mesh.node_id:
            async for chunk in self._stream_here(method, payload):
                yield chunk
            return
        calling = await self._send(peer, method, payload, window=WINDOW_CHUNKS, timeout_s=None)
        consumed = 0
        try:
            while True:
                while calling.chunks:
                    yield calling.chunks.popleft()
                    consumed += 1
                    if consumed >= WINDOW_CHUNKS // 2:
                        self._mesh.send(peer, LinkClass.API, encode(More(calling.id, consumed)))
                        consumed = 0
                if calling.answer.done():
                    calling.answer.result()
                    return
                calling.news.clear()
                await calling.news.wait()
        finally:
            self._finish(calling)

    async def close(self) -> None:
        """End what is served, and what is waited for."""
        self._closed = True
        for calling in list(self._calling.values()):
            calling.fail(OutcomeUnknown(f"this node stopped while it waited for {calling.method}"))
        serving = [each.background for each in self._serving.values()]
        for background in serving:
            background.cancel()
        if serving:
            await asyncio.wait(serving)

    def stats(self) -> CallsStats:
        return CallsStats(
            pending=len(self._calling),
            served_now=len(self._serving),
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
    ) -> _Calling:
        if len(payload) > self._payload_bytes_max:
            raise TooLarge(
                f"{method} with {len(payload)} bytes is over the {self._payload_bytes_max} bytes that links carry"
            )
        mesh = self._mesh
        if self._closed:
            raise Unavailable("this node is stopping; nothing was sent")
        if not mesh.is_up(peer, LinkClass.API):
            wait_s = self._link_wait_s if timeout_s is None else min(timeout_s, self._link_wait_s)
            await mesh.wait_up(peer, LinkClass.API, timeout_s=wait_s)
        self._last_id += 1
        calling = _Calling(self._last_id, peer, method)
        frame = encode(Request(calling.id, method, payload, window, current_caller()))
        self._calling[calling.id] = calling
        if not mesh.send(peer, LinkClass.API, frame):
            self._calling.pop(calling.id)
            if mesh.is_up(peer, LinkClass.API):
                raise Overloaded(
                    f"too much waits to be sent to node {peer}; nothing was sent",
                    limit="links.api.queue_bytes_max",
                )
            raise Unavailable(f"the link to node {peer} broke before {method} was sent")
        self._called += 1
        return calling

    def _finish(self, calling: _Calling) -> None:
        """The caller has its end; the other side is told to stop if it still works on it."""
        known = self._calling.pop(calling.id, None)
        if not calling.answer.done():
            calling.answer.cancel()
        elif not calling.answer.cancelled():
            calling.answer.exception()  # seen, whether or not the caller came to read it
        if known is not None and not calling.ended:
            self._mesh.send(calling.peer, LinkClass.API, encode(Cancel(calling.id)))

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
                f"this node did not answer {method} within {timeout_s:g} s; it may have carried it out"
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
            f"node {self._mesh.node_id} (version {self._mesh.version}) does not know {method}; upgrade it"
        )

    # ---- frames -----------------------------------------------------------------------------------------------

    def _take(self, peer: str, frames: list[bytes]) -> None:
        for frame in frames:
            try:
                message = decode(frame)
            except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
                self._garbage += 1
                continue
            self._take_one(peer, message)

    def _take_one(self, peer: str, message: Message) -> None:
        match message:
            case Request():
                self._begin(peer, message)
            case Cancel():
                serving = self._serving.get((peer, message.id))
                if serving is not None:
                    serving.background.cancel()
            case More():
                serving = self._serving.get((peer, message.id))
                if serving is not None:
                    serving.grant(message.chunks)
            case Answer() | Failure() | Chunk() | End():
                calling = self._calling.get(message.id)
                if calling is None or calling.peer != peer:
                    self._late += 1
                else:
                    calling.take(message)

    def _link_lost(self, peer: str, reason: str) -> None:
        for calling in [each for each in self._calling.values() if each.peer == peer]:
            calling.fail(
                OutcomeUnknown(
                    f"the link to node {peer} broke ({reason}) before it answered {calling.method}; it may have "
                    "carried it out"
                )
            )
        for serving in [each for each in self._serving.values() if each.peer == peer]:
            serving.background.cancel()

    # ---- the serving side -------------------------------------------------------------------------------------

    def _begin(self, peer: str, request: Request) -> None:
        key = (peer, request.id)
        if key in self._serving or self._closed:
            self._refused += 1
            return
        role = self._mesh.role_of(peer, LinkClass.API)
        if not may_send(role, f"call.{request.method}"):
            self._refused += 1
            forbidden = refusal(self._mesh.node_id, request.method, role)
            self._mesh.send(peer, LinkClass.API, encode(failure_of(request.id, forbidden)))
            return
        kept_out = self._mesh.keeps_out(peer, LinkClass.API)
        if kept_out:
            self._refused += 1
            later = Unavailable(f"node {self._mesh.node_id} {kept_out}; nothing was done")
            self._mesh.send(peer, LinkClass.API, encode(failure_of(request.id, later)))
            return
        if len(self._serving) >= self._served_max:
            self._refused += 1
            overloaded = Overloaded(
                f"node {self._mesh.node_id} serves {self._served_max} calls already", limit="calls.served_max"
            )
            self._mesh.send(peer, LinkClass.API, encode(failure_of(request.id, overloaded)))
            return
        serving = _Serving(peer, request.window)
        serving.background = asyncio.get_running_loop().create_task(
            self._run(peer, request, serving), name=f"serve {request.method} to {peer}"
        )
        self._serving[key] = serving
        self._served_peak = max(self._served_peak, len(self._serving))

        def ended(background: asyncio.Task[None]) -> None:
            if self._serving.get(key) is serving:
                del self._serving[key]
            if not background.cancelled() and (error := background.exception()) is not None:
                log.error(
                    "an answer could not be made",
                    exc_info=error,
                    extra={"event": "calls.failed", "method": request.method, "peer": peer},
                )

        serving.background.add_done_callback(ended)

    async def _run(self, peer: str, request: Request, serving: _Serving) -> None:
        last: Message
        set_caller(request.caller)
        try:
            if request.window:
                await self._run_stream(peer, request, serving)
                last = End(request.id)
            else:
                handler = self._methods.get(request.method)
                if handler is None:
                    raise self._unknown(request.method)
                payload = await handler(peer, request.payload)
                if len(payload) > self._payload_bytes_max:
                    raise self._answer_too_long(request.method, len(payload))
                last = Answer(request.id, payload)
            self._served += 1
        except ThaiyyalError as error:
            last = failure_of(request.id, error)
        except Exception:
            log.exception(
                "a call's handler failed",
                extra={"event": "calls.handler_failed", "method": request.method, "peer": peer},
            )
            last = failure_of(
                request.id,
                ThaiyyalError(
                    f"{request.method} failed on node {self._mesh.node_id}; its log has the reason"
                ),
            )
        await self._mesh.send_when_room(peer, LinkClass.API, encode(last))

    async def _run_stream(self, peer: str, request: Request, serving: _Serving) -> None:
        handler = self._streams.get(request.method)
        if handler is None:
            raise self._unknown(request.method)
        chunks = handler(peer, request.payload)
        try:
            async for chunk in chunks:
                if len(chunk) > self._payload_bytes_max:
                    raise self._answer_too_long(request.method, len(chunk))
                await serving.wait_window()
                if not await self._mesh.send_when_room(peer, LinkClass.API, encode(Chunk(request.id, chunk))):
                    return  # the link is down, its caller knows
        finally:
            await _close_iterator(chunks)

    def _answer_too_long(self, method: str, size: int) -> TooLarge:
        return TooLarge(
            f"the answer to {method} has {size} bytes, over the {self._payload_bytes_max} that links carry"
        )


class _Calling:
    """One call or stream that waits for its answer."""

    def __init__(self, call_id: int, peer: str, method: str) -> None:
        self.id = call_id
        self.peer = peer
        self.method = method
        self.answer: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self.chunks: deque[bytes] = deque()  # at most a window
        self.news = asyncio.Event()
        self.ended = False
        """The other side is done with it."""

    def take(self, message: Answer | Failure | Chunk | End) -> None:
        match message:
            case Chunk():
                if len(self.chunks) >= WINDOW_CHUNKS:
                    self.fail(
                        Unavailable(f"node {self.peer} sent more of {self.method} than it was allowed to")
                    )
                    self.ended = False
                    return
                self.chunks.append(message.payload)
                self.news.set()
                return
            case Answer():
                self._settle(message.payload)
            case End():
                self._settle(b"")
            case Failure():
                self.fail(error_of(message))

    def fail(self, error: ThaiyyalError) -> None:
        self.ended = True
        if not self.answer.done():
            self.answer.set_exception(error)
        self.news.set()

    def _settle(self, payload: bytes) -> None:
        self.ended = True
        if not self.answer.done():
            self.answer.set_result(payload)
        self.news.set()


class _Serving:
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
