"""Computes which periods a node still lacks after copying everything from other voters. This module does no I/O."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from node.api.shared.analytics_query import DataGap

FILLABLE_GAP_REASONS = ("not_taken",)
"""The gaps that another voter's parts can close. A damaged file counts as repaired only after a recount of
its rows.
"""
_INHERITED = {"not_taken": "not_taken", "damaged": "not_taken", "disk": "disk"}
_ROUNDING_S = 1e-6
"""The gap of a damaged file has times from the tables, which are rounded to microseconds. Other times are exact."""


class TableCoverage(Struct, frozen=True):
    """The period that a node covers: every execution that ended from `since` onward, except in the gaps."""

    since: float
    gaps: tuple[DataGap, ...] = ()

    def covers(self, gap: DataGap) -> bool:
        """Return whether this node has the gap's whole period."""
        overlaps = any(
            _not_after(own.since, gap.until) and _not_after(gap.since, own.until) for own in self.gaps
        )
        return _not_after(self.since, gap.since) and not overlaps


def _not_after(first: float, second: float) -> bool:
    return first <= second + _ROUNDING_S


def merge_coverage(own: TableCoverage, others: Sequence[TableCoverage]) -> TableCoverage:
    """Return this node's coverage after it has copied from the others.

    A gap remains unless another voter covers all of it. The node also inherits the others' gaps from before its own
    coverage started.
    """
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
