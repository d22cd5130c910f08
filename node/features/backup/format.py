"""The backup file format. A file is written and read sequentially, and trusted only once all of it is verified.

    head     magic, format version, header length, header (msgpack map); CRC-32 of all that
    block    length, number (from 0), section, compression; CRC-32 of these and the data; the data
    ...
    block    of section END: the `BackupTrailer`
    digest   SHA-256 of everything before it (32 bytes); nothing follows

All numbers are little-endian. The decompressed blocks of a section, concatenated, form a sequence of *frames*: a
length, then (table, rows) in msgpack. Sections are in the order of `BackupSection`. A frame may be split at any point
across the blocks of its section.

In a cluster with several partitions, the file is a series of such backups, one for each partition (`BackupPart`).

A key file (`keys.py`) has the same format with a different magic, the header of its backup, and one table.

This module uses no clock and no threads. It checks every size in a file against a limit before allocating memory.
"""

from __future__ import annotations

import hashlib
import struct
import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from enum import IntEnum
from io import BufferedReader
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgspec
from msgspec.structs import replace

from node.cluster.partitions.directory import DEFAULT, Partition
from node.errors import ThaiyyalError

FORMAT_VERSION: Final = 1
BLOCK_BYTES: Final = 1 << 20
"""The uncompressed size of a block. Readers and writers hold one block and one frame in memory."""
FRAME_BYTES_MAX: Final = 256 << 20
"""The size limit of a frame. A frame has a few hundred KiB or one row, which can be a whole execution."""
HEADER_BYTES_MAX: Final = 64 << 10

BACKUP_MAGIC: Final = b"THAIYYAL-BACKUP\n"
KEY_FILE_MAGIC: Final = b"THAIYYAL-KEYS-1\n"
_KINDS: Final = {BACKUP_MAGIC: "backup", KEY_FILE_MAGIC: "key file"}
_HEAD: Final = struct.Struct("<16sHI")
_BLOCK: Final = struct.Struct("<IIBB")
_CRC: Final = struct.Struct("<I")
_FRAME: Final = struct.Struct("<I")
_PLAIN, _DEFLATED = 0, 1
_DIGEST_BYTES: Final = 32
_ZLIB_LEVEL: Final = 1  # about 100 MB/s on one core, and compresses to a third


class BackupInvalid(ThaiyyalError):
    """The file is not a backup, is damaged, or has an unsupported version. Nothing was changed."""

    code = "backup_invalid"
    definite = True


class BackupSection(IntEnum):
    """The sections of a backup, in file order. The numbers are stored, so never reuse one."""

    LIVE = 1
    """The tables of live.db at one applied index: everything except the history."""
    HISTORY = 2
    """The executions that had ended by that index, and the plans needed to read them."""
    PAYLOADS = 3
    """The chunks of the payloads that the live tables refer to."""
    AUDIT = 4
    """The segment files of the audit log, if they were requested."""
    LOGS = 5
    """Step logs, if they were requested."""
    END = 255


class BackupPart(msgspec.Struct, frozen=True):
    """The place of one partition's backup in a file."""

    id: str  # the same in all parts of a file
    partition: Partition
    following: tuple[str, ...]  # the partitions of the remaining parts
    separate: tuple[str, ...]  # the cluster's partitions that must be backed up in their own regions


class BackupHeader(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata of a backup. New fields need defaults, and readers ignore unknown fields."""

    created_at: float  # wall time, unix seconds
    cluster_time: float  # the time of the last included command
    applied_index: int
    applied_term: int
    software: str
    live_format: int
    history_format: int
    # matches that of compatible key files; "" if there is no classified data and no key file
    lineage: str = ""
    cluster_id: str = ""  # "" if an older version wrote the backup
    audit_left_out: int = 0  # audit records that are in neither this backup nor an archive
    has_step_logs: bool = False
    part: BackupPart | None = None  # None in a cluster with one partition

    @property
    def partition(self) -> Partition:
        """The partition that was backed up."""
        return DEFAULT if self.part is None else self.part.partition


class BackupTrailer(msgspec.Struct, frozen=True, kw_only=True):
    """The block and row counts that the writer records and the reader verifies."""

    blocks: int
    rows: dict[str, int]


class BackupSummary(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a backup that was read completely and verified."""

    header: BackupHeader
    rows: dict[str, int]  # "live.executions" …
    size: int
    digest: str  # SHA-256 of the file, except the last 32 bytes, which store it; see also `combine`
    parts: tuple[BackupSummary, ...] = ()  # empty if the file has only one

    @property
    def executions_live(self) -> int:
        return self.rows.get("live.executions", 0) + self.rows.get("live.sleeping", 0)

    @property
    def executions_ended(self) -> int:
        return self.rows.get("history.executions", 0)

    @property
    def workflows(self) -> int:
        return self.rows.get("live.workflows", 0)


def encode_frame(table: str, rows: list[Any]) -> bytes:
    """Encode rows of a table as one frame."""
    body = msgspec.msgpack.encode((table, rows))
    return _FRAME.pack(len(body)) + body


class BackupEncoder:
    """Encodes one backup. Call `head`, then `frame` for every frame, then `end`."""

    def __init__(self) -> None:
        self._digest = hashlib.sha256()
        self._section = BackupSection.LIVE
        self._buffer = bytearray()
        self._blocks = 0
        self._rows: dict[str, int] = {}

    def head(self, header: BackupHeader, magic: bytes = BACKUP_MAGIC) -> bytes:
        """Return the first bytes of the file."""
        encoded = msgspec.msgpack.encode(header)
        head = _HEAD.pack(magic, FORMAT_VERSION, len(encoded)) + encoded
        return self._add_to_digest(head + _CRC.pack(zlib.crc32(head)))

    def frame(self, section: BackupSection, table: str, frame: bytes, row_count: int) -> Iterator[bytes]:
        """Add a frame from `encode_frame`, and yield the blocks that became full."""
        if section is not self._section:
            assert section > self._section, "sections come in order"
            yield from self.flush()
            self._section = section
        name = f"{section.name.lower()}.{table}"
        self._rows[name] = self._rows.get(name, 0) + row_count
        self._buffer += frame
        while len(self._buffer) >= BLOCK_BYTES:
            yield self._block(bytes(self._buffer[:BLOCK_BYTES]))
            del self._buffer[:BLOCK_BYTES]

    def end(self) -> Iterator[bytes]:
        """Yield the remaining data, the trailer and the digest."""
        yield from self.flush()
        self._section = BackupSection.END
        yield self._block(msgspec.msgpack.encode(BackupTrailer(blocks=self._blocks, rows=self._rows)))
        yield self._digest.digest()

    def flush(self) -> Iterator[bytes]:
        """Yield the buffered frames as a short block."""
        if self._buffer:
            yield self._block(bytes(self._buffer))
            self._buffer.clear()

    def _block(self, data: bytes) -> bytes:
        compressed = zlib.compress(data, _ZLIB_LEVEL)
        compression = _DEFLATED if len(compressed) < len(data) else _PLAIN
        stored = compressed if compression == _DEFLATED else data
        head = _BLOCK.pack(len(stored), self._blocks, self._section, compression)
        self._blocks += 1
        return self._add_to_digest(head + _CRC.pack(zlib.crc32(stored, zlib.crc32(head))) + stored)

    def _add_to_digest(self, data: bytes) -> bytes:
        self._digest.update(data)
        return data


_header_decoder: Final = msgspec.msgpack.Decoder(BackupHeader)
_trailer_decoder: Final = msgspec.msgpack.Decoder(BackupTrailer)
_frame_decoder: Final = msgspec.msgpack.Decoder(tuple[str, list[list[Any]]])


class BackupDecoder:
    """Reads one backup. `header` is available immediately, and `summary` once `frames` is exhausted.

    Invalid data raises BackupInvalid with its position. After an error, do not trust the frames read so far.
    """

    def __init__(self, file: BinaryIO, name: str, magic: bytes = BACKUP_MAGIC, start: int = 0) -> None:
        """Read the header. `start` is the current position in a file that has several parts."""
        self._magic = magic
        self._start = start
        self._file = file
        self._name = name
        self._digest = hashlib.sha256()
        self._offset = 0
        self._blocks = 0
        self._rows: dict[str, int] = {}
        self._summary: BackupSummary | None = None
        self.header = self._head()

    @property
    def summary(self) -> BackupSummary:
        """The summary, which exists only after the whole file has been verified."""
        assert self._summary is not None, "read it first"
        return self._summary

    def frames(self) -> Iterator[tuple[BackupSection, str, list[list[Any]]]]:
        """Yield (section, table, rows) for every frame. Iteration ends only after the whole file is verified."""
        section, buffer = BackupSection.LIVE, bytearray()
        while True:
            found, data = self._block()
            if found is not section:
                if buffer:
                    raise self._invalid(f"its section {section.name} ends in the middle of a frame")
                if found < section:
                    raise self._invalid(f"a block of section {found.name} comes after {section.name}")
                section = found
            if section is BackupSection.END:
                self._end(data)
                return
            buffer += data
            at = 0
            while len(buffer) - at >= _FRAME.size:
                (size,) = _FRAME.unpack_from(buffer, at)
                if size > FRAME_BYTES_MAX:
                    raise self._invalid(
                        f"a frame declares {size} bytes, but at most {FRAME_BYTES_MAX} are allowed"
                    )
                if len(buffer) - at < _FRAME.size + size:
                    break
                at += _FRAME.size
                table, rows = self._frame(bytes(buffer[at : at + size]))
                at += size
                name = f"{section.name.lower()}.{table}"
                self._rows[name] = self._rows.get(name, 0) + len(rows)
                yield section, table, rows
            del buffer[:at]

    def _frame(self, data: bytes) -> tuple[str, list[list[Any]]]:
        try:
            return _frame_decoder.decode(data)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise self._invalid(f"a frame cannot be read ({error})") from error

    def _head(self) -> BackupHeader:
        fixed = self._file.read(_HEAD.size)
        self._offset = len(fixed)
        if len(fixed) < _HEAD.size or not fixed.startswith(self._magic):
            if self._start:
                raise self._invalid("the header of a partition is truncated or invalid")
            other = next(
                (kind for magic, kind in _KINDS.items() if fixed.startswith(magic) and magic != self._magic),
                "",
            )
            raise BackupInvalid(
                f"{self._name} is not a {_KINDS[self._magic]} of Thaiyyal Node{other and ', but a '}{other}"
            )
        _, version, length = _HEAD.unpack(fixed)
        if version != FORMAT_VERSION:
            raise BackupInvalid(
                f"{self._name} has backup format {version}, but this version reads format {FORMAT_VERSION}; "
                "restore it with the version that wrote it"
            )
        if length > HEADER_BYTES_MAX:
            raise self._invalid(f"its header declares an invalid size of {length} bytes")
        rest = self._read(length + _CRC.size)
        if zlib.crc32(rest[:length], zlib.crc32(fixed)) != _CRC.unpack_from(rest, length)[0]:
            raise self._invalid("its header checksum is wrong")
        self._digest.update(fixed + rest)
        try:
            return _header_decoder.decode(rest[:length])
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise self._invalid(f"its header cannot be read ({error})") from error

    def _block(self) -> tuple[BackupSection, bytes]:
        head = self._read(_BLOCK.size + _CRC.size)
        length, number, section, compression = _BLOCK.unpack_from(head)
        if length > BLOCK_BYTES or number != self._blocks:
            raise self._invalid(f"the header of block {self._blocks} is invalid")
        stored = self._read(length)
        if zlib.crc32(stored, zlib.crc32(head[: _BLOCK.size])) != _CRC.unpack_from(head, _BLOCK.size)[0]:
            raise self._invalid(f"the checksum of block {self._blocks} is wrong")
        self._digest.update(head)
        self._digest.update(stored)
        self._blocks += 1
        try:
            return BackupSection(section), self._decompress(stored, compression)
        except ValueError:
            raise self._invalid(
                f"block {number} belongs to section {section}, which this version does not support"
            ) from None

    def _decompress(self, stored: bytes, compression: int) -> bytes:
        if compression == _PLAIN:
            return stored
        inflate = zlib.decompressobj()
        try:
            data = inflate.decompress(stored, BLOCK_BYTES)
        except zlib.error as error:
            raise self._invalid(f"a block cannot be decompressed ({error})") from error
        if compression != _DEFLATED or not inflate.eof:
            raise self._invalid("a block uses a compression method that this version does not support")
        return data

    def _end(self, data: bytes) -> None:
        try:
            trailer = _trailer_decoder.decode(data)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise self._invalid(f"its trailer cannot be read ({error})") from error
        if trailer.blocks != self._blocks - 1 or trailer.rows != self._rows:
            raise self._invalid("its trailer does not match its contents")
        if self._read(_DIGEST_BYTES) != self._digest.digest():
            raise self._invalid("the SHA-256 of its contents is wrong")
        if not (self.header.part and self.header.part.following) and self._file.read(1):
            raise self._invalid("it has extra data after its end")
        self._summary = BackupSummary(
            header=self.header, rows=dict(self._rows), size=self._offset, digest=self._digest.hexdigest()
        )

    def _read(self, length: int) -> bytes:
        data = self._file.read(length)
        self._offset += len(data)
        if len(data) != length:
            raise self._invalid("it is truncated; copy it again, or use another backup")
        return data

    def _invalid(self, reason: str) -> BackupInvalid:
        position = self._start + self._offset
        return BackupInvalid(
            f"the {_KINDS[self._magic]} {self._name} is damaged before byte {position}: {reason}"
        )


def verify_backup(file: Path) -> BackupSummary:
    """Read and verify a whole backup. This blocks, at about 100 MB/s. Raises BackupInvalid or OSError."""
    return _verify(file, BACKUP_MAGIC)


def verify_keys(file: Path) -> BackupSummary:
    """Read and verify a whole key file. Raises BackupInvalid or OSError."""
    return _verify(file, KEY_FILE_MAGIC)


def _verify(file: Path, magic: bytes) -> BackupSummary:
    with file.open("rb") as source:
        parts = []
        for decoder in part_decoders(source, str(file), magic):
            for _ in decoder.frames():
                pass
            parts.append(decoder.summary)
        return combine(parts)


def part_decoders(source: BufferedReader, name: str, magic: bytes = BACKUP_MAGIC) -> Iterator[BackupDecoder]:
    """Yield a decoder for each part of a file. Read each to its end. Raises BackupInvalid if a part is missing."""
    decoder, start = BackupDecoder(source, name, magic), 0
    yield decoder
    while (previous := decoder.header.part) is not None and previous.following:
        start += decoder.summary.size
        part = (decoder := BackupDecoder(source, name, magic, start)).header.part if source.peek(1) else None
        if part is None or (part.id, part.partition.name, *part.following) != (
            previous.id,
            *previous.following,
        ):
            raise BackupInvalid(
                f"{name} lacks partition {previous.following[0]}: it is truncated or damaged; copy it again, or use "
                "another backup"
            )
        yield decoder


def combine(parts: Sequence[BackupSummary]) -> BackupSummary:
    """Return the totals of a file's parts. The digest of several parts is the SHA-256 of their digests."""
    if len(parts) == 1:
        return parts[0]
    rows: Counter[str] = Counter()
    for part in parts:
        rows.update(part.rows)
    header = replace(
        parts[0].header,
        lineage=next(filter(None, (each.header.lineage for each in parts)), ""),
        audit_left_out=sum(each.header.audit_left_out for each in parts),
    )
    digest = hashlib.sha256(bytes.fromhex("".join(each.digest for each in parts))).hexdigest()
    size = sum(each.size for each in parts)
    return BackupSummary(header=header, rows=dict(rows), size=size, digest=digest, parts=tuple(parts))
