"""The timelines that a process keeps for the jobs that follow. They hold values only as these are stored."""

from __future__ import annotations

import time
from collections import OrderedDict
from typing import Final, NamedTuple

from node.coordinator.replay.ledger_builder import ledger_of
from node.coordinator.replay.process import limits
from node.coordinator.replay.process.messages import TimelineStamp
from node.coordinator.replay.source import RecordingSource
from node.coordinator.replay.timeline import Timeline

LAG_S_MAX: Final = 30.0
"""So long one of a live execution may serve that is not the newest."""
_FAST_S: Final = 0.2  # what takes less is computed anew whenever its execution has moved


class CachedTimeline(NamedTuple):
    """One timeline. `made_at`: monotonic seconds."""

    timeline: Timeline
    stamp: TimelineStamp
    size: int
    took_s: float
    made_at: float

    def may_lag(self, until: int | None, now: float) -> bool:
        """Will it do though its execution has gone on? For a job that looks at no event after `until`; and for any, if
        a new one might be outdated again before it is asked for."""
        if now - self.made_at > LAG_S_MAX or self.took_s < _FAST_S:
            return False
        return self.took_s > limits.job_s_max / 2 or (until is not None and until < self.timeline.last)


def compute_timeline(source: RecordingSource, stamp: TimelineStamp) -> CachedTimeline:
    """To its end, and with its ledger: in the time of a job that of a long one would never be done."""
    began = time.monotonic()
    timeline = Timeline(source)
    while not timeline.advance(10_000):
        pass
    ledger_of(timeline)
    size = len(source.record) + len(source.payload) + sum(len(part.moves) for part in source.parts)
    now = time.monotonic()
    return CachedTimeline(timeline, stamp, size, now - began, now)


class TimelineCache:
    """By the id of their execution; the one that was used longest ago goes first."""

    def __init__(self) -> None:
        self._entries: OrderedDict[str, CachedTimeline] = OrderedDict()

    def ids(self) -> list[str]:
        """Of all."""
        return list(self._entries)

    def take(self, id: str) -> CachedTimeline | None:
        """It is gone until it is put back."""
        return self._entries.pop(id, None)

    def put(self, id: str, entry: CachedTimeline) -> None:
        """As the one that was used last."""
        self._entries[id] = entry
        while len(self._entries) > limits.timelines_max or (
            len(self._entries) > 1
            and sum(each.size for each in self._entries.values()) > limits.timeline_bytes_max
        ):
            self._entries.popitem(last=False)
