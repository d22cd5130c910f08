"""The messages that `PeerRpc` sends on `api` connections, as one msgpack struct per frame.

Unknown message types and fields come from newer versions and are ignored. Unknown types are counted.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from node.authorization.caller import Caller
from node.errors.serialization import SerializedError


class RpcRequest(Struct, frozen=True, array_like=True, tag=1, gc=False):
    """A request to run a method. `id` is unique within the calling process."""

    id: int
    method: str
    payload: bytes
    window: int = 0
    """The number of chunks that may be sent in advance, or 0 for a single response."""
    caller: Caller | None = None
    """The authenticated caller, or None if the node calls on its own behalf."""


class RpcResponse(Struct, frozen=True, array_like=True, tag=2, gc=False):
    id: int
    payload: bytes


class RpcCancel(Struct, frozen=True, array_like=True, tag=4, gc=False):
    """Cancels a call or stream."""

    id: int


class StreamChunk(Struct, frozen=True, array_like=True, tag=5, gc=False):
    id: int
    payload: bytes


class StreamEnd(Struct, frozen=True, array_like=True, tag=6, gc=False):
    """Signals the successful end of a stream."""

    id: int


class StreamCredit(Struct, frozen=True, array_like=True, tag=7, gc=False):
    """Reports consumed chunks, which allows the sender to send that many more."""

    id: int
    chunks: int


Message = RpcRequest | RpcResponse | SerializedError | RpcCancel | StreamChunk | StreamEnd | StreamCredit

encode: Final = msgspec.msgpack.Encoder().encode
decode: Final = msgspec.msgpack.Decoder(Message).decode
"""Decodes a frame. Raises `msgspec.MsgspecError` or `UnicodeDecodeError`."""
