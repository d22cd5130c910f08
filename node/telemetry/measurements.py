"""Measurements that exist only for metrics: event loop lag, Raft log latency and disk usage."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from node.system.beat import next_beat
from node.telemetry.histograms import FAST_BUCKETS, Histogram

LAG_INTERVAL_S: Final = 0.5
"""The sampling interval: short enough to catch a one-second pause, and long enough for an idle node."""
FILES_MAX: Final = 10_000
"""The maximum number of files that are examined per directory. The payload store counts its own."""


class LogMeter:
    """Latencies of the log; see raft.machine.RaftMeter."""

    def __init__(self) -> None:
        self.commits = Histogram(FAST_BUCKETS)
        self.syncs = Histogram(FAST_BUCKETS)
        self.applies = Histogram(FAST_BUCKETS)
        self.committed = self.commits.observe
        self.synced = self.syncs.observe
        self.applied = self.applies.observe

    def figures(self) -> Mapping[str, Histogram]:
        """Return the histograms under the names that the metrics table uses."""
        return {"commits": self.commits, "syncs": self.syncs, "applies": self.applies}


class LoopLag:
    """Schedules periodic timers and records how late the event loop runs them."""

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
        """Stop sampling."""
        self._timer.cancel()


def measure_disk(data_dir: Path, payload_bytes: int) -> dict[str, Any]:
    """Return the disk's size and free space, and the usage of each store. Takes about 50 system calls."""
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
    """Return the disk space of the files that start with `prefix`, which includes `-wal` and `-shm` files."""
    taken = 0
    try:
        with os.scandir(directory) as entries:
            for _, entry in zip(range(FILES_MAX), entries, strict=False):
                if entry.name.startswith(prefix) and entry.is_file(follow_symlinks=False):
                    taken += entry.stat(follow_symlinks=False).st_blocks * 512
    except OSError:  # The directory does not exist yet, or a file was just deleted.
        return taken
    return taken
