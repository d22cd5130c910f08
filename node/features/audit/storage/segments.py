"""The replicated metadata of audit log segments. The records themselves are stored in files."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec import Struct

from node.coordinator.state.audit.audit_chain import START
from node.coordinator.state.tables import PackedRows, Table

SEGMENTS_MAX: Final = 200_000
"""The maximum number of segments. Beyond it, the oldest is dropped.

This is about 60 MB, and covers 22 years of hourly segments, or 6 years at 1,000 records a second.
"""


class AuditSegment(Struct, array_like=True, frozen=True, gc=False):
    """The metadata of audit records `first` to `last`. Segments are cluster-wide."""

    number: int
    first: int
    last: int
    since: int  # the time of the first record, in milliseconds
    until: int
    previous: bytes  # the chain hash before the first record
    hash: bytes
    root: bytes = START  # Merkle root; zeros if the records were gone before the segment was finalized
    digest: bytes = b""  # Digest of the segment's index, which holds all other digests. It verifies any copy.
    size: int = 0  # total size of the files
    stamped: int = 0  # time of the segment's own trusted timestamp
    archive: int = 0  # number of an archive that contains the segment
    is_gone: bool = False
    lost_at: int = 0  # when it was found to be missing prematurely

    @property
    def name(self) -> str:
        """The base name of the segment's files, without an extension."""
        return f"{self.number:010d}-{self.hash.hex()[:16]}"

    def file(self, end: str) -> str:
        """Return the name that the segment's file with this suffix has on a voter."""
        return self.name + end

    @property
    def count(self) -> int:
        """The number of records."""
        return self.last - self.first + 1


BEFORE_ALL: Final = AuditSegment(0, 1, 0, 0, 0, START, START)


class AuditSegments(PackedRows[int, AuditSegment]):
    """The table of audit segments, keyed by consecutive numbers."""

    __slots__ = ("gone", "lost_at", "newest", "revision", "stamped", "unarchived")

    decoder = msgspec.msgpack.Decoder(AuditSegment)

    def __init__(self) -> None:
        super().__init__()
        self.revision = 0
        self.newest = BEFORE_ALL
        self.stamped = BEFORE_ALL
        """The newest segment that has a trusted timestamp."""
        self.unarchived: set[int] = set()
        """The segments that exist only on voters."""
        self.gone: set[int] = set()
        self.lost_at: dict[int, int] = {}
        """The `lost_at` time of each segment that went missing prematurely."""

    @property
    def numbers(self) -> range:
        """The segment numbers, oldest first."""
        return range(self.newest.number - len(self) + 1, self.newest.number + 1)

    def put(self, segment: AuditSegment) -> None:
        """Add the next segment, or update an existing one."""
        self[segment.number] = segment
        self._index(segment)
        if len(self) > SEGMENTS_MAX:
            oldest = self.numbers[0]
            del self[oldest]
            self.unarchived.discard(oldest)
            self.gone.discard(oldest)
            self.lost_at.pop(oldest, None)

    def load(self, rows: Iterable[tuple[int, AuditSegment]]) -> None:
        """Load the rows and rebuild the indexes."""
        super().load((number, self._index(segment)) for number, segment in rows)

    def _index(self, segment: AuditSegment) -> AuditSegment:
        number = segment.number
        self.revision += 1
        if number >= self.newest.number:
            self.newest = segment
        if segment.stamped and number >= self.stamped.number:
            self.stamped = segment
        self.gone.discard(number)
        self.unarchived.discard(number)
        self.lost_at.pop(number, None)
        if segment.is_gone and segment.lost_at:
            self.lost_at[number] = segment.lost_at
        if not segment.archive:
            (self.gone if segment.is_gone else self.unarchived).add(number)
        return segment

    def find_by_record(self, record: int) -> AuditSegment | None:
        """Return the first segment that ends at or after this record, or None if the record is in the open segment."""
        return self._at_position(bisect_left(self.numbers, record, key=lambda number: self[number].last))

    def find_by_time(self, ms: float) -> AuditSegment | None:
        """Return the first segment that ends at or after this time."""
        return self._at_position(bisect_left(self.numbers, ms, key=lambda number: self[number].until))

    def _at_position(self, position: int) -> AuditSegment | None:
        return self[self.numbers[position]] if position < len(self) else None

    def check_invariants(self) -> None:
        """Assert that the segments form an unbroken chain."""
        before: AuditSegment | None = None
        for number in self.numbers:
            segment = self.get(number)
            assert segment is not None, f"segment {number} of the audit log is missing"
            assert before is None or follows(before, segment), f"segment {number} follows no other"
            before = segment


def follows(before: AuditSegment, segment: AuditSegment) -> bool:
    """Return whether `segment` continues the chain directly after `before`."""
    expected = (before.number + 1, before.last + 1, before.hash)
    return (segment.number, segment.first, segment.previous) == expected and segment.count > 0


SEGMENTS: Final = Table(
    "audit_segments", "number INTEGER, row BLOB", AuditSegments, home="cluster", shared=False
)
