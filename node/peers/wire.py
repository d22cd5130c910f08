"""Encodes the messages of a peer connection: one type byte, followed by the body.

    hello, welcome, refusal   the first message in each direction (`hello.py`), in msgpack
    frames                    a msgpack array of the frames from one loop iteration, in order
    piece, last piece         part of a frame that is too large for one message
    ping, pong                eight bytes that are echoed
    bye                       a msgpack string with the reason for closing

Other types come from newer versions, and are counted and ignored.

Several *channels* share a connection. A frame of the main channel is sent as it is. Any other starts with
`CHANNEL_MARK` and the channel's number.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

HELLO: Final = 1
WELCOME: Final = 2
REFUSAL: Final = 3
FRAMES: Final = 4
PIECE: Final = 5
LAST_PIECE: Final = 6
PING: Final = 7
PONG: Final = 8
BYE: Final = 9

BATCH_FRAMES_MAX: Final = 4096
"""The maximum number of frames per message. The byte limit alone would not bound empty frames."""
CHANNEL_MARK: Final = b"\xc1"
"""The only byte that msgpack never uses, so no frame of the main channel starts with it."""
CHANNEL_CLOSED: Final = b""
"""The last frame of a channel other than the main one. The sender has forgotten all of the channel's requests."""
_CHANNEL_NUMBER_BYTES: Final = 4
PING_BYTES: Final = 8
BYE_BYTES_MAX: Final = 1024
MESSAGE_OVERHEAD_BYTES: Final = 64 * 1024
"""The maximum framing overhead of a message: the type byte, the array header, and five bytes per frame."""

_encoder: Final = msgspec.msgpack.Encoder()
_frames_decoder: Final = msgspec.msgpack.Decoder(list[bytes])
_text_decoder: Final = msgspec.msgpack.Decoder(str)


class MalformedPeerMessage(Exception):
    """The peer sent an invalid message, so nothing after it can be trusted."""


def encode_frames(frames: Sequence[bytes]) -> bytearray:
    message = bytearray(1)
    message[0] = FRAMES
    _encoder.encode_into(frames, message, 1)
    return message


def decode_frames(message: bytes) -> list[bytes]:
    """Decode a batch of frames. Raises `MalformedPeerMessage`."""
    try:
        return _frames_decoder.decode(memoryview(message)[1:])
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise MalformedPeerMessage(f"malformed frames: {error}") from error


def channel_prefix(number: int) -> bytes:
    """Return the bytes that precede every frame of a channel."""
    return CHANNEL_MARK + number.to_bytes(_CHANNEL_NUMBER_BYTES, "big")


def split_by_channel(frames: Sequence[bytes]) -> dict[bytes, list[bytes]]:
    """Group frames by their channel's prefix, and remove it. The main channel has the prefix b""."""
    found: dict[bytes, list[bytes]] = {}
    for frame in frames:
        size = 1 + _CHANNEL_NUMBER_BYTES
        if frame[:1] != CHANNEL_MARK or len(frame) < size:
            size = 0
        found.setdefault(frame[:size], []).append(frame[size:])
    return found


def encode_piece(piece: memoryview, *, last: bool) -> bytes:
    return b"".join((b"\x06" if last else b"\x05", piece))


def encode_struct(kind: int, value: msgspec.Struct) -> bytes:
    return bytes((kind,)) + _encoder.encode(value)


def encode_ping(sequence: int) -> bytes:
    return bytes((PING,)) + sequence.to_bytes(PING_BYTES, "big")


def encode_pong(ping: bytes) -> bytes:
    return bytes((PONG,)) + ping[1 : 1 + PING_BYTES]


def encode_bye(reason: str) -> bytes:
    return bytes((BYE,)) + _encoder.encode(reason[: BYE_BYTES_MAX // 4])


def decode_bye(message: bytes) -> str:
    """Return the reason in a bye message, or a placeholder if it cannot be decoded."""
    try:
        return _text_decoder.decode(message[1 : 1 + BYE_BYTES_MAX])
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return "no reason given"


class FrameAssembler:
    """Reassembles large frames from their pieces, up to a size limit."""

    def __init__(self, frame_bytes_max: int) -> None:
        self._frame_bytes_max = frame_bytes_max
        self._pieces: list[bytes] = []
        self._bytes = 0

    def add(self, message: bytes) -> bytes | None:
        """Add a piece, and return the frame if it is complete. Raises `MalformedPeerMessage` above the limit."""
        self._bytes += len(message) - 1
        if self._bytes > self._frame_bytes_max:
            raise MalformedPeerMessage(f"a frame of more than {self._frame_bytes_max} bytes")
        self._pieces.append(message)
        if message[0] != LAST_PIECE:
            return None
        frame = b"".join(memoryview(piece)[1:] for piece in self._pieces)
        self._pieces.clear()
        self._bytes = 0
        return frame
