"""Frames the messages between a process and its children: a four-byte little-endian length, followed by msgpack.

A parent does not trust its child, so it refuses an oversized frame before it allocates any memory for it. The last
section is the child's end of a `HelperProcess`.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Awaitable, Callable
from functools import cache
from typing import IO, Final

import msgspec

_HEAD_BYTES: Final = 4
_encoder: Final = msgspec.msgpack.Encoder()


class FrameTooLarge(Exception):
    """The peer announced an oversized frame, so the rest of the stream cannot be trusted."""

    def __init__(self, size: int, bytes_max: int) -> None:
        super().__init__(f"a frame of {size} bytes (limit: {bytes_max})")
        self.size = size


def encode_frame(message: msgspec.Struct) -> bytearray:
    """Encode the message with its length prefix."""
    frame = bytearray(_HEAD_BYTES)
    _encoder.encode_into(message, frame, _HEAD_BYTES)
    frame[:_HEAD_BYTES] = (len(frame) - _HEAD_BYTES).to_bytes(_HEAD_BYTES, "little")
    return frame


class FrameSplitter:
    """Cuts a stream of bytes into the bodies of its frames."""

    def __init__(self, frame_bytes_max: int) -> None:
        self._frame_bytes_max = frame_bytes_max
        self._buffer = bytearray()

    def feed(self, received: bytes) -> list[bytes]:
        """Return the frame bodies that are now complete. Raises `FrameTooLarge`."""
        buffer = self._buffer
        buffer += received
        bodies: list[bytes] = []
        start, end = 0, len(buffer)
        while end - start >= _HEAD_BYTES:
            body_start = start + _HEAD_BYTES
            length = int.from_bytes(buffer[start:body_start], "little")
            if length > self._frame_bytes_max:
                raise FrameTooLarge(length, self._frame_bytes_max)
            if end - body_start < length:
                break
            start = body_start + length
            bodies.append(bytes(buffer[body_start:start]))
        del buffer[:start]
        return bodies


async def receive_frame(read_exactly: Callable[[int], Awaitable[bytes]], bytes_max: int) -> bytes:
    """Return the body of the next frame. Raises `FrameTooLarge`, and the errors of `read_exactly`."""
    size = int.from_bytes(await read_exactly(_HEAD_BYTES), "little")
    if size > bytes_max:
        raise FrameTooLarge(size, bytes_max)
    return await read_exactly(size)


def read_frame(stream: IO[bytes]) -> bytes | None:
    """Block until the parent's next frame arrives, and return its body. Return None if the stream ends first."""
    try:
        head = stream.read(_HEAD_BYTES)
        body = stream.read(size := int.from_bytes(head, "little"))
    except ConnectionError:
        return None
    return body if len(head) == _HEAD_BYTES and len(body) == size else None


# ---- inside a helper process


@cache
def node_stream() -> IO[bytes]:
    """Open the socket to the node, whose descriptor is the last command-line argument."""
    return open(int(sys.argv[-1]), "rb", closefd=False)


def read_from_node() -> bytes:
    """Return the node's next encoded message. Exit the process if the node has closed the socket."""
    return read_frame(node_stream()) or sys.exit(0)


def write_to_node(message: msgspec.Struct) -> None:
    """Send a message to the node. Exit the process if the node has closed the socket."""
    unsent = memoryview(encode_frame(message))
    try:
        while unsent:
            unsent = unsent[os.write(node_stream().fileno(), unsent) :]
    except ConnectionError:
        os._exit(0)


def report_ready() -> None:
    """Send the empty message that `HelperProcess.ready` waits for."""
    write_to_node(msgspec.Struct())
