"""Which segments a voter keeps on its disk. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from node.coordinator.state.audit.audit_segments import AuditSegment

RESERVE_BYTES: Final = 1 << 30
"""Of a disk, or a tenth of a small one: left to the cluster's work."""
FETCHED_SHARE: Final = 0.9
"""What is copied from others fits this part of the room: else a disk whose free space wavers would copy and delete the
same segment again and again."""


class SegmentDiskBudget(NamedTuple):
    """Bytes for all segments, and for those that no archive has."""

    all: float
    unarchived: float

    def scaled(self, share: float) -> SegmentDiskBudget:
        """A part of it."""
        return SegmentDiskBudget(self.all * share, self.unarchived * share)


def compute_disk_budget(allowed: int, *, used: int, free: int, total: int) -> SegmentDiskBudget:
    """`used`: by segments. On a disk that fills up they give way; but those that no archive has only down to a tenth of
    it: then something else fills it, and giving them up would not help for long."""
    fits = used + free - min(RESERVE_BYTES, total // 10)
    return SegmentDiskBudget(min(allowed, fits), min(allowed, max(fits, total // 10)))


def select_retained(
    segments: Iterable[AuditSegment],
    budget: SegmentDiskBudget,
    is_past: Callable[[AuditSegment], bool],
    *,
    has_archive: bool,
) -> list[AuditSegment]:
    """Of these, newest first. What an archive has goes first, then the oldest; what waits for an archive has no age.
    The newest of the others is kept however big it is."""
    unarchived: list[AuditSegment] = []
    archived: list[AuditSegment] = []
    for segment in segments:
        if not segment.is_gone and (not is_past(segment) or (has_archive and not segment.archive)):
            (archived if segment.archive else unarchived).append(segment)
    first = _prefix_that_fits(unarchived, budget.unarchived) or unarchived[:1]
    if len(first) < len(unarchived):
        return first
    return first + _prefix_that_fits(archived, budget.all - sum(segment.size for segment in first))


def _prefix_that_fits(segments: list[AuditSegment], budget: float) -> list[AuditSegment]:
    for count, segment in enumerate(segments):
        budget -= segment.size
        if budget < 0:
            return segments[:count]
    return segments
