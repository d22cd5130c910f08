"""The RPC methods and messages for payloads. Add new fields last, with defaults."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec
from msgspec import Struct

from node.authorization.caller import DEFAULT_TENANT
from node.coordinator.state.resources.payloads import PayloadView
from node.errors import Unavailable

PIN: Final = "payloads.pin"  # served by the leader
STORED: Final = "payloads.stored"  # served by the leader
LOOKUP: Final = "payloads.look"  # served by a replica: hash -> PayloadLocation
PUT: Final = "payloads.put"  # the payload's hash, then a chunk
SPREAD: Final = (
    "payloads.spread"  # served by the leader, which stores a `PUT` on a majority -> the voters that have it
)
GET: Final = "payloads.get"  # object hash -> object
RELAY: Final = "payloads.relay"  # served within a region: RelayCall -> chunk


class PinCall(Struct, array_like=True, frozen=True):
    """A request to pin a payload. `chunks` is the concatenation of its chunk hashes."""

    size: int
    head: int
    chunks: bytes
    keep_s: float
    tenant: str = DEFAULT_TENANT
    is_rounded: bool = False


class PinResponse(Struct, array_like=True, frozen=True):
    """A pinned payload, and the voters to send its chunks to."""

    view: PayloadView
    voters: list[str]


class StoredCall(Struct, array_like=True, frozen=True):
    """A report that the `holders` have the payload on disk."""

    hash: bytes
    keep_s: float
    holders: list[str]


class PayloadLocation(Struct, array_like=True, frozen=True):
    """A payload's metadata and manifest, and the voters to fetch it from."""

    view: PayloadView
    manifest: bytes
    voters: list[str]


class RelayCall(Struct, array_like=True, frozen=True):
    """A request for a chunk. If the relay lacks it, it fetches it from `voters` and stores it."""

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


def decoded[T](decode: Callable[[bytes], T], payload: bytes) -> T:
    """Decode a message. Raises `Unavailable` if it is malformed."""
    try:
        return decode(payload)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Unavailable(f"received a malformed payload message: {error}") from None
