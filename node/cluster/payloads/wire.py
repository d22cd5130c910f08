"""What nodes ask each other about payloads, by methods of `Calls`. New fields go to the end, with defaults."""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from node.caller import DEFAULT_TENANT
from node.coordinator.state.resources.payloads import PayloadView

PIN: Final = "payloads.pin"  # of the leader
STORED: Final = "payloads.stored"  # of the leader
LOOKUP: Final = "payloads.look"  # of a node with a replica; the payload is a hash, the answer a Looked
PUT: Final = "payloads.put"  # the payload's hash, then a chunk
GET: Final = "payloads.get"  # an object's hash; the answer is the object
RELAY: Final = "payloads.relay"  # of a node of the same region: a RelayCall; the answer is the chunk


class PinCall(Struct, array_like=True, frozen=True):
    """`chunks` one after the other."""

    size: int
    head: int
    chunks: bytes
    keep_s: float
    tenant: str = DEFAULT_TENANT


class PinResponse(Struct, array_like=True, frozen=True):
    """`voters`: who is to have the chunks."""

    view: PayloadView
    voters: list[str]


class StoredCall(Struct, array_like=True, frozen=True):
    """`holders` have it on disk."""

    hash: bytes
    keep_s: float
    holders: list[str]


class PayloadLocation(Struct, array_like=True, frozen=True):
    """A payload and where it is."""

    view: PayloadView
    manifest: bytes
    voters: list[str]


class RelayCall(Struct, array_like=True, frozen=True):
    """A chunk of a payload, which the node that is asked fetches from these voters if it has to, and keeps."""

    hash: bytes
    chunk: bytes
    voters: list[str]


encode: Final = msgspec.msgpack.Encoder().encode
decode_pin: Final = msgspec.msgpack.Decoder(PinCall).decode
decode_pinned: Final = msgspec.msgpack.Decoder(PinResponse).decode
decode_stored: Final = msgspec.msgpack.Decoder(StoredCall).decode
decode_view: Final = msgspec.msgpack.Decoder(PayloadView).decode
decode_relay: Final = msgspec.msgpack.Decoder(RelayCall).decode
decode_location: Final = msgspec.msgpack.Decoder(PayloadLocation).decode
