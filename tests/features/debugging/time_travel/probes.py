"""Jobs that report how a time travel process runs them. The process imports this module."""

from __future__ import annotations

import os
import time
from unittest.mock import patch
from weakref import WeakSet

from msgspec import Struct

from node.errors import NotRecorded
from node.features.debugging.recordings.jobs import RecordingJob, RecordingReader
from node.features.debugging.recordings.ledger_builder import _ledgers
from node.features.debugging.recordings.timeline import Timeline

_seen: list[Timeline] = []
_readings: WeakSet[RecordingReader] = WeakSet()


class Probed(Struct):
    pid: int
    timeline: int  # index among the timelines of that process
    last: int
    is_nice: bool
    has_ledger: bool


class Probe(RecordingJob[Probed], frozen=True):
    """A job that slows its timeline by `timeline_s`, and then sleeps for `own_s`."""

    timeline_s: float = 0.0
    own_s: float = 0.0
    also: str = ""

    def execute(self, reading: RecordingReader) -> Probed:
        advance = Timeline.advance

        def slowly(timeline: Timeline, moves_max: int) -> bool:
            time.sleep(self.timeline_s)
            return advance(timeline, moves_max)

        with patch.object(Timeline, "advance", slowly):
            timeline = reading.timeline(self.id)
        if self.also:
            reading.timeline(self.also)
        time.sleep(self.own_s)
        if timeline not in _seen:
            _seen.append(timeline)
        return Probed(os.getpid(), _seen.index(timeline), timeline.last, os.nice(0) > 0, timeline in _ledgers)


class Linger(RecordingJob[int], frozen=True):
    """Counts the readings of earlier jobs that are still alive, and leaves its own in a reference cycle."""

    def execute(self, reading: RecordingReader) -> int:
        cycle: list[object] = [reading]
        cycle.append(cycle)
        _readings.add(reading)
        return len(_readings) - 1


class Fail(RecordingJob[int], frozen=True):
    how: str

    def execute(self, reading: RecordingReader) -> int:
        if self.how == "memory":
            return len(bytearray(1 << 32))
        if self.how == "fault":
            raise KeyError("a value of the user's")
        if self.how == "rule":
            with patch.object(Timeline, "first_divergent_event", return_value=1):
                reading.timeline(self.id)
        raise NotRecorded("not so far", last_event=4, exact_until=5)
