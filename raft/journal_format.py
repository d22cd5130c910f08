"""The binary format of journal segments, and the detection of torn writes.

These are pure functions on bytes. All numbers are little-endian.

    segment = head (512 bytes), frames, zeros (allocated but unused space)
    head    = CRC-32, magic, format version, sequence, base index, base term, term,
              end of the previous segment, salt, vote; zero-padded to 512 bytes
    frame   = CRC-32, length, index, term, synced, kind, tag, magic (32 bytes in total),
              payload (`length` bytes), 0xA5

- A frame's CRC covers the rest of the frame except the last byte. It is seeded with the segment's random `salt`, so
  payload bytes or leftovers of another segment are never mistaken for a frame.
- `synced` is the offset up to which the segment was known to be on disk when the frame was created. It distinguishes a
  torn write, which was never acknowledged and is harmless, from corruption of acknowledged data.
- The last bytes of the frame header and of the frame are never 0. This reveals an interrupted write, whose missing part
  reads as zeros.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from enum import IntEnum
from zlib import crc32

from raft.storage_api import Entry

HEAD_BYTES = 512
SECTOR_BYTES = 512  # the unit that a disk writes atomically
VOTE_BYTES_MAX = 400  # must fit into the segment header
TRAILER = b"\xa5"
TRAILER_BYTE = 0xA5

_HEAD = struct.Struct("<8sHQQQQIIH")
_HEAD_MAGIC = b"RAFTJRNL"
_FORMAT_VERSION = 1

CRC = struct.Struct("<I")
COVERED_HEADER = struct.Struct("<IQQIBBH")  # length, index, term, synced, kind, tag, magic
FRAME_HEADER = struct.Struct("<IIQQIBBH")  # the CRC, followed by `COVERED_HEADER`
FRAME_MAGIC = 0xD74A
_FRAME_MAGIC_BYTES = FRAME_MAGIC.to_bytes(2, "little")
FRAME_OVERHEAD_BYTES = FRAME_HEADER.size + len(TRAILER)
_SEARCH_BYTES_MAX = 1 << 30  # limit on the bytes checksummed when searching past a bad frame


class FrameKind(IntEnum):
    """The type of a frame. The values are stored on disk and must never change."""

    STATE = 1  # term, and the vote as payload (empty: none)
    TRUNCATE = 2  # the log now ends at (index, term)
    RESET = 3  # a snapshot was installed: the log is empty and starts after (index, term)
    ENTRY = 4  # a log entry; `tag` is the entry's own kind


@dataclass(frozen=True, slots=True)
class SegmentHead:
    """A segment's header, which records the state of the journal when the segment was started."""

    sequence: int  # 1, 2, 3, ... without gaps
    base_index: int  # last index of the log at that time; 0 for a new log
    base_term: int  # term of that entry
    term: int
    vote: bytes  # empty = none in this term
    previous_end: int  # end offset of the previous segment's last frame; 0 for the first segment
    salt: int


def encode_head(head: SegmentHead) -> bytes:
    """Encode `head` as 512 bytes. Raises `ValueError` if the vote is longer than `VOTE_BYTES_MAX`."""
    if len(head.vote) > VOTE_BYTES_MAX:
        raise ValueError(f"a vote of {len(head.vote)} bytes is longer than {VOTE_BYTES_MAX}")
    fields = _HEAD.pack(
        _HEAD_MAGIC,
        _FORMAT_VERSION,
        head.sequence,
        head.base_index,
        head.base_term,
        head.term,
        head.previous_end,
        head.salt,
        len(head.vote),
    )
    body = (fields + head.vote).ljust(HEAD_BYTES - CRC.size, b"\0")
    return CRC.pack(crc32(body)) + body


def decode_head(block: bytes) -> SegmentHead:
    """Decode the header in a segment's first 512 bytes. Raises `ValueError` if it is invalid."""
    if len(block) < HEAD_BYTES:
        raise ValueError(f"the file is shorter than a segment head ({len(block)} < {HEAD_BYTES} bytes)")
    (checksum,) = CRC.unpack_from(block)
    body = block[CRC.size : HEAD_BYTES]
    if crc32(body) != checksum:
        raise ValueError("the checksum of the segment head is wrong")
    magic, version, *numbers, vote_length = _HEAD.unpack_from(body)
    if magic != _HEAD_MAGIC:
        raise ValueError("this is not a journal segment")
    if version != _FORMAT_VERSION:
        raise ValueError(
            f"the segment has format version {version}, but this program supports {_FORMAT_VERSION}"
        )
    sequence, base_index, base_term, term, previous_end, salt = numbers
    vote = body[_HEAD.size : _HEAD.size + vote_length]
    return SegmentHead(sequence, base_index, base_term, term, vote, previous_end, salt)


@dataclass(frozen=True, slots=True)
class Frame:
    """A decoded frame and its end offset."""

    kind: int
    tag: int
    index: int
    term: int
    synced: int
    payload: bytes
    end: int


def frame_at(data: bytes | memoryview, offset: int, salt: int) -> Frame | None:
    """Return the frame that starts at `offset`, or None if it is incomplete or invalid."""
    if offset + FRAME_OVERHEAD_BYTES > len(data):
        return None
    checksum, length, index, term, synced, kind, tag, magic = FRAME_HEADER.unpack_from(data, offset)
    last = offset + FRAME_HEADER.size + length
    if magic != FRAME_MAGIC or last >= len(data) or data[last] != TRAILER_BYTE:
        return None
    view = memoryview(data)
    if crc32(view[offset + CRC.size : last], salt) != checksum:
        return None
    payload = bytes(view[offset + FRAME_HEADER.size : last])
    return Frame(kind, tag, index, term, synced, payload, last + 1)


def entry_at(data: bytes, offset: int, salt: int) -> Entry | None:
    """Return the log entry whose frame starts at `offset`, or None if it is incomplete or invalid."""
    if offset + FRAME_OVERHEAD_BYTES > len(data):
        return None
    checksum, length, index, term, _, kind, tag, magic = FRAME_HEADER.unpack_from(data, offset)
    begin = offset + FRAME_HEADER.size
    last = begin + length
    if magic != FRAME_MAGIC or kind != FrameKind.ENTRY or last >= len(data) or data[last] != TRAILER_BYTE:
        return None
    payload = data[begin:last]
    if crc32(payload, crc32(data[offset + CRC.size : begin], salt)) != checksum:
        return None
    return Entry(index, term, tag, payload)


def diagnose_tail(data: bytes, offset: int, salt: int) -> str | None:
    """Describe the corruption after the last valid frame, or return None if the tail is safe to truncate.

    `offset` is the end of that frame. None means that nothing after it was acknowledged: the tail is empty, or is a
    write that a crash interrupted (zeros from some byte on) or partly lost (whole sectors of zeros).

    One case is ambiguous. Corruption in the final, unconfirmed batch looks like a lost sector if the invalid frame also
    contains 512 aligned zero bytes. It is treated as a torn write.
    """
    end = end_of_content(data, offset)
    if end == offset:
        return None
    try:
        next_good, known_synced = _find_later_frames(data, offset, end, salt)
    except _SearchTooLongError:
        return "the search for later frames would take too long"
    if known_synced > offset:
        return f"later frames show that the journal was synced up to byte {known_synced}"
    if _has_zeroed_sector(data, offset, end if next_good is None else next_good):
        return None
    if next_good is not None:
        return f"valid frames follow at byte {next_good}"
    return _diagnose_last_frame(data, offset, end, salt)


def _diagnose_last_frame(data: bytes, offset: int, end: int, salt: int) -> str | None:
    """Diagnose an invalid final frame at `offset`. `end` is the offset after its last non-zero byte."""
    if end < offset + FRAME_HEADER.size:
        return None  # the write stopped within the header
    if not any(data[offset : offset + FRAME_HEADER.size]):
        return None  # no frame starts here; the unused space has a stray non-zero byte
    _, length, *_ = FRAME_HEADER.unpack_from(data, offset)
    frame_end = offset + FRAME_OVERHEAD_BYTES + length
    if data[end - 1] == TRAILER_BYTE and _is_valid_with_end(data, offset, end, salt):
        return "the length of the frame is wrong"
    if frame_end > len(data) > end:
        return f"a frame claims {length} bytes of payload, more than the segment has left"
    if end >= frame_end:
        return "the checksum is wrong, although the frame is complete"
    return None  # zeros from some byte on: the write was cut short


def _is_valid_with_end(data: bytes, offset: int, end: int, salt: int) -> bool:
    """Return whether the frame's checksum would match if the frame ended at `end`."""
    length = end - offset - FRAME_OVERHEAD_BYTES
    if length < 0:
        return False
    checksum, _, *rest = FRAME_HEADER.unpack_from(data, offset)
    header = COVERED_HEADER.pack(length, *rest)
    payload = memoryview(data)[offset + FRAME_HEADER.size : end - 1]
    return bool(crc32(payload, crc32(header, salt)) == checksum)


class _SearchTooLongError(Exception):
    """The search for later frames exceeded its budget. Only a crafted payload causes this."""


def _find_later_frames(data: bytes, offset: int, end: int, salt: int) -> tuple[int | None, int]:
    """Return the start of the first valid frame after `offset`, and the highest `synced` of such frames."""
    first: int | None = None
    known_synced = 0
    budget = _SEARCH_BYTES_MAX
    magic_offset = FRAME_HEADER.size - len(_FRAME_MAGIC_BYTES)
    position = offset + 1
    while (found := data.find(_FRAME_MAGIC_BYTES, position + magic_offset, end)) >= 0:
        start = found - magic_offset
        (length,) = CRC.unpack_from(data, start + CRC.size)
        budget -= length if start + length < end else 0
        if budget < 0:
            raise _SearchTooLongError
        frame = frame_at(data, start, salt)
        if frame is None:
            position = start + 1
            continue
        first = start if first is None else first
        known_synced = max(known_synced, frame.synced)
        position = frame.end
    return first, known_synced


def _has_zeroed_sector(data: bytes, start: int, end: int) -> bool:
    """Return whether the part of any disk sector within [start, end) is all zeros."""
    position = start
    while position < end:
        border = min(end, (position // SECTOR_BYTES + 1) * SECTOR_BYTES)
        if not any(data[position:border]):
            return True
        position = border
    return False


_ZEROS = bytes(1 << 16)


def end_of_content(data: bytes, offset: int) -> int:
    """Return the offset after the last non-zero byte, but at least `offset`."""
    end = len(data)
    # The tail is usually tens of MiB of zeros. Comparing blocks is ten times as fast as searching.
    while end > offset:
        begin = max(offset, end - len(_ZEROS))
        piece = data[begin:end]
        if piece != _ZEROS[: len(piece)]:
            return begin + len(piece.rstrip(b"\0"))
        end = begin
    return offset
