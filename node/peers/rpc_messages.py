"""What `Calls` says on links of class `api`: frozen structs in msgpack, one to a frame.

Unknown kinds and fields belong to newer versions and are ignored (kinds are counted).
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from node.caller import Caller
from node.failure import SerializedError


class RpcRequest(Struct, frozen=True, array_like=True, tag=1, gc=False):
    """Run a method. `id` is the caller's, unique for its process."""

    id: int
    method: str
    payload: bytes
    window: int = 0
    """Chunks that may be sent ahead; 0: one answer, no stream."""
    caller: Caller | None = None
    """For whom; None: for the calling node itself."""


class RpcResponse(Struct, frozen=True, array_like=True, tag=2, gc=False):
    id: int
    payload: bytes


class RpcCancel(Struct, frozen=True, array_like=True, tag=4, gc=False):
    """The caller no longer wants it."""

    id: int


class StreamChunk(Struct, frozen=True, array_like=True, tag=5, gc=False):
    id: int
    payload: bytes


class StreamEnd(Struct, frozen=True, array_like=True, tag=6, gc=False):
    """The stream ended well."""

    id: int


class StreamCredit(Struct, frozen=True, array_like=True, tag=7, gc=False):
    """So many chunks were consumed: as many more may come."""

    id: int
    chunks: int


Message = RpcRequest | RpcResponse | SerializedError | RpcCancel | StreamChunk | StreamEnd | StreamCredit

encode: Final = msgspec.msgpack.Encoder().encode
decode: Final = msgspec.msgpack.Decoder(Message).decode
"""Raises msgspec.MsgspecError or UnicodeDecodeError."""
