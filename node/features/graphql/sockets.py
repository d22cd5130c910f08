"""The graphql-transport-ws transport.

Browsers cannot set headers on a WebSocket, so the socket opens for any allowed origin, and the credentials arrive in
`connection_init`. They are checked again for each operation, as for an HTTP request.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal

import msgspec
from aiohttp import WSMsgType, web
from msgspec import Meta, Raw, Struct, field
from multidict import CIMultiDict

from node.api.audit.call_reports import audit_report_of
from node.api.auth.authentication import Unauthenticated
from node.api.call import Call
from node.api.connections import error_reply
from node.api.requests.bodies import check_depth, reader_of
from node.api.requests.privacy_headers import MASKS_HEADER, REASON_HEADER
from node.api.responses.problems import ApiError
from node.api.responses.replies import AnyReply, SocketReply
from node.api.router import Route
from node.authorization.caller import set_caller
from node.cluster.payloads.masking import recorded_reads
from node.errors import Forbidden, OutcomeUnknown, OutsideRegion, Overloaded, ThaiyyalError, Unavailable
from node.features.graphql.api_bridge import GraphqlApiBridge
from node.features.graphql.dispatch import GraphqlBody, SubscriptionStream, dispatch_request
from node.features.graphql.resolver.messages import GraphqlResult
from node.features.graphql.responses import encode_response, rejection_for

log = logging.getLogger(__name__)

PROTOCOL: Final = "graphql-transport-ws"
socket_message_bytes_max: Final = 1024 * 1024
"""The size limit of a client message, which may be unauthenticated. Larger variables must be sent by POST."""
socket_operations_max: Final = 100
"""The maximum number of concurrent operations on one socket."""
strangers_max: Final = 256
"""The maximum number of sockets that have not authenticated yet."""
INIT_S: Final = 5.0
_CLOSE_S: Final = 2.0
_AUTH_HEADERS: Final = {
    name.lower() for name in ("Authorization", "X-Thaiyyal-Tenant", REASON_HEADER, MASKS_HEADER)
}
_TRY_AGAIN_LATER: Final = 1013  # a standard WebSocket code; the 4xxx codes are the protocol's


class _ClientMessage(Struct, frozen=True):
    type: Literal["connection_init", "ping", "pong", "subscribe", "complete"]
    id: Annotated[str, Meta(min_length=1, max_length=200)] | None = None
    payload: Raw = field(default_factory=Raw)


class _CloseSocket(Exception):
    def __init__(self, code: int, reason: str) -> None:
        super().__init__()
        self.code = code
        self.reason = reason


class _UnauthenticatedSockets:
    count = 0


def socket_for(call: Call, route: Route) -> AnyReply:
    """Return the reply that opens the WebSocket. Raises `ApiError` or `Overloaded`.

    The socket's operations are authorized against `route`.
    """
    socket = web.WebSocketResponse(
        protocols=[PROTOCOL],
        compress=False,
        max_msg_size=socket_message_bytes_max,
        heartbeat=call.node.settings.heartbeat_s,
        timeout=1.0,
    )
    offered = [each.strip() for each in call.request.headers.get("Sec-WebSocket-Protocol", "").split(",")]
    if PROTOCOL not in offered:
        advice = (
            "The npm package graphql-ws implements it; subscriptions-transport-ws implements an older "
            "protocol."
        )
        raise ApiError(
            "invalid_value", f"this websocket supports only the protocol {PROTOCOL}", what_to_do=advice
        )
    if not socket.can_prepare(call.request).ok:
        raise ApiError("malformed_http", "this is not a websocket handshake (RFC 6455)")
    if call.server.singleton(_UnauthenticatedSockets).count >= strangers_max:
        raise Overloaded(f"{strangers_max} websockets have not logged in yet", limit="strangers_max")
    return SocketReply(socket, _SocketSession(call, route, socket).run)


class _SocketSession:
    """Manages one socket and the tasks of its operations."""

    def __init__(self, call: Call, route: Route, socket: web.WebSocketResponse) -> None:
        self._request, self._server = call.request, call.server
        self._route = route
        self._socket = socket
        self._headers: Mapping[str, str] | None = None
        self._operations: dict[str, asyncio.Task[None]] = {}
        self._bridges: dict[GraphqlApiBridge, str] = {}
        """Maps the bridge of each operation whose response has not been written yet to the operation's id."""
        self._outbox: dict[asyncio.Future[None], bytes] = {}
        self._outbox_ready = asyncio.Event()

    async def run(self) -> None:
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._end_with_node(), name="graphql.socket")
                tasks.create_task(self._write(), name="graphql.socket_writer")
                await self._log_in()
                while True:
                    await self._handle_message(await self._receive(), tasks)
        except* _CloseSocket as closings:
            first = closings.exceptions[0]
        assert isinstance(first, _CloseSocket)
        reason = first.reason.encode(errors="replace")[:120].decode(errors="ignore")
        with contextlib.suppress(TimeoutError, ConnectionError):
            async with asyncio.timeout(_CLOSE_S):
                while (transport := self._request.transport) and transport.get_write_buffer_size():  # noqa: ASYNC110
                    await asyncio.sleep(_CLOSE_S / 50)
                await self._report_in_doubt_mutations(reason)
                await self._socket.close(code=first.code, message=reason.encode(), drain=False)
                return
        if self._request.transport is not None:  # a slow reader would keep the socket open
            self._request.transport.abort()

    async def _report_in_doubt_mutations(self, reason: str) -> None:
        """Send an error for each started mutation, because clients resend unfinished operations after a close."""
        for bridge, id in self._bridges.items():
            if bridge.mutations:
                error = OutcomeUnknown(
                    f"{bridge.mutations} of the mutations have started, and the socket is closing: {reason}"
                )
                errors = rejection_for(error, self._request.request_id).result.errors
                await self._socket.send_frame(_message(id, "error", errors), WSMsgType.TEXT)

    async def _end_with_node(self) -> None:
        await self._server.stopping.wait()
        raise _CloseSocket(_TRY_AGAIN_LATER, "the node is stopping")

    async def _receive(self) -> _ClientMessage:
        """Return the next message, responding to any pings first. Raises `_CloseSocket`."""
        while True:
            message = await self._socket.receive()
            if message.type not in (WSMsgType.TEXT, WSMsgType.BINARY):
                raise _CloseSocket(1000, "")
            data = message.data.encode() if message.type is WSMsgType.TEXT else message.data
            try:
                await check_depth(data, self._server.node.settings.json_depth_max)
                sent: _ClientMessage = reader_of(_ClientMessage).decode(data)
            except ApiError as error:
                raise _CloseSocket(4400, error.message) from None
            if sent.type == "ping":
                await self._send(b'{"type":"pong"}')
            elif sent.type != "pong":
                return sent
            await asyncio.sleep(0)

    async def _log_in(self) -> None:
        """Wait for `connection_init`, and authenticate it. Raises `_CloseSocket`."""
        unauthenticated = self._server.singleton(_UnauthenticatedSockets)
        unauthenticated.count += 1
        try:
            async with asyncio.timeout(INIT_S):
                sent = await self._receive()
        except TimeoutError:
            raise _CloseSocket(4408, "Connection initialisation timeout") from None
        finally:
            unauthenticated.count -= 1
        if sent.type != "connection_init":
            raise _CloseSocket(4401, "Unauthorized")
        headers = CIMultiDict(
            (name, value) for name, value in self._request.headers.items() if name.lower() in _AUTH_HEADERS
        )
        headers.update(_headers_in(sent.payload))
        self._headers = headers
        try:
            await self._authenticate()
        except ThaiyyalError as error:
            raise _CloseSocket(_TRY_AGAIN_LATER, error.message) from None
        await self._send(b'{"type":"connection_ack"}')

    async def _authenticate(self) -> Call:
        """Authenticate as for a new HTTP request.

        Raises `_CloseSocket` if access is denied, or else `Overloaded` or `Unavailable`.
        """
        request, server, route = self._request, self._server, self._route
        request.request_id = server.new_request_id()
        set_caller(None)
        try:
            return await server.admit(request, route, self._headers or {})
        except OutsideRegion as error:  # at `connection_init`, before the client sends an operation
            there = vars(error).get("elsewhere")
            advice = f"connect to {there['addresses'][0]}" if there else error.message
            raise _CloseSocket(4421, f"{error.code}: {advice}") from None
        except (Unauthenticated, Forbidden, ApiError) as error:
            if report := audit_report_of(request, route, {}, error_reply(error, request.request_id)):
                server.routing.home_of(report.caller.tenant).node.report_call(report)
            raise _CloseSocket(4403, error.message) from None

    async def _handle_message(self, sent: _ClientMessage, tasks: asyncio.TaskGroup) -> None:
        if sent.type == "connection_init":
            raise _CloseSocket(4429, "Too many initialisation requests")
        if sent.id is None:
            raise _CloseSocket(4400, f"a `{sent.type}` message must have an `id`")
        if sent.type == "complete":
            if (task := self._operations.pop(sent.id, None)) is not None:
                task.cancel()
                self._bridges = {bridge: id for bridge, id in self._bridges.items() if id != sent.id}
        elif sent.id in self._operations:
            raise _CloseSocket(4409, f"Subscriber for {sent.id} already exists")
        elif len(self._operations) >= socket_operations_max:
            text = (
                f"this websocket already has {socket_operations_max} operations (limit: "
                "socket_operations_max)"
            )
            await self._refuse(
                sent.id, Overloaded(text, limit="socket_operations_max"), self._request.request_id
            )
        else:
            try:
                body: GraphqlBody = reader_of(GraphqlBody).decode(bytes(sent.payload))
            except ApiError as error:
                raise _CloseSocket(4400, error.message) from None
            self._operations[sent.id] = tasks.create_task(
                self._run_operation(sent.id, body), name="graphql.operation"
            )
        await asyncio.sleep(0)

    async def _run_operation(self, id: str, body: GraphqlBody) -> None:
        """Run one operation, and send its results. Raises `_CloseSocket` if the client should reconnect."""
        assert self._headers is not None, "it has logged in"
        recorded_reads.set(set())
        call = bridge = None
        try:
            call = await self._authenticate()
            self._bridges[bridge := GraphqlApiBridge(call)] = id
            found = await dispatch_request(call, body, self._headers, way=bridge)
            del body  # or a subscription would retain the whole message
            if not isinstance(found, GraphqlResult):
                await self._follow(id, found)
            elif not found.data:
                await self._end(id, "error", found.errors)
            else:
                await self._send(_message(id, "next", encode_response(found)))
                await self._end(id, "complete")
        except Unavailable as error:
            # Nothing has run. Close the socket, because only then do clients retry an unfinished operation.
            raise _CloseSocket(_TRY_AGAIN_LATER, error.message) from None
        except ThaiyyalError as error:
            request_id = self._request.request_id if call is None else call.caller.request_id
            if report := audit_report_of(self._request, self._route, {}, error_reply(error, request_id)):
                self._server.routing.home_of(report.caller.tenant).node.report_call(report)
            await self._refuse(id, error, request_id)
        except _CloseSocket:
            raise
        except Exception:  # last-resort handler for the request
            log.exception(
                "a request failed with an internal error",
                extra={"event": "api.fault", "route": self._route.path},
            )
            raise _CloseSocket(4500, "the node met an unexpected error and logged it") from None
        if bridge is not None:
            self._bridges.pop(bridge, None)

    async def _follow(self, id: str, messages: SubscriptionStream) -> None:
        try:
            async with contextlib.aclosing(messages):
                async for message in messages:
                    if message is not None:
                        await self._send(_message(id, "next", message.body))
        except (Unauthenticated, Forbidden) as error:
            raise _CloseSocket(4403, error.message) from None
        except ThaiyyalError as error:
            raise _CloseSocket(_TRY_AGAIN_LATER, error.message) from None
        await self._end(id, "complete")

    async def _refuse(self, id: str, error: ThaiyyalError, request_id: str) -> None:
        await self._end(id, "error", rejection_for(error, request_id).result.errors)

    async def _end(self, id: str, kind: str, payload: bytes = b"") -> None:
        """Send an operation's final message. Its id is released first, so that the client can reuse it at once."""
        self._operations.pop(id, None)
        await self._send(_message(id, kind, payload))

    async def _send(self, message: bytes) -> None:
        """Queue a message, and wait until it is written. Cancelling the wait removes it from the queue."""
        written: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._outbox[written] = message
        self._outbox_ready.set()
        try:
            await written
        finally:
            self._outbox.pop(written, None)

    async def _write(self) -> None:
        """Write the queued messages one at a time. Raises `_CloseSocket`.

        Operations must not write directly: in aiohttp, all writers wait on one future, which any of them could cancel.
        """
        while True:
            await self._outbox_ready.wait()
            self._outbox_ready.clear()
            while self._outbox:
                written = next(iter(self._outbox))
                try:
                    async with asyncio.timeout(self._server.node.settings.stall_timeout_s):
                        await self._socket.send_frame(self._outbox.pop(written), WSMsgType.TEXT)
                except TimeoutError, ConnectionError:
                    if self._request.transport is not None:
                        self._request.transport.abort()
                    raise _CloseSocket(1001, "the client is not reading") from None
                if not written.done():
                    written.set_result(None)


def _message(id: str, kind: str, payload: bytes = b"") -> bytes:
    head = b'{"id":%b,"type":"%b"' % (msgspec.json.encode(id), kind.encode())
    return b'%b,"payload":%b}' % (head, payload) if payload else head + b"}"


def _headers_in(payload: Raw) -> dict[str, str]:
    """Return the authentication headers in a `connection_init` payload. Raises `_CloseSocket`.

    They may be at the top level, or under `headers`, where several clients put them.
    """
    try:
        given: dict[str, Any] = (
            msgspec.json.decode(bytes(payload) or b"null", type=dict[str, Any] | None) or {}
        )
    except msgspec.MsgspecError, UnicodeDecodeError:
        raise _CloseSocket(4400, "the payload of `connection_init` must be an object") from None
    if isinstance(given.get("headers"), dict):
        given |= given["headers"]
    return {
        name: value
        for name, value in given.items()
        if name.lower() in _AUTH_HEADERS and isinstance(value, str)
    }
