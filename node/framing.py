"""Messages between a node and a process of its own code: four bytes of length, and then msgpack."""

from __future__ import annotations

from typing import Final

import msgspec

HEAD_BYTES: Final = 4


def framed(message: msgspec.Struct) -> bytes:
    """As it is written."""
    data = msgspec.msgpack.encode(message)
    return len(data).to_bytes(HEAD_BYTES, "big") + data
