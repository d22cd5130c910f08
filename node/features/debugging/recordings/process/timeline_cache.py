"""Caches timelines between the jobs of a process. They hold values only in their stored form."""

from __future__ import annotations

import time
from collections import OrderedDict
from typing import Final, NamedTuple

from node.features.debugging.recordings.ledger_builder import ledger_of
from node.features.debugging.recordings.process import limits
from node.features.debugging.recordings.process.messages import TimelineStamp
from node.features.debugging.recordings.source import RecordingSource
from node.features.debugging.recordings.timeline import Timeline

LAG_S_MAX: Final = 30.0
"""How long a stale timeline of a running execution may be used."""
_FAST_S: Final = 0.2  # faster timelines are recomputed whenever the execution progresses


class CachedTimeline(NamedTuple):
    """A cache entry. `made_at` is in monotonic seconds."""

    timeline: Timeline
    stamp: TimelineStamp
    size: int
    took_s: float
    made_at: float

    def may_lag(self, until: int | None, now: float) -> bool:
        """Return whether the timeline may be used even though its execution has progressed.

        It may if the job reads no event after `until`, or if a new timeline could be stale again before it is
        requested.
        """
        if now - self.made_at > LAG_S_MAX or self.took_s < _FAST_S:
            return False
        return self.took_s > limits.job_s_max / 2 or (until is not None and until < self.timeline.last)


def compute_timeline(source: RecordingSource, stamp: TimelineStamp) -> CachedTimeline:
    """Compute a whole timeline and its ledger. A long ledger would never finish within the job's own time limit."""
    began = time.monotonic()
    timeline = Timeline(source)
    while not timeline.advance(10_000):
        pass
    ledger_of(timeline)
    size = len(source.record) + len(source.payload) + sum(len(part.moves) for part in source.parts)
    now = time.monotonic()
    return CachedTimeline(timeline, stamp, size, now - began, now)


class TimelineCache:
    """An LRU cache of timelines by execution ID."""

    def __init__(self) -> None:
        self._entries: OrderedDict[str, CachedTimeline] = OrderedDict()

    def ids(self) -> list[str]:
        """Return the IDs of all cached executions."""
        return list(self._entries)

    def take(self, id: str) -> CachedTimeline | None:
        """Remove and return an entry. Use `put` to return it to the cache."""
        return self._entries.pop(id, None)

    def put(self, id: str, entry: CachedTimeline) -> None:
        """Add an entry as the most recently used, and evict entries beyond the limits."""
        self._entries[id] = entry
        while len(self._entries) > limits.timelines_max or (
            len(self._entries) > 1
            and sum(each.size for each in self._entries.values()) > limits.timeline_bytes_max
        ):
            self._entries.popitem(last=False)
