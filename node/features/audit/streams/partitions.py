"""Combines the audit streams of all partitions. Each partition sends its own records to a cluster-wide stream."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from node.cluster.partitions.directory import Directory
from node.features.audit.streams.state import StreamKey
from node.features.audit.streams.views import StreamView

_WORST_FIRST: Final = ("down", "retrying", "starting", "up", "paused")


def merge_streams(found: Mapping[str, list[StreamView]], directory: Directory) -> list[StreamView]:
    """Return each stream once, given the streams of each partition with `default` first."""
    merged: dict[StreamKey, StreamView] = {}
    for partition, views in found.items():
        for view in views:
            key = view.owner, view.name
            if key in merged and not view.owner:
                merged[key] = _add(merged[key], view, partition)
            elif key not in merged or directory.placement_of(view.owner).partition == partition:
                merged[key] = view  # Two partitions have a tenant's stream during a move.
    return [merged[key] for key in sorted(merged)]


def _add(total: StreamView, part: StreamView, partition: str) -> StreamView:
    """Add a partition's counts, and show the worst state. Record numbers remain those of the first partition."""
    is_worse = _WORST_FIRST.index(part.state) < _WORST_FIRST.index(total.state)
    if is_worse or (part.state == total.state and not total.problem):
        problem = part.problem and f"partition {partition}: {part.problem}"
        total = replace(total, state=part.state, problem=problem, since=part.since)
    return replace(
        total,
        behind=total.behind + part.behind,
        behind_s=max(total.behind_s, part.behind_s),
        sent=total.sent + part.sent,
        refused_total=total.refused_total + part.refused_total,
        gone_total=total.gone_total + part.gone_total,
    )
