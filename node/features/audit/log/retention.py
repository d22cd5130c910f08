"""Decides which segments a voter retains on its disk. Does no I/O."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from node.features.audit.storage.segments import AuditSegment

RESERVE_BYTES: Final = 1 << 30
"""The disk space reserved for the cluster's other work. At most a tenth of the disk is reserved."""
ARCHIVED_BYTES: Final = 20 * 10**9
"""The size of the audit log beyond which local copies of archived segments are deleted, unless a limit is set."""
FETCHED_SHARE: Final = 0.9
"""The fraction of the budget within which missing segments are fetched.

Without this margin, fluctuating free space would cause the same segment to be copied and deleted repeatedly.
"""


class SegmentDiskBudget(NamedTuple):
    """The sizes beyond which archived and unarchived segments are deleted, and the size that the disk can hold."""

    all: float
    unarchived: float
    capacity: float

    def scaled(self, share: float) -> SegmentDiskBudget:
        """Return the budget with its limits multiplied by `share`."""
        return SegmentDiskBudget(self.all * share, self.unarchived * share, self.capacity)


def compute_disk_budget(limit: int, *, used: int, free: int, total: int) -> SegmentDiskBudget:
    """Return the disk budget for segments, which currently occupy `used` bytes. `limit` is the operator's, or 0.

    A filling disk displaces only archived segments. If it fills completely, the leader rejects starts instead
    (`Stores.low_space`). The capacity is at least a tenth of the disk, as below that something else is filling it.
    """
    fits, allowed = used + free - min(RESERVE_BYTES, total // 10), limit or math.inf
    return SegmentDiskBudget(
        min(limit or ARCHIVED_BYTES, fits), allowed, min(allowed, max(fits, total // 10))
    )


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
