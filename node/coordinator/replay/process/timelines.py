"""The timelines that a process keeps for the jobs that follow. They hold values only as these are stored."""

from __future__ import annotations

import time
from collections import OrderedDict
from typing import Final, NamedTuple

from node.coordinator.replay.booking import ledger_of
from node.coordinator.replay.process import limits
from node.coordinator.replay.process.messages import Stamp
from node.coordinator.replay.source import Source
from node.coordinator.replay.timeline import Timeline

LAG_S_MAX: Final = 30.0
"""So long one of a live execution may serve that is not the newest."""
_NOTICED_S: Final = 0.2  # what takes less is computed anew whenever its execution has moved


class Kept(NamedTuple):
    """One timeline. `made_at`: monotonic seconds."""

    timeline: Timeline
    stamp: Stamp
    size: int
    took_s: float
    made_at: float

    def may_lag(self, until: int | None, now: float) -> bool:
        """Will it do though its execution has gone on? For a job that looks at no event after `until`; and for any, if
        a new one might be outdated again before it is asked for."""
        if now - self.made_at > LAG_S_MAX or self.took_s < _NOTICED_S:
            return False
        return self.took_s > limits.job_s_max / 2 or (until is not None and until < self.timeline.last)


def computed(source: Source, stamp: Stamp) -> Kept:
    """To its end, and with its ledger: in the time of a job that of a long one would never be done."""
    began = time.monotonic()
    timeline = Timeline(source)
    while not timeline.advance(10_000):
        pass
    ledger_of(timeline)
    size = len(source.record) + len(source.payload) + sum(len(part.moves) for part in source.parts)
    now = time.monotonic()
    return Kept(timeline, stamp, size, now - began, now)


class Timelines:
    """By the id of their execution; the one that was used longest ago goes first."""

    def __init__(self) -> None:
        self._kept: OrderedDict[str, Kept] = OrderedDict()

    def ids(self) -> list[str]:
        """Of all."""
        return list(self._kept)

    def take(self, id: str) -> Kept | None:
        """It is gone until it is put back."""
        return self._kept.pop(id, None)

    def put(self, id: str, kept: Kept) -> None:
        """As the one that was used last."""
        self._kept[id] = kept
        while len(self._kept) > limits.timelines_max or (
            len(self._kept) > 1 and sum(each.size for each in self._kept.values()) > limits.timeline_bytes_max
        ):
            self._kept.popitem(last=False)
