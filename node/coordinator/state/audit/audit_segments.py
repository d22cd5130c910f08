"""The audit log is cut into segments. The state knows of each what it has; the records are in files."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec import Struct

from node.coordinator.state.audit.audit_chain import START
from node.coordinator.state.tables import PackedRows, Table

SEGMENTS_MAX: Final = 200_000
"""Some 60 MB: 22 years of hours, or 6 years at 1,000 records a second. Then the oldest is forgotten."""
RECORDS_MAX: Final = 1_000_000
"""Of one segment."""


class AuditSegment(Struct, array_like=True, frozen=True, gc=False):
    """Records `first` to `last`. Of the cluster."""

    number: int
    first: int
    last: int
    since: int  # the time of the first record, in milliseconds
    until: int
    previous: bytes  # the chain before the first record
    hash: bytes
    root: bytes = START  # of its Merkle tree; zeros where the records were gone before they were cut
    digest: bytes = b""  # of its index, which has those of all else: any copy is checked by it
    size: int = 0  # of its files
    stamped: int = 0  # the time of its own time stamp
    archive: int = 0  # the number of one that has it
    is_gone: bool = False
    lost_at: int = 0  # when it was found gone before its time

    @property
    def name(self) -> str:
        """Of its files, without their ends."""
        return f"{self.number:010d}-{self.hash.hex()[:16]}"

    @property
    def count(self) -> int:
        """Of its records."""
        return self.last - self.first + 1


BEFORE_ALL: Final = AuditSegment(0, 1, 0, 0, 0, START, START)


class AuditSegments(PackedRows[int, AuditSegment]):
    """By number, without gaps."""

    __slots__ = ("gone", "lost_at", "newest", "revision", "stamped", "unarchived")

    decoder = msgspec.msgpack.Decoder(AuditSegment)

    def __init__(self) -> None:
        super().__init__()
        self.revision = 0
        self.newest = BEFORE_ALL
        self.stamped = BEFORE_ALL
        """The newest with a time stamp."""
        self.unarchived: set[int] = set()
        """Those that only voters have."""
        self.gone: set[int] = set()
        self.lost_at: dict[int, int] = {}
        """Of those that are gone before their time."""

    @property
    def numbers(self) -> range:
        """Oldest first."""
        return range(self.newest.number - len(self) + 1, self.newest.number + 1)

    def put(self, segment: AuditSegment) -> None:
        """The next one, or news of one that is there."""
        self[segment.number] = segment
        self._index(segment)
        if len(self) > SEGMENTS_MAX:
            oldest = self.numbers[0]
            del self[oldest]
            self.unarchived.discard(oldest)
            self.gone.discard(oldest)
            self.lost_at.pop(oldest, None)

    def load(self, rows: Iterable[tuple[int, AuditSegment]]) -> None:
        """See Rows."""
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
        """The first that ends with this record or a later one. None: it is in the open segment."""
        return self._at_position(bisect_left(self.numbers, record, key=lambda number: self[number].last))

    def find_by_time(self, ms: float) -> AuditSegment | None:
        """The first that ends at this time or later."""
        return self._at_position(bisect_left(self.numbers, ms, key=lambda number: self[number].until))

    def _at_position(self, position: int) -> AuditSegment | None:
        return self[self.numbers[position]] if position < len(self) else None

    def check_invariants(self) -> None:
        """See Rows."""
        before: AuditSegment | None = None
        for number in self.numbers:
            segment = self.get(number)
            assert segment is not None, f"segment {number} of the audit log is missing"
            assert before is None or follows(before, segment), f"segment {number} follows no other"
            before = segment


def follows(before: AuditSegment, segment: AuditSegment) -> bool:
    """Does the chain go on in it?"""
    expected = (before.number + 1, before.last + 1, before.hash)
    return (segment.number, segment.first, segment.previous) == expected and segment.count > 0


SEGMENTS: Final = Table(
    "audit_segments", "number INTEGER, row BLOB", AuditSegments, home="cluster", at="audit_segments"
)
