"""The immutable delivery progress of a stream, stored in its replicated row. This module is pure.

Every record after `began` and up to `up_to` is in exactly one state: in the backlog (`owed`), lost (`gone`), filtered
out, refused or sent. The counts and the position change together, so reverting to an earlier `StreamProgress` counts
nothing twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.schema.json_fields import Count

backlog_ranges_max: Final = 16
"""The maximum number of backlog ranges. At the limit, a stream continues in order instead of skipping forward."""
listed_ranges_max: Final = 20
"""The number of recent rejections, and of lost ranges, that are listed. The totals count all of them."""

RecordRange = tuple[int, int]
"""An inclusive range of record numbers."""


class RejectedRecords(Struct, frozen=True, array_like=True, gc=False):
    """A rejection of `count` records between `first` and `last`.

    The range is a single record, unless a collector did not identify the records that it rejected.
    """

    first: Count
    last: Count
    count: Count
    why: str


class StreamProgress(Struct, frozen=True, array_like=True):
    """A stream's position and counts. `hash` is the chain hash at `up_to`, and `owed` is the backlog, oldest first."""

    began: int
    up_to: int
    hash: bytes
    owed: tuple[RecordRange, ...] = ()
    sent: int = 0
    refused: tuple[RejectedRecords, ...] = ()
    refused_total: int = 0
    gone: tuple[RecordRange, ...] = ()
    gone_total: int = 0

    @property
    def complete_up_to(self) -> int:
        """The record number up to which everything has been processed."""
        return self.owed[0][0] - 1 if self.owed else self.up_to

    def lag(self, head: int) -> int:
        """Return the number of unprocessed records, including the backlog."""
        return max(0, head - self.up_to) + sum(last - first + 1 for first, last in self.owed)

    def skip_to(self, number: int, hash: bytes) -> StreamProgress:
        """Skip to record `number` and add the skipped records to the backlog, unless that would need too
        many ranges.
        """
        owed = _append_range(self.owed, (self.up_to + 1, number))
        if number <= self.up_to or len(owed) > backlog_ranges_max:
            return self
        return replace(self, up_to=number, hash=hash, owed=owed)

    def advance_to(self, number: int, hash: bytes) -> StreamProgress:
        """Return the progress after processing new records up to `number`."""
        return replace(self, up_to=number, hash=hash)

    def advance_backlog_to(self, number: int) -> StreamProgress:
        """Return the progress after processing the oldest backlog range up to `number`."""
        (_, last), *others = self.owed
        return replace(self, owed=tuple(others) if number >= last else ((number + 1, last), *others))

    def with_sent(self, sent: int, refused: Sequence[RejectedRecords]) -> StreamProgress:
        """Return the progress after sending `sent` records, which include the `refused` ones."""
        count = sum(each.count for each in refused)
        return replace(
            self,
            sent=self.sent + sent - count,
            refused=(*self.refused, *refused)[-listed_ranges_max:],
            refused_total=self.refused_total + count,
        )

    def with_lost(self, first: int, last: int) -> StreamProgress:
        """Return the progress with the records `first` to `last` counted as lost."""
        if last < first:
            return self
        gone = _append_range(self.gone, (first, last))[-listed_ranges_max:]
        return replace(self, gone=gone, gone_total=self.gone_total + last - first + 1)


def _append_range(ranges: tuple[RecordRange, ...], new: RecordRange) -> tuple[RecordRange, ...]:
    if ranges and ranges[-1][1] + 1 == new[0]:
        return (*ranges[:-1], (ranges[-1][0], new[1]))
    return (*ranges, new)
