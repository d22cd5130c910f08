"""Reads one local or remote copy of an audit segment in ranges, and verifies each range."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import BinaryIO, Final, Protocol, Self

from node.errors import Unavailable
from node.features.audit.storage.files import SegmentDrafts
from node.features.audit.storage.index import (
    BLOCK_RECORDS,
    FRONT_BYTES,
    INDEX,
    RECORDS,
    SegmentDamaged,
    SegmentIndex,
    blocks_in,
    front_size,
    head_digest,
)
from node.features.audit.storage.record_filter import AuditRecordFilter
from node.features.audit.storage.removals import SegmentVersion
from node.features.audit.storage.segments import AuditSegment
from node.features.audit.storage.stubs import with_stubs

_COPIED_BYTES: Final = 4 << 20  # The size of one read when copying.


class SegmentSource(Protocol):
    """A location that may have segment files."""

    @property
    def where(self) -> str:
        """The display name of the location."""

    async def piece(self, segment: AuditSegment, end: str, start: int, size: int) -> bytes | None:
        """Read a range of the segment's file with the suffix `end`. Returns None if there is no such file.

        The result is shorter at the end of the file. Raises ThaiyyalError or OSError if it is unknown whether the file
        exists.
        """


def read_timeout_s(size: int) -> float:
    """Return the timeout for one read. It lets a search name an unresponsive source before its client gives up."""
    return 3.0 + size / 100_000


class SegmentCopy:
    """A segment at one source. Its methods raise `SegmentDamaged`, and any error of the source."""

    def __init__(
        self,
        source: SegmentSource,
        versions: Sequence[AuditSegment],
        at: int,
        index: SegmentIndex,
        named: AuditSegment,
    ) -> None:
        self.source = source
        self.versions = versions
        self.segment = versions[at]
        """The version that the source has."""
        self._later = [each for each in versions[at + 1 :] if isinstance(each, SegmentVersion)]
        self._named = named  # The version whose file names the source uses.
        self.index = index

    @classmethod
    async def at(cls, source: SegmentSource, versions: Sequence[AuditSegment]) -> Self | None:
        """Open the source's newest copy of a segment, given all its versions, or return None if it has none."""
        for segment in reversed(versions):
            if (front := await source.piece(segment, INDEX, 0, FRONT_BYTES)) is not None:
                break
        else:
            return None
        if (more := front_size(front) - len(front)) > 0:
            front += await source.piece(segment, INDEX, len(front), more) or b""
        # An archive's file names do not show the version, even after an operator has copied them to a voter.
        digest = head_digest(front) if len(versions) > 1 else b""
        at = next((at for at, each in enumerate(versions) if each.digest == digest), 0)
        return cls(source, versions, at, SegmentIndex(front, versions[at].digest), segment)

    def block_of(self, record: int) -> int:
        """Return the block that contains the record with this number."""
        return (record - self.segment.first) // BLOCK_RECORDS

    def first_of(self, block: int) -> int:
        """Return the number of the block's first record."""
        return self.segment.first + block * BLOCK_RECORDS

    async def blocks_with(self, criteria: AuditRecordFilter) -> list[int]:
        """Return the blocks that may contain matching records, oldest first."""
        blocks = self.index.blocks_with(criteria)
        if not (blocks and criteria.target):
            return blocks
        at = self.index.bucket_of(criteria.target)
        bucket = await self._piece(INDEX, self.index.buckets[at], self.index.buckets[at + 1])
        self.index.check_bucket(at, bucket)
        return sorted(blocks_in(bucket, criteria.target).intersection(blocks))

    async def texts(self, block: int) -> list[bytes]:
        """Return the canonical texts of the block's records and stubs, as the newest version has them."""
        packed = await self._piece(RECORDS, self.index.offsets[block], self.index.offsets[block + 1])
        lines = await asyncio.to_thread(self.index.lines_of, block, packed)
        texts = lines.split(b"\n")[:-1]
        for each in self._later:
            texts = await asyncio.to_thread(with_stubs, texts, each.tenant, each.up_to)
        return texts

    async def blocks(self) -> AsyncIterator[list[bytes]]:
        """Yield the `texts` of every block."""
        for block in range(len(self.index.head.blocks)):
            yield await self.texts(block)

    async def check(self, into: SegmentDrafts | None = None, *, bytes_per_s: float = float("inf")) -> None:
        """Read and verify the whole segment, and copy it to `into` if that is given."""
        index, offsets = self.index, self.index.offsets
        block = 0
        while block < len(index.head.blocks):
            end = block + 1
            while end + 1 < len(offsets) and offsets[end + 1] - offsets[block] <= _COPIED_BYTES:
                end += 1
            packed = await self._piece(RECORDS, offsets[block], offsets[end])
            await asyncio.to_thread(
                self._check_blocks, range(block, end), packed, into.records if into else None
            )
            await asyncio.sleep(len(packed) / bytes_per_s)
            block = end
        file = await self._piece(INDEX, 0, index.buckets[-1])
        if SegmentIndex(file, self.segment.digest).offsets != offsets:
            raise SegmentDamaged("its index changed while it was being read")
        for at, (start, end) in enumerate(zip(index.buckets, index.buckets[1:], strict=False)):
            index.check_bucket(at, file[start:end])
        if into is not None:
            await asyncio.to_thread(into.index.write, file)

    def _check_blocks(self, blocks: range, packed: bytes, into: BinaryIO | None) -> None:
        offsets, begin = self.index.offsets, self.index.offsets[blocks[0]]
        for at in blocks:
            self.index.lines_of(at, packed[offsets[at] - begin : offsets[at + 1] - begin])
        if into is not None:
            into.write(packed)

    async def _piece(self, end: str, start: int, stop: int) -> bytes:
        found = await self.source.piece(self._named, end, start, stop - start) if stop > start else b""
        if found is None:
            raise Unavailable(f"its file {end} is missing")
        return found
