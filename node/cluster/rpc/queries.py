"""The base classes for requests from any node to the leader: `Query` and `Mutation`.

Define a request in the `queries.py` of its feature:

    class GetKv(Query[KvView], frozen=True, tag=1):
        method = "engine.kv"
        allowed_callers = "any node"
        tenant: str
        key: str

        async def execute(self, leader: Coordinator) -> KvView: ...

Send it with `await call.call_leader(GetKv(tenant, key))`. `forwarding.py` describes how it reaches the leader. The
response reflects every write that was acknowledged before the request.

Requests and responses are sent as arrays between nodes of different versions. Never reuse a tag, and add new fields
last, with defaults. Requests that share a method are distinguished by tag, so an untagged one needs its own method. A
`bytes` field must declare its content (node/values/fields.py), which determines how it is encrypted and decrypted.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from functools import cache, reduce
from operator import or_
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    ClassVar,
    Final,
    Literal,
    Protocol,
    get_args,
    get_type_hints,
)

import msgspec
from msgspec import Struct

from node.identity.node_roles import rule_of
from node.schema.feature_levels import SERVED_LEVEL_MIN

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


COMMAND: Final = "engine.command"

OnceKey = Annotated[str, "once"]
"""An idempotency key. A mutation runs once per key, however often it is sent. "" gets a unique key."""
OnceDigest = Annotated[str, "once, for its tenant"]
"""An idempotency key that is a digest of the whole request.

When the request is sent, the key is scoped to the tenant and prevented from revealing an encrypted value.
"""


class Query[A](Struct, frozen=True, array_like=True):
    """A read-only request to the leader, which is safe to retry."""

    method: ClassVar[str]
    allowed_callers: ClassVar[Literal["voters", "any node"]] = "voters"
    is_bare: ClassVar[bool] = False
    """Whether the query's only field is sent alone, without the enclosing array."""
    allows_local_read: ClassVar[bool] = False
    """Whether any replica can execute the query, for routes with region-local reads
    (node/features/regions/local_reads/router.py).
    """
    is_cross_region: ClassVar[bool] = False
    """Whether the response has only totals and names, so that a worker outside the partition's regions may get it."""
    masks_credentials: ClassVar[bool] = False
    """Whether credentials are found by name in each `Value` of the response, as they always are in a `BigValue`."""
    read_as: ClassVar[Any] = None
    """The type to decode the response as, if it may have more fields than the declared type."""

    async def execute(self, leader: Coordinator) -> A:
        """Run the query on the leader for `current_caller()`. Errors are passed on to the sender."""
        raise NotImplementedError


class Mutation[A](Struct, frozen=True, array_like=True):
    """A request that changes state. Each leader executes it at most once."""

    method: ClassVar[str] = COMMAND
    allowed_callers: ClassVar[Literal["voters", "any node"]] = "voters"
    feature_level: ClassVar[int] = SERVED_LEVEL_MIN
    """The required cluster feature level, for a mutation whose tag has no command that declares one."""
    is_remembered: ClassVar[bool] = True
    """Whether a duplicate gets the first response. If not, it is executed again and the state must detect it."""
    read_as: ClassVar[Any] = None
    """See `Query.read_as`."""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> A:
        """Run the mutation on the leader for `current_caller()`. Errors are passed on to the sender.

        If `in_doubt` is set, an earlier leader may have executed it. A rejection that the first attempt caused must
        then be reported as success.
        """
        raise NotImplementedError


async def execute_linearizable[A](query: Query[A], leader: Coordinator) -> A:
    """Execute the query after a read barrier, so that it sees all acknowledged writes. Raises `NotLeader`."""
    await leader.commands.read_barrier()
    return await execute_if_served(query, leader)


async def execute_if_served[A](query: Query[A], replica: Coordinator) -> A:
    """Execute the query on this replica. Raises `WrongPartition` if the replica does not serve the tenant."""
    replica.commands.check_query(query)
    return await query.execute(replica)


def with_key[R: Struct](request: R) -> R:
    """Give a mutation a unique idempotency key if it has a field for one, and that is empty."""
    found = once_key_of(request.__class__)
    if found is None or getattr(request, found[0]):
        return request
    return msgspec.structs.replace(request, **{found[0]: f"~{os.urandom(12).hex()}"})


class LeaderCaller(Protocol):
    """A callable that sends a query or mutation to the leader. Every node has one."""

    async def __call__[A](self, request: Query[A] | Mutation[A], *, stale: bool = False) -> A:
        """Return the leader's response. Raises its error, `Unavailable`, or for a mutation `OutcomeUnknown`.

        With `stale`, a query runs immediately on this node's replica, if there is one. `Engine.freshness` gives its
        age.
        """
        ...


RequestType = type[Query[Any]] | type[Mutation[Any]]


@cache
def response_type_of(kind: RequestType) -> Any:
    """Return the response type that a request class declares."""
    [response_type] = get_args(kind.__orig_bases__[0])  # type: ignore[union-attr]
    return response_type


@cache
def response_decoder(kind: RequestType) -> Callable[[bytes], Any]:
    """Return a decoder for the leader's response to this type of request."""
    return msgspec.msgpack.Decoder(kind.read_as or response_type_of(kind)).decode


@cache
def once_key_of(kind: RequestType) -> tuple[str, bool] | None:
    """Return the name of the idempotency key field and whether it is a `OnceDigest`, or None if there is none."""
    hints = get_type_hints(kind, include_extras=True)
    found = (name for name in kind.__struct_fields__ if hints[name] in (OnceKey, OnceDigest))
    name = next(found, None)
    return None if name is None else (name, hints[name] == OnceDigest)


def to_wire_form(query: Query[Any]) -> object:
    """Return the value to encode for a query. A tag is sent even without fields, because queries can share
    a method.
    """
    fields = query.__struct_fields__
    if query.is_bare:
        return getattr(query, fields[0])
    return query if fields or query.__struct_config__.tag is not None else None


def lazy_decoder(kind: Any) -> Callable[[bytes], Any]:
    """Return a decoder that is built on first use, because most nodes receive few types of requests."""
    decoder = cache(lambda: msgspec.msgpack.Decoder(kind))
    return lambda payload: decoder().decode(payload)


def request_decoder(kinds: Any) -> Callable[[bytes], Query[Any]]:
    """Return a decoder that reverses `to_wire_form`, for one query type or a union of them."""
    fields = getattr(kinds, "__struct_fields__", None)
    if fields is not None and not fields:
        return lambda payload: kinds()
    if fields is not None and kinds.is_bare:
        read = msgspec.msgpack.Decoder(get_type_hints(kinds)[fields[0]]).decode
        return lambda payload: kinds(read(payload))
    return lazy_decoder(kinds)


def group_by_method(kinds: Iterable[RequestType]) -> dict[str, Any]:
    """Map each RPC method to the union of its request types.

    Raises `ValueError` if two types cannot be distinguished or no role may call a method, and `TypeError` if a type has
    no method.
    """
    found: dict[str, list[RequestType]] = {}
    for kind in kinds:
        if not hasattr(kind, "method"):
            raise TypeError(f'{kind.__module__}.{kind.__name__} has no `method`, such as "engine.kv"')
        if rule_of(f"call.{kind.method}") is None:
            text = "a method that is not listed in node/identity/node_roles.py; use `engine.…`"
            raise ValueError(f"{kind.__module__}.{kind.__name__} uses {kind.method}, {text}")
        tag = kind.__struct_config__.tag
        others = found.setdefault(kind.method, [])
        for other in others:
            if tag is None or other.__struct_config__.tag in (None, tag):
                names = f"{other.__module__}.{other.__name__} and {kind.__module__}.{kind.__name__}"
                raise ValueError(f"{names} both use {kind.method} with tag {tag}")
        others.append(kind)
    return {method: reduce(or_, several) for method, several in found.items()}
