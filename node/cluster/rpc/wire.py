"""What a node asks of the node that leads, and what it is answered: msgpack of arrays, over `node.links.calls`.

Every struct's field order is the format between nodes of different versions: new fields go to the end, with
defaults; commands keep their tags. Values stay as the codec of the language made them; nothing here is JSON.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any, Final, Generic, Protocol, TypeVar

import msgspec
from msgspec import Struct

from node.caller import Caller
from node.coordinator.engine import ExecutionEvent, ExecutionView, StartRequest
from node.errors import (
    AgreementNeeded,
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
    error_location,
)
from node.identity.node_roles import NodeRole

C = TypeVar("C")

START: Final = "engine.start"
GET: Final = "engine.get"
MANY: Final = "engine.many"
EVENTS: Final = "engine.events"
STATS: Final = "engine.stats"
INDEXED: Final = "engine.indexed"


class EngineRpc(Protocol):
    """What forwarding needs of `node.links.calls.Calls`; the errors are described there."""

    def serve(self, method: str, handler: Callable[[str, bytes], Coroutine[Any, Any, bytes]]) -> None: ...

    def serve_stream(self, method: str, handler: Callable[[str, bytes], AsyncIterator[bytes]]) -> None: ...

    def role_of(self, peer: str) -> NodeRole | None: ...

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes: ...

    def stream(self, peer: str, method: str, payload: bytes) -> AsyncIterator[bytes]: ...


class StartCall(Struct, frozen=True, array_like=True):
    """Start these. `term`: only as the leader of this term. `in_doubt`: they may have been started before."""

    term: int
    in_doubt: bool
    wait_s: float
    requests: list[StartRequest]


class WireError(Struct, frozen=True, array_like=True):
    """A ThaiyyalError as one of several answers."""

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
    """Exactly one of `view` and `error`. `waited` is False when the wait was broken off: it may be gone on with."""

    view: ExecutionView | None
    error: WireError | None = None
    waited: bool = True


class GetCall(Struct, frozen=True, array_like=True):
    """`Engine.get`."""

    execution_id: str
    steps: bool
    wait_s: float


class BatchReadCall(Struct, frozen=True, array_like=True):
    """`Engine.together`, from feature level 12 on: by whom they are for, (method, what it is asked) of reads that do
    not wait. Each has an answer, an error, or None where it is to be asked alone."""

    reads: list[tuple[Caller | None, list[tuple[str, bytes]]]]


class EventsCall(Struct, frozen=True, array_like=True):
    """`Engine.events`. The answer is a stream of lists of events; the empty list says that no more will come."""

    execution_id: str
    after: int


class CommandCall(Struct, Generic[C], frozen=True, array_like=True):
    """Carry this out once. `operation` is the same in every repetition; `term` and `in_doubt` as in StartCall."""

    term: int
    operation: str
    in_doubt: bool
    command: C


class IndexedCall(Struct, frozen=True, array_like=True):
    """Any other call of the engine, from feature level 19 on, by a node of a cluster of several regions."""

    method: str
    payload: bytes


class IndexedResponse(Struct, frozen=True, array_like=True):
    """Its answer or its refusal, and how far the leader had applied the log then."""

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
        Forbidden,
        RuleFailed,
        Unsigned,
        NotFound,
        Conflict,
        NotRecorded,
        TooLarge,
        StorageFull,
        Unavailable,
        OutcomeUnknown,
    )
}


def to_wire(error: ThaiyyalError) -> WireError:
    """With every field of its class."""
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
    """The error again. One of a class that this version does not know is of unknown outcome."""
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
