"""Decides which segments a voter retains on its disk. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from node.features.audit.storage.segments import AuditSegment

RESERVE_BYTES: Final = 1 << 30
"""The disk space reserved for the cluster's other work. At most a tenth of the disk is reserved."""
FETCHED_SHARE: Final = 0.9
"""The fraction of the budget within which missing segments are fetched.

Without this margin, fluctuating free space would cause the same segment to be copied and deleted repeatedly.
"""


class SegmentDiskBudget(NamedTuple):
    """The byte limits for all segments and for unarchived segments."""

    all: float
    unarchived: float

    def scaled(self, share: float) -> SegmentDiskBudget:
        """Return the budget multiplied by `share`."""
        return SegmentDiskBudget(self.all * share, self.unarchived * share)


def compute_disk_budget(allowed: int, *, used: int, free: int, total: int) -> SegmentDiskBudget:
    """Return the disk budget for segments, which currently occupy `used` bytes.

    The budget shrinks as the disk fills, but for unarchived segments only down to a tenth of the disk. At that point
    something else is filling the disk, and deleting them would not help for long.
    """
    fits = used + free - min(RESERVE_BYTES, total // 10)
    return SegmentDiskBudget(min(allowed, fits), min(allowed, max(fits, total // 10)))


def select_retained(
    segments: Iterable[AuditSegment],
    budget: SegmentDiskBudget,
    is_past: Callable[[AuditSegment], bool],
    *,
    has_archive: bool,
) -> list[AuditSegment]:
    """Return the segments to retain. `segments` must be ordered newest first.

    Archived segments are evicted first, then the oldest. A segment that is waiting to be archived does not expire. The
    newest unarchived candidate is retained whatever its size.
    """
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
