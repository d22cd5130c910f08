"""The gossip messages and their encoding as msgpack arrays with a numeric type tag.

A datagram carries a list: at most one `Ping`, `Ack`, `Nack` or `PingReq`, followed by updates. A stream carries one
request and one response.

To allow rolling upgrades, unknown message types are skipped and counted, extra trailing fields are ignored, and new
fields have defaults. Invalid contents in a known type reject the whole packet (`MalformedGossipMessage`). All functions
are stateless.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from enum import IntEnum
from typing import Annotated, NamedTuple, NewType

import msgspec
from msgspec import Meta, Struct

from gossip.errors import MalformedGossipMessage

NodeId = NewType("NodeId", str)
ANONYMOUS = NodeId("")
"""The accuser of a second-hand suspicion, which never counts as a confirmation."""


class Address(NamedTuple):
    """A member's network address. `host` is a numeric IP address."""

    host: Annotated[str, Meta(max_length=64)]
    port: Annotated[int, Meta(ge=0, le=65535)]

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class State(IntEnum):
    """A member's state as seen by this node. Within one incarnation, higher values take precedence."""

    UNKNOWN = 0
    ALIVE = 1
    SUSPECT = 2
    DEAD = 3
    LEFT = 4


Id = Annotated[NodeId, Meta(min_length=1, max_length=64)]
Accuser = Annotated[NodeId, Meta(max_length=64)]
Incarnation = Annotated[int, Meta(ge=0, le=2**53)]
U64 = Annotated[int, Meta(ge=0)]
MetaBytes = Annotated[bytes, Meta(max_length=512)]


class Ping(Struct, frozen=True, array_like=True, tag=1, gc=False):
    """Checks that the receiver is `target` and is alive (SWIM, section 3.1)."""

    seq: U64
    source: Id
    instance: U64  # identifies the sender's process; two live instances of one id are a conflict
    target: Id


class Ack(Struct, frozen=True, array_like=True, tag=2, gc=False):
    """Confirms that `source` is alive, with the ping's `seq`. A relay forwards it with the requester's `seq`."""

    seq: U64
    source: Id
    instance: U64


class Nack(Struct, frozen=True, array_like=True, tag=3, gc=False):
    """Reports that the relay `source` is alive, but received no ack in time (Lifeguard, section IV-A)."""

    seq: U64
    source: Id


class PingReq(Struct, frozen=True, array_like=True, tag=4, gc=False):
    """Asks the receiver to ping `target` on the sender's behalf (SWIM, section 3.1)."""

    seq: U64
    source: Id
    target: Id
    address: Address  # of `target`


class Alive(Struct, frozen=True, array_like=True, tag=5, gc=False):
    """Announces that `member` is alive, with its address and metadata. Only that member originates it."""

    member: Id
    incarnation: Incarnation
    address: Address
    meta: MetaBytes
    instance: U64


class Suspect(Struct, frozen=True, array_like=True, tag=6, gc=False):
    """Reports that `accuser` received no ack from `member` (SWIM, section 4.2)."""

    accuser: Accuser
    member: Id
    incarnation: Incarnation  # of `member`, as `accuser` knew it


class Dead(Struct, frozen=True, array_like=True, tag=7, gc=False):
    """Reports that `accuser`'s suspicion of `member` has timed out (Confirm in SWIM)."""

    accuser: Accuser
    member: Id
    incarnation: Incarnation


class Left(Struct, frozen=True, array_like=True, tag=8, gc=False):
    """Announces that `member` is leaving. Unlike `Dead`, it is certain, because only that member originates it."""

    member: Id
    incarnation: Incarnation


class StreamPing(Struct, frozen=True, array_like=True, tag=9, gc=False):
    """A ping over a stream, used when datagrams seem to be lost. The response is `StreamAck`."""

    seq: U64
    source: Id
    instance: U64
    target: Id


class StreamAck(Struct, frozen=True, array_like=True, tag=10, gc=False):
    """The response to `StreamPing`."""

    seq: U64
    source: Id
    instance: U64


class Compare(Struct, frozen=True, array_like=True, tag=11, gc=False):
    """Asks the receiver to compare table digests. The response is `InSync` or the whole table.

    It announces nothing, so a joining node may send it before it is established.
    """

    source: Id
    instance: U64
    digest: U64


class InSync(Struct, frozen=True, array_like=True, tag=12, gc=False):
    """The response to `Compare` when the digests are equal."""

    source: Id
    instance: U64


class Member(Struct, frozen=True, array_like=True, gc=False):
    """One row of the member table: a member's state, and its own description (address and metadata).

    `(incarnation, state)` and `(version, instance)` advance independently, because an accusation has an incarnation but
    no description. A row can be suspect at incarnation 5 with the description from incarnation 3.
    """

    node_id: Id
    state: State
    incarnation: Incarnation
    address: Address
    meta: MetaBytes
    instance: U64
    version: Incarnation  # incarnation with which address, meta and instance were announced


class WireMember(Struct, frozen=True, array_like=True, gc=False):
    """The wire form of `Member`. A tombstone carries its age, because timestamps are local to each node."""

    node_id: Id
    state: State
    incarnation: Incarnation
    address: Address
    meta: MetaBytes
    instance: U64
    version: Incarnation
    age_s: Annotated[int, Meta(ge=0)] = 0


class WireTable(Struct, frozen=True, array_like=True, tag=13):
    """The responder's whole table or, with `push`, the rows that the receiver lacks."""

    source: Id
    instance: U64
    records: tuple[WireMember, ...]
    push: bool = False


class PushAck(Struct, frozen=True, array_like=True, tag=14, gc=False):
    """The response to a pushed table. It includes the responder's `Alive` once it is established.

    If the pushed rows declared the responder dead, that `Alive` is already its refutation.
    """

    source: Id
    instance: U64
    alive: Alive | None = None


Update = Alive | Suspect | Dead | Left
DatagramMessage = Ping | Ack | Nack | PingReq | Update
StreamMessage = StreamPing | StreamAck | Compare | InSync | WireTable | PushAck

_encoder = msgspec.msgpack.Encoder()
_datagram = msgspec.msgpack.Decoder(list[DatagramMessage])
_parts = msgspec.msgpack.Decoder(list[msgspec.Raw])
_part = msgspec.msgpack.Decoder(DatagramMessage)
_stream = msgspec.msgpack.Decoder(StreamMessage)


class _Tagged(Struct, array_like=True):
    tag: int


_tagged = msgspec.msgpack.Decoder(_Tagged)
_DATAGRAM_TAGS = frozenset(range(1, 9))
INCARNATION_MAX = 2**53
LIST_HEADER_BYTES = 3  # msgpack's header of a list of up to 65,535 messages


def size_of(message: Struct) -> int:
    """Return the encoded size of a message in bytes."""
    return len(_encoder.encode(message))


def encode_datagram(messages: Sequence[DatagramMessage]) -> bytes:
    """Encode a datagram's plaintext. Its size is at most the messages' sizes plus `LIST_HEADER_BYTES`."""
    return _encoder.encode(messages)


def decode_datagram(plain: bytes) -> tuple[list[DatagramMessage], int]:
    """Return a datagram's messages, and the number skipped because their type is unknown.

    Raises `MalformedGossipMessage` if any message is invalid, so the whole datagram is discarded.
    """
    try:
        messages, unknown = _datagram.decode(plain), 0
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        messages, unknown = _decode_parts(plain)
    for message in messages:
        if isinstance(message, Alive | PingReq):
            require_numeric(message.address)
    return messages, unknown


def _decode_parts(plain: bytes) -> tuple[list[DatagramMessage], int]:
    known: list[DatagramMessage] = []
    unknown = 0
    try:
        for raw in _parts.decode(plain):
            if _tagged.decode(raw).tag in _DATAGRAM_TAGS:
                known.append(_part.decode(raw))
            else:
                unknown += 1
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise MalformedGossipMessage(f"datagram is not a list of messages: {error}") from error
    return known, unknown


def encode_stream(message: StreamMessage) -> bytes:
    """Encode the plaintext of a stream request or response."""
    return _encoder.encode(message)


def decode_stream(plain: bytes) -> StreamMessage:
    """Decode a stream request or response. Raises `MalformedGossipMessage`."""
    try:
        message: StreamMessage = _stream.decode(plain)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise MalformedGossipMessage(f"not a stream message: {error}") from error
    if isinstance(message, PushAck) and message.alive is not None:
        require_numeric(message.alive.address)
    if isinstance(message, WireTable):
        for record in message.records:
            if record.state is State.UNKNOWN:
                raise MalformedGossipMessage(f"{record.node_id} has state unknown")
            if record.address.host or record.state in (State.ALIVE, State.SUSPECT):
                require_numeric(record.address)
    return message


def require_numeric(address: Address) -> None:
    """Raise `MalformedGossipMessage` for a host name, because sending to it would block on DNS."""
    try:
        ipaddress.ip_address(address.host)
    except ValueError as error:
        raise MalformedGossipMessage(f"address {address} is not numeric") from error
