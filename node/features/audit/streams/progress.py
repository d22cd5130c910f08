"""How far a stream has come. Pure; part of its row in the replicated state.

Every record behind `began` and up to `up_to` is exactly one of: owed, gone, not chosen by the filter, refused, sent.
Counts and place change together, so who goes back to an earlier `Progress` counts nothing twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

backlog_ranges_max: Final = 16
"""Ranges of the backlog. With so many, a stream goes on in order instead of leaving another one behind."""
listed_ranges_max: Final = 20
"""Refusals, and ranges that are gone: the latest ones are named, all are counted."""

RecordRange = tuple[int, int]
"""The numbers of its first and its last record."""


class RejectedRecords(Struct, frozen=True, array_like=True, gc=False):
    """`count` of the records `first` to `last`: one, unless a collector has not said which."""

    first: int
    last: int
    count: int
    why: str


class StreamProgress(Struct, frozen=True, array_like=True):
    """`hash`: of the chain at `up_to`. `owed`: the backlog, oldest first."""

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
        """Nothing is left to do up to this record."""
        return self.owed[0][0] - 1 if self.owed else self.up_to

    def lag(self, head: int) -> int:
        """Records that it has not looked at."""
        return max(0, head - self.up_to) + sum(last - first + 1 for first, last in self.owed)

    def skip_to(self, number: int, hash: bytes) -> StreamProgress:
        """On with what is behind this record; those before it are owed. The same where there is no room for that."""
        owed = _append_range(self.owed, (self.up_to + 1, number))
        if number <= self.up_to or len(owed) > backlog_ranges_max:
            return self
        return replace(self, up_to=number, hash=hash, owed=owed)

    def advance_to(self, number: int, hash: bytes) -> StreamProgress:
        """What is new is dealt with up to this record."""
        return replace(self, up_to=number, hash=hash)

    def advance_backlog_to(self, number: int) -> StreamProgress:
        """The oldest range of the backlog is dealt with up to this record."""
        (_, last), *others = self.owed
        return replace(self, owed=tuple(others) if number >= last else ((number + 1, last), *others))

    def with_sent(self, sent: int, refused: Sequence[RejectedRecords]) -> StreamProgress:
        """So many were handed over, of which the receiver has refused these."""
        count = sum(each.count for each in refused)
        return replace(
            self,
            sent=self.sent + sent - count,
            refused=(*self.refused, *refused)[-listed_ranges_max:],
            refused_total=self.refused_total + count,
        )

    def with_lost(self, first: int, last: int) -> StreamProgress:
        """Nobody has these records any more."""
        if last < first:
            return self
        gone = _append_range(self.gone, (first, last))[-listed_ranges_max:]
        return replace(self, gone=gone, gone_total=self.gone_total + last - first + 1)


def _append_range(ranges: tuple[RecordRange, ...], new: RecordRange) -> tuple[RecordRange, ...]:
    if ranges and ranges[-1][1] + 1 == new[0]:
        return (*ranges[:-1], (ranges[-1][0], new[1]))
    return (*ranges, new)
