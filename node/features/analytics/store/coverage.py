"""What is still missing on a node that has copied all that other voters have. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from node.analytics_query import DataGap

FILLABLE_GAP_REASONS = ("not_taken",)
"""The gaps that another voter's parts close; a damage is mended when its rows are counted again."""
_INHERITED = {"not_taken": "not_taken", "damaged": "not_taken", "disk": "disk"}
_ROUNDING_S = 1e-6
"""The gap of a damaged file has times from the tables, which are rounded to microseconds. Other times are exact."""


class TableCoverage(Struct, frozen=True):
    """A node has every execution that ended from `since` on, but for the gaps."""

    since: float
    gaps: tuple[DataGap, ...] = ()

    def covers(self, gap: DataGap) -> bool:
        """All of this time."""
        overlaps = any(
            _not_after(own.since, gap.until) and _not_after(gap.since, own.until) for own in self.gaps
        )
        return _not_after(self.since, gap.since) and not overlaps


def _not_after(first: float, second: float) -> bool:
    return first <= second + _ROUNDING_S


def merge_coverage(own: TableCoverage, others: Sequence[TableCoverage]) -> TableCoverage:
    """A gap stays unless another has all of its time; and what they lack from before this node's time, it lacks too."""
    remaining = [
        gap
        for gap in own.gaps
        if gap.why not in FILLABLE_GAP_REASONS or not any(each.covers(gap) for each in others)
    ]
    inherited = [
        DataGap(gap.since, gap.until, _INHERITED[gap.why])
        for other in others
        for gap in other.gaps
        if gap.why in _INHERITED
        and not _not_after(own.since, gap.since)
        and not any(each.covers(gap) for each in others)
    ]
    return TableCoverage(
        min(each.since for each in (own, *others)), tuple(dict.fromkeys(remaining + inherited))
    )
