"""What any node may ask the node that leads. A question is written once, in the `questions.py` of its feature:

    class GetKv(Question[KvView], frozen=True, tag=1):
        method = "engine.kv"
        asked_by = "any node"
        tenant: str
        key: str

        async def answer(self, leader: Coordinator) -> KvView: ...

and asked by `await call.ask(GetKv(tenant, key))`. `forward.py` has the rules by which it reaches the leader. Everything
that was acknowledged before it was asked is in its answer.

Questions and answers travel between nodes of different versions, as arrays: tags are never reused, new fields go to the
end, with defaults. Questions of one method are told apart by their tags; one without a tag is alone there. A field of
`bytes` says what these are (node/values/fields.py): `ask` seals and opens them by that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache, reduce
from operator import or_
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    ClassVar,
    Final,
    Generic,
    Literal,
    Protocol,
    TypeVar,
    get_args,
    get_type_hints,
)

import msgspec
from msgspec import Struct

from node.identity.node_roles import rule_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

A = TypeVar("A")

COMMAND: Final = "engine.command"

OnceKey = Annotated[str, "once"]
"""What tells a repetition: under one such text a change is carried out once, however often it is sent. "" makes it one
of its own."""
OnceDigest = Annotated[str, "once, for its tenant"]
"""An OnceKey that is made of all that a request says, and stands for that alone. `ask` makes it the tenant's own, and
keeps it from telling which value is sealed."""


class Query(Struct, Generic[A], frozen=True, array_like=True):
    """Its answer changes nothing: it may be asked again."""

    method: ClassVar[str]
    asked_by: ClassVar[Literal["voters", "any node"]] = "voters"
    is_bare: ClassVar[bool] = False
    """Its only field travels by itself, in no array."""
    is_near: ClassVar[bool] = False
    """Any replica answers it rightly. For a route that reads near, one of the asker's region does (near/reading.py)."""
    read_as: ClassVar[Any] = None
    """What its answer is read as, where that may come with more fields than its type has."""

    async def execute(self, leader: Coordinator) -> A:
        """At the leader, for `current_caller()`. What it raises the asker gets."""
        raise NotImplementedError


class Mutation(Struct, Generic[A], frozen=True, array_like=True):
    """It changes something: each leader carries it out once."""

    method: ClassVar[str] = COMMAND
    asked_by: ClassVar[Literal["voters", "any node"]] = "voters"
    feature_level: ClassVar[int] = 1
    """Where no command has its tag, and says that."""
    is_remembered: ClassVar[bool] = True
    """A repetition gets the first answer. Else the state tells repetitions, and each is answered as that is then."""
    read_as: ClassVar[Any] = None
    """As of a question."""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> A:
        """As of a question. `in_doubt`: an earlier leader may have carried it out. Where a repetition is refused
        because of its own first time, that is its success."""
        raise NotImplementedError


async def execute_linearizable(query: Query[A], leader: Coordinator) -> A:
    """Everything that was acknowledged before is in it. Raises NotLeader."""
    await leader.read_barrier()
    return await query.execute(leader)


class LeaderCaller(Protocol):
    """What every node has for its API."""

    async def __call__(self, question: Query[A] | Mutation[A], *, stale: bool = False) -> A:
        """The leader's answer. Raises what the leader raises, Unavailable, and for a change OutcomeUnknown.

        `stale`: what this node's own replica knows, at once, if it has one; `Engine.freshness` says how old that is.
        """
        ...


RequestType = type[Query[Any]] | type[Mutation[Any]]


@cache
def response_type_of(kind: RequestType) -> Any:
    """The type of its answer."""
    [response_type] = get_args(kind.__orig_bases__[0])  # type: ignore[union-attr]
    return response_type


@cache
def response_decoder(kind: RequestType) -> Callable[[bytes], Any]:
    """For what the leader sends."""
    return msgspec.msgpack.Decoder(kind.read_as or response_type_of(kind)).decode


@cache
def once_key_of(kind: RequestType) -> tuple[str, bool] | None:
    """The name of the field that is an OnceKey, and whether it is an OnceDigest."""
    hints = get_type_hints(kind, include_extras=True)
    found = (name for name in kind.__struct_fields__ if hints[name] in (OnceKey, OnceDigest))
    name = next(found, None)
    return None if name is None else (name, hints[name] == OnceDigest)


def to_wire_form(query: Query[Any]) -> object:
    """As it travels. One that has a tag says it, also without fields: others may be asked by the same method."""
    fields = query.__struct_fields__
    if query.is_bare:
        return getattr(query, fields[0])
    return query if fields or query.__struct_config__.tag is not None else None


def lazy_decoder(kind: Any) -> Callable[[bytes], Any]:
    """Return a decoder that is built on first use, because most nodes receive few types of requests."""
    decoder = cache(lambda: msgspec.msgpack.Decoder(kind))
    return lambda payload: decoder().decode(payload)


def request_decoder(kinds: Any) -> Callable[[bytes], Query[Any]]:
    """For what `written` gives of a question, or of one of a union."""
    fields = getattr(kinds, "__struct_fields__", None)
    if fields is not None and not fields:
        return lambda payload: kinds()
    if fields is not None and kinds.is_bare:
        read = msgspec.msgpack.Decoder(get_type_hints(kinds)[fields[0]]).decode
        return lambda payload: kinds(read(payload))
    return lazy_decoder(kinds)


def group_by_method(kinds: Iterable[RequestType]) -> dict[str, Any]:
    """What is read where a method is asked: a question, or one of several. Raises ValueError for two that cannot be
    told apart and for a method that nobody may ask, TypeError for one without a method."""
    found: dict[str, list[RequestType]] = {}
    for kind in kinds:
        if not hasattr(kind, "method"):
            raise TypeError(f'{kind.__module__}.{kind.__name__} has no `method`, such as "engine.kv"')
        if rule_of(f"call.{kind.method}") is None:
            text = "a method that node/identity/node_roles.py does not know; `engine.…` will do"
            raise ValueError(f"{kind.__module__}.{kind.__name__} is asked by {kind.method}, {text}")
        tag = kind.__struct_config__.tag
        others = found.setdefault(kind.method, [])
        for other in others:
            if tag is None or other.__struct_config__.tag in (None, tag):
                names = f"{other.__module__}.{other.__name__} and {kind.__module__}.{kind.__name__}"
                raise ValueError(f"{names} are both asked by {kind.method} with tag {tag}")
        others.append(kind)
    return {method: reduce(or_, several) for method, several in found.items()}
