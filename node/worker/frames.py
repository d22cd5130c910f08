"""Framing between a node and its runners: a four-byte length, followed by one msgpack message.

This module does no I/O. A frame over the size limit is refused before any memory is allocated for it.
"""

from __future__ import annotations

from typing import Final

import msgspec

from node.worker.messages import FRAME_HEADER_BYTES, FromRunner, ToRunner

_encoder: Final = msgspec.msgpack.Encoder()


class FrameInvalid(Exception):
    """The peer sent an invalid frame, so the rest of the stream cannot be trusted."""


def encode_frame(message: FromRunner | ToRunner) -> bytearray:
    """Encode the message with its length prefix."""
    frame = bytearray(FRAME_HEADER_BYTES)
    _encoder.encode_into(message, frame, FRAME_HEADER_BYTES)
    frame[:FRAME_HEADER_BYTES] = (len(frame) - FRAME_HEADER_BYTES).to_bytes(FRAME_HEADER_BYTES, "little")
    return frame


class FrameSplitter:
    """Cuts a stream of bytes into the bodies of its frames."""

    def __init__(self, frame_bytes_max: int) -> None:
        self._frame_bytes_max = frame_bytes_max
        self._buffer = bytearray()

    def feed(self, received: bytes) -> list[bytes]:
        """Return the frame bodies that are now complete. Raises `FrameInvalid` for an oversized frame."""
        buffer = self._buffer
        buffer += received
        bodies: list[bytes] = []
        start, end = 0, len(buffer)
        while end - start >= FRAME_HEADER_BYTES:
            body_start = start + FRAME_HEADER_BYTES
            length = int.from_bytes(buffer[start:body_start], "little")
            if length > self._frame_bytes_max:
                raise FrameInvalid(f"a frame of {length} bytes (limit: {self._frame_bytes_max})")
            if end - body_start < length:
                break
            start = body_start + length
            bodies.append(bytes(buffer[body_start:start]))
        del buffer[:start]
        return bodies


def split_calls(calls: list[tuple[int, int, bytes]]) -> list[list[tuple[int, int, bytes]]]:
    """Batch calls for `ToCalls` and `FromCalls`: all together, or singly if they might overflow a frame."""
    return [calls] if sum([len(each[2]) for each in calls]) < 1 << 20 else [[each] for each in calls]
