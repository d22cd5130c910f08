"""What is measured for metrics alone: how late the event loop is, how quick the log, how full the disk."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from node.beat import next_beat
from node.telemetry.histograms import FAST_BUCKETS, Histogram

LAG_INTERVAL_S: Final = 0.5
"""Two looks a second: a pause of a second is seen, and an idle node stays idle."""
FILES_MAX: Final = 10_000
"""Looked at in one part of the data directory; payloads are counted by their store."""


class LogMeter:
    """Latencies of the log; see raft.machine.Meter."""

    def __init__(self) -> None:
        self.commits = Histogram(FAST_BUCKETS)
        self.syncs = Histogram(FAST_BUCKETS)
        self.applies = Histogram(FAST_BUCKETS)
        self.committed = self.commits.observe
        self.synced = self.syncs.observe
        self.applied = self.applies.observe

    def figures(self) -> Mapping[str, Histogram]:
        """By the names that the table of metrics has."""
        return {"commits": self.commits, "syncs": self.syncs, "applies": self.applies}


class LoopLag:
    """Makes appointments with the event loop, and counts how late it comes."""

    def __init__(self) -> None:
        self.histogram = Histogram(FAST_BUCKETS)
        self._loop = asyncio.get_running_loop()
        self._due = next_beat(self._loop, LAG_INTERVAL_S)
        self._timer = self._loop.call_at(self._due, self._sample)

    def _sample(self) -> None:
        now = self._loop.time()
        self.histogram.observe(max(now - self._due, 0.0))
        self._due = next_beat(self._loop, LAG_INTERVAL_S)
        self._timer = self._loop.call_at(self._due, self._sample)

    def close(self) -> None:
        """No more appointments."""
        self._timer.cancel()


def measure_disk(data_dir: Path, payload_bytes: int) -> dict[str, Any]:
    """Free and size of the disk; what log, snapshots and stores take of it. Some fifty system calls."""
    figures: dict[str, Any] = {
        "parts": {
            "log": _disk_usage(data_dir / "raft" / "journal"),
            "snapshots": _disk_usage(data_dir / "raft" / "snapshots"),
            "live": _disk_usage(data_dir, "live.db"),
            "history": _disk_usage(data_dir, "history.db"),
            "payloads": payload_bytes,
        }
    }
    try:
        usage = shutil.disk_usage(data_dir)
    except OSError:  # an unmounted disk has other alarms
        return figures
    return {**figures, "free": usage.free, "size": usage.total}


def _disk_usage(directory: Path, prefix: str = "") -> int:
    """Bytes on the disk of the files in a directory; a store's file has companions (-wal, -shm)."""
    taken = 0
    try:
        with os.scandir(directory) as entries:
            for _, entry in zip(range(FILES_MAX), entries, strict=False):
                if entry.name.startswith(prefix) and entry.is_file(follow_symlinks=False):
                    taken += entry.stat(follow_symlinks=False).st_blocks * 512
    except OSError:  # not there yet, or a file went while we looked
        return taken
    return taken
