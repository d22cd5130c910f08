"""The requests and responses between a node and the leader's engine, sent as msgpack arrays over `node.peers.rpc`.

Field order is the wire format between versions. Add new fields last, with defaults, and never change a command's tag.
Values stay in the workflow language's own encoding, and are never JSON.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any, Final, Protocol

import msgspec
from msgspec import Struct

from node.authorization.caller import Caller
from node.coordinator.engine import ExecutionEvent, ExecutionView, StartRequest
from node.errors import (
    AgreementNeeded,
    Compensated,
    Conflict,
    Forbidden,
    LoginTooOld,
    NotFound,
    NotLeader,
    NotRecorded,
    OutcomeUnknown,
    Overloaded,
    Problem,
    RequestInvalid,
    RuleFailed,
    StorageFull,
    ThaiyyalError,
    TooLarge,
    Unavailable,
    Unsigned,
    WrongPartition,
    error_location,
)
from node.identity.node_roles import NodeRole

START: Final = "engine.start"
GET: Final = "engine.get"
MANY: Final = "engine.many"
EVENTS: Final = "engine.events"
STATS: Final = "engine.stats"
INDEXED: Final = "engine.indexed"


class EngineRpc(Protocol):
    """The subset of `node.peers.rpc.PeerRpc` that forwarding needs. That class documents the errors."""

    def serve(self, method: str, handler: Callable[[str, bytes], Coroutine[Any, Any, bytes]]) -> None: ...

    def serve_stream(self, method: str, handler: Callable[[str, bytes], AsyncIterator[bytes]]) -> None: ...

    def role_of(self, peer: str) -> NodeRole | None: ...

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes: ...

    def stream(self, peer: str, method: str, payload: bytes) -> AsyncIterator[bytes]: ...


class StartCall(Struct, frozen=True, array_like=True):
    """A request to start executions, valid only for the leader of `term`. With `in_doubt`, it may be a duplicate."""

    term: int
    in_doubt: bool
    wait_s: float
    requests: list[StartRequest]


class WireError(Struct, frozen=True, array_like=True):
    """A serialized `ThaiyyalError`, for use as one item of a response."""

    code: str
    message: str
    detail_code: str = ""
    status: int = 0
    problems: list[tuple[str, str, str]] = []
    limit: str = ""
    retry_after_s: float = 0.0
    leader_id: str | None = None
    rules: tuple[str, ...] = ()
    thing: str = ""
    max_age_s: int = 0
    places: dict[str, int | None] = {}


class StartResponse(Struct, frozen=True, array_like=True):
    """The result of one start, with either `view` or `error`. If `waited` is False, the wait can be resumed."""

    view: ExecutionView | None
    error: WireError | None = None
    waited: bool = True


class GetCall(Struct, frozen=True, array_like=True):
    """The request for `Engine.get`."""

    execution_id: str
    steps: bool
    wait_s: float


class BatchReadCall(Struct, frozen=True, array_like=True):
    """A batch of non-waiting reads, as (method, request) pairs grouped by caller.

    Each read gets a response, an error, or None if it must be sent individually. See `Engine.together`.
    """

    reads: list[tuple[Caller | None, list[tuple[str, bytes]]]]


class EventsCall(Struct, frozen=True, array_like=True):
    """The request for `Engine.events`. The response is a stream of event lists that ends with an empty list."""

    execution_id: str
    after: int


class CommandCall[C](Struct, frozen=True, array_like=True):
    """A mutation to execute once. Retries have the same `operation`. See `StartCall` for `term` and `in_doubt`."""

    term: int
    operation: str
    in_doubt: bool
    command: C


class IndexedCall(Struct, frozen=True, array_like=True):
    """Wraps an engine call to also get the leader's applied index. Multi-region clusters use it."""

    method: str
    payload: bytes


class IndexedResponse(Struct, frozen=True, array_like=True):
    """The response or error of a wrapped call, with the leader's applied index at that time."""

    applied_index: int
    answer: bytes
    error: WireError | None = None


encode: Final = msgspec.msgpack.Encoder(enc_hook=str).encode
decode_start: Final = msgspec.msgpack.Decoder(StartCall).decode
decode_get: Final = msgspec.msgpack.Decoder(GetCall).decode
decode_many: Final = msgspec.msgpack.Decoder(BatchReadCall).decode
decode_indexed: Final = msgspec.msgpack.Decoder(IndexedCall).decode
decode_events: Final = msgspec.msgpack.Decoder(EventsCall).decode

decode_start_responses: Final = msgspec.msgpack.Decoder(list[StartResponse]).decode
decode_many_responses: Final = msgspec.msgpack.Decoder(list[bytes | WireError | None]).decode
decode_view: Final = msgspec.msgpack.Decoder(ExecutionView).decode
decode_event_list: Final = msgspec.msgpack.Decoder(list[ExecutionEvent]).decode
decode_stats: Final = msgspec.msgpack.Decoder(dict[str, Any]).decode

_PLAIN: Final[dict[str, type[ThaiyyalError]]] = {
    kind.code: kind
    for kind in (
        ThaiyyalError,
        Forbidden,
        RuleFailed,
        Unsigned,
        NotFound,
        Conflict,
        Compensated,
        NotRecorded,
        TooLarge,
        StorageFull,
        WrongPartition,
        Unavailable,
        OutcomeUnknown,
    )
}


def to_wire(error: ThaiyyalError) -> WireError:
    """Serialize an error with all the fields of its class."""
    code, message = error.code, error.message
    if isinstance(error, RequestInvalid):
        problems = [(problem.path, problem.message, problem.code) for problem in error.problems]
        return WireError(
            code, message, error.detail_code, error.status, problems, places=error_location(error)
        )
    if isinstance(error, Overloaded):
        return WireError(code, message, limit=error.limit, retry_after_s=error.retry_after_s)
    if isinstance(error, NotLeader):
        return WireError(code, message, leader_id=error.leader_id)
    if isinstance(error, AgreementNeeded):
        return WireError(code, message, rules=error.rules, thing=error.thing)
    if isinstance(error, LoginTooOld):
        return WireError(code, message, max_age_s=error.max_age_s)
    return WireError(code, message, places=error_location(error))


def from_wire(error: WireError) -> ThaiyyalError:
    """Rebuild an error. A class that this version does not know becomes `OutcomeUnknown`."""
    made = _build_error(error)
    vars(made).update(error.places)
    return made


def _build_error(error: WireError) -> ThaiyyalError:
    if error.code == RequestInvalid.code:
        problems = [Problem(*problem) for problem in error.problems]
        return RequestInvalid(
            error.message, code=error.detail_code, status=error.status or 422, problems=problems
        )
    if error.code == Overloaded.code:
        return Overloaded(error.message, limit=error.limit, retry_after_s=error.retry_after_s)
    if error.code == NotLeader.code:
        return NotLeader(error.message, leader_id=error.leader_id)
    if error.code == AgreementNeeded.code:
        return AgreementNeeded(error.message, rules=error.rules, thing=error.thing)
    if error.code == LoginTooOld.code:
        return LoginTooOld(error.message, max_age_s=error.max_age_s)
    return _PLAIN.get(error.code, OutcomeUnknown)(error.message)


def decoded[T](payload: bytes, kind: type[T]) -> T:
    """Decode a message. Raises `Unavailable` if it is malformed."""
    any_kind: Any = kind
    try:
        found: T = msgspec.msgpack.decode(payload, type=any_kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Unavailable(f"another node sent a malformed {kind.__name__}: {error}") from None
    return found
