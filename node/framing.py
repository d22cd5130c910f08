"""Frames the messages between a node and its helper processes: a four-byte length, followed by msgpack."""

from __future__ import annotations

import sys
from typing import Final

import msgspec

HEAD_BYTES: Final = 4


def encode_frame(message: msgspec.Struct) -> bytes:
    """Encode the message with its length prefix."""
    data = msgspec.msgpack.encode(message)
    return len(data).to_bytes(HEAD_BYTES, "big") + data


def read_from_node() -> bytes:
    """Read the next encoded message from stdin. Exit the process if the node has closed the pipe."""
    head = sys.stdin.buffer.read(HEAD_BYTES)
    if len(head) < HEAD_BYTES:
        sys.exit(0)
    return sys.stdin.buffer.read(int.from_bytes(head, "big"))


def write_to_node(message: msgspec.Struct) -> None:
    """Write a framed message to stdout."""
    sys.stdout.buffer.write(encode_frame(message))
    sys.stdout.buffer.flush()
