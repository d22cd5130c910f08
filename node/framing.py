"""Messages between a node and a process of its own code: four bytes of length, and then msgpack."""

from __future__ import annotations

import sys
from typing import Final

import msgspec

HEAD_BYTES: Final = 4


def encode_frame(message: msgspec.Struct) -> bytes:
    """As it is written."""
    data = msgspec.msgpack.encode(message)
    return len(data).to_bytes(HEAD_BYTES, "big") + data


def read_from_node() -> bytes:
    """The next message on stdin, encoded. Ends the process when the node has closed its end."""
    head = sys.stdin.buffer.read(HEAD_BYTES)
    if len(head) < HEAD_BYTES:
        sys.exit(0)
    return sys.stdin.buffer.read(int.from_bytes(head, "big"))


def write_to_node(message: msgspec.Struct) -> None:
    """On stdout."""
    sys.stdout.buffer.write(encode_frame(message))
    sys.stdout.buffer.flush()
