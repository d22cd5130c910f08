"""The format of an audit segment's two files.

The records file is gzip, with one gzip member per block of records. The index file has these parts:

    magic, number of blocks, length of the head     little-endian
    offsets    the start of each block in the records file, and the end of the last one
    head       msgpack: the blocks, and which of them contain each caller, action and tenant
    buckets    for each target: four bytes of its hash, and the number of a block that contains it

The replicated state holds the digest of the head, and the head holds those of the blocks and buckets. Every range can
therefore be verified, whatever its source. Only the offsets depend on the zlib version that compressed the records.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256
from itertools import accumulate
from typing import Final

import msgspec
from msgspec import Struct

from node.coordinator.settings import AUDIT_SEGMENT_RECORDS_MAX
from node.features.audit.storage.record_filter import AuditRecordFilter

RECORDS: Final = ".jsonl.gz"
INDEX: Final = ".index"
STAMP: Final = ".tsr"
SUFFIXES: Final = (RECORDS, INDEX, STAMP)

BLOCK_RECORDS: Final = 4096
"""Records per block. It is a power of two, so that a block is a subtree of the segment's Merkle tree."""
BLOCKS_MAX: Final = -(-AUDIT_SEGMENT_RECORDS_MAX // BLOCK_RECORDS)
NAMES_MAX: Final = 2_000
"""Maximum number of callers, actions or tenants that an index lists. Blocks with further names are always searched."""
HEAD_BYTES_MAX: Final = 8 << 20
FRONT_BYTES: Final = 64 << 10
"""The size of the first read of an index, which usually includes the whole head."""
GZIP: Final = 31

_MAGIC: Final = b"THAIYYAL-INDEX-1"
_FIXED: Final = struct.Struct("<16sHI")
_OTHERS: Final = "\n"  # No name contains a newline.
_FINGERPRINT_BYTES: Final = 4


class SegmentDamaged(Exception):
    """A copy of a segment differs from what the cluster finalized."""


class SegmentBlock(Struct, array_like=True, frozen=True, gc=False):
    """The index entry of `BLOCK_RECORDS` records, or fewer in the last block."""

    since: int
    until: int
    previous: bytes
    root: bytes
    size: int  # The uncompressed size.
    digest: bytes


class SegmentIndexHead(Struct, array_like=True, frozen=True):
    """The head of an index. Each set of blocks is a little-endian bitmap."""

    blocks: list[SegmentBlock]
    callers: dict[str, bytes]
    actions: dict[str, bytes]
    tenants: dict[str, bytes]
    refused: bytes
    buckets: list[tuple[int, bytes]]  # size, digest


class SegmentIndex:
    """A segment's parsed index, without the contents of its buckets."""

    def __init__(self, front: bytes, digest: bytes) -> None:
        """Parse and verify an index from at least its first `front_size` bytes. Raises `SegmentDamaged`."""
        begin, end = _head_at(front)
        if head_digest(front) != digest:
            raise SegmentDamaged("its index does not match the cluster's checksum")
        self.head = msgspec.msgpack.decode(front[begin:end], type=SegmentIndexHead)
        if begin != _FIXED.size + 8 * (len(self.head.blocks) + 1):
            raise SegmentDamaged("its index does not have the declared number of blocks")
        self.offsets: Sequence[int] = struct.unpack_from(f"<{len(self.head.blocks) + 1}Q", front, _FIXED.size)
        spans = zip(self.head.blocks, self.offsets, self.offsets[1:], strict=False)
        if self.offsets[0] or any(not 0 < end - start <= 2 * block.size + 99 for block, start, end in spans):
            raise SegmentDamaged("its index has invalid block positions")
        self.buckets = list(accumulate([size for size, _ in self.head.buckets], initial=end))
        """The offset of each bucket, followed by the size of the file."""

    def blocks_with(self, criteria: AuditRecordFilter) -> list[int]:
        """Return the blocks that may contain matching records, oldest first. The target is not checked here."""
        head, found = self.head, -1
        if criteria.who or criteria.who_part:
            found &= _blocks_of_names(head.callers, filter(criteria.matches_caller, head.callers))
        if criteria.actions or criteria.action_parts:
            found &= _blocks_of_names(head.actions, filter(criteria.matches_action, head.actions))
        if criteria.tenant is not None:
            found &= _blocks_of_names(head.tenants, [criteria.tenant])
        if criteria.refused:
            found &= int.from_bytes(head.refused, "little")
        blocks = enumerate(head.blocks)
        return [at for at, block in blocks if found >> at & 1 and criteria.overlaps(block.since, block.until)]

    def bucket_of(self, target: str) -> int:
        """Return the number of the bucket for the target's fingerprint."""
        return target_fingerprint(target)[0] % len(self.head.buckets)

    def check_bucket(self, at: int, bucket: bytes) -> None:
        """Raise `SegmentDamaged` if the bucket does not match its digest."""
        if _bucket_digest(bucket) != self.head.buckets[at][1]:
            raise SegmentDamaged("the targets in its index do not match the cluster's checksum")

    def lines_of(self, at: int, packed: bytes) -> bytes:
        """Decompress and verify a block. Raises `SegmentDamaged`."""
        block, inflating = self.head.blocks[at], zlib.decompressobj(GZIP)
        try:
            lines = inflating.decompress(packed, block.size + 1)
        except zlib.error as error:
            raise SegmentDamaged(f"block {at + 1} of its records cannot be decompressed") from error
        if not inflating.eof or inflating.unused_data or sha256(lines).digest() != block.digest:
            raise SegmentDamaged(f"block {at + 1} of its records does not match the cluster's checksum")
        return lines


def front_size(begin: bytes) -> int:
    """Return the offset at which an index's head ends, given its first bytes. Raises `SegmentDamaged`."""
    return _head_at(begin)[1]


def head_digest(front: bytes) -> bytes:
    """Return the digest of an index's head. Raises `SegmentDamaged`."""
    return sha256(front[slice(*_head_at(front))]).digest()


def _head_at(front: bytes) -> tuple[int, int]:
    if len(front) < _FIXED.size:
        raise SegmentDamaged("its index is truncated")
    magic, blocks, size = _FIXED.unpack_from(front)
    if magic != _MAGIC or blocks > BLOCKS_MAX or size > HEAD_BYTES_MAX:
        raise SegmentDamaged("its index has an invalid header")
    begin = _FIXED.size + 8 * (blocks + 1)
    return begin, begin + size


def with_offsets(index: bytes, offsets: Sequence[int]) -> bytes:
    """Return the index with new offsets, for the same records compressed by another zlib version."""
    return index[: _FIXED.size] + struct.pack(f"<{len(offsets)}Q", *offsets) + index[_head_at(index)[0] :]


def target_fingerprint(target: str) -> bytes:
    """Return one byte that selects the bucket, followed by the bytes that identify the target in it."""
    return sha256(target.encode()).digest()[: 1 + _FINGERPRINT_BYTES]


def blocks_in(bucket: bytes, target: str) -> set[int]:
    """Return the blocks that may contain the target."""
    fingerprint, found, at = target_fingerprint(target)[1:], set(), -1
    while (at := bucket.find(fingerprint, at + 1)) >= 0:
        if at % (_FINGERPRINT_BYTES + 1) == 0:
            found.add(bucket[at + _FINGERPRINT_BYTES])
    return found


def add_names(known: dict[str, int], names: Iterable[str], block: int) -> None:
    """Record that the names occur in this block."""
    for name in sorted(names):
        key = name if name in known or len(known) < NAMES_MAX else _OTHERS
        known[key] = known.get(key, 0) | 1 << block


def encode_index(
    blocks: list[SegmentBlock],
    offsets: Sequence[int],
    names: Sequence[Mapping[str, int]],
    refused: int,
    buckets: Sequence[bytes],
) -> tuple[bytes, bytes]:
    """Return the index file and the digest of its head. `names` holds the callers, actions and tenants."""
    callers, actions, tenants = ({name: _bits(each[name]) for name in sorted(each)} for each in names)
    digests = [(len(bucket), _bucket_digest(bucket)) for bucket in buckets]
    head = msgspec.msgpack.encode(
        SegmentIndexHead(blocks, callers, actions, tenants, _bits(refused), digests)
    )
    front = _FIXED.pack(_MAGIC, len(blocks), len(head)) + struct.pack(f"<{len(offsets)}Q", *offsets)
    return b"".join([front, head, *buckets]), sha256(head).digest()


def _bits(blocks: int) -> bytes:
    return blocks.to_bytes((blocks.bit_length() + 7) // 8, "little")


def _blocks_of_names(known: Mapping[str, bytes], names: Iterable[str]) -> int:
    found = 0
    for name in (*names, _OTHERS):
        found |= int.from_bytes(known.get(name, b""), "little")
    return found


def _bucket_digest(bucket: bytes) -> bytes:
    return sha256(bucket).digest()[:16]
