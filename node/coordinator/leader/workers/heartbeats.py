"""Enforces `heartbeat_s` for dispatched attempts, and decides when their heartbeats are saved.

An attempt is overdue when `heartbeat_s` has passed since its dispatch or last heartbeat. Time in the worker's own queue
counts too. A new leader restarts all of these deadlines.

The next attempt gets the details of the last heartbeat. They are logged with the attempt's report, and every few
seconds while it runs, in case the leader is lost.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Final

from node.coordinator.operations import HeartbeatView
from node.coordinator.state.executions.execution import Attempt, AttemptKey
from node.worker.messages import heartbeat_bytes_max

SAVE_CHECK_S: Final = 1.0
"""The interval between rounds of saving, while there are unsaved heartbeats."""
SAVE_INTERVAL_S: Final = 5.0
"""The minimum time between two saved heartbeats of one attempt."""
save_bytes_max: Final = 2 * 1024 * 1024
"""The size of the heartbeats that one round saves. The others wait for a later round."""
_COMMAND_BYTES: Final = 128  # A command's approximate size without its details.
WAIT_REPORT_TTL_S: Final = 3.0
"""How long a reported wait stays valid. Workers repeat it every second, so two reports may be lost."""


class HeartbeatMonitor:
    """Tracks the heartbeat deadline and the latest heartbeat details of each attempt."""

    def __init__(self) -> None:
        self._latest: dict[AttemptKey, HeartbeatView] = {}
        self._saved_at: dict[AttemptKey, float] = {}
        self.unsaved: Final[dict[AttemptKey, float]] = {}
        """The attempts whose latest heartbeat is not in the log, each with the time since when one has waited."""
        self._watched: dict[AttemptKey, tuple[float, float]] = {}  # Values are (due, heartbeat_s).
        self._silent: set[AttemptKey] = set()

    def watch(self, key: AttemptKey, heartbeat_s: float, now: float) -> None:
        """Start expecting heartbeats from a dispatched attempt."""
        self._watched[key] = (now + heartbeat_s, heartbeat_s)

    def record(self, key: AttemptKey, details: bytes | None, now: float, cluster_time: float) -> None:
        """Store a heartbeat's details, and extend the attempt's deadline."""
        if details is not None and len(details) <= heartbeat_bytes_max:
            self._latest[key] = HeartbeatView(cluster_time, details)
            self.unsaved.setdefault(key, now)
        watched = self._watched.get(key)
        if watched is not None:
            self._watched[key] = (now + watched[1], watched[1])

    def latest(self, key: AttemptKey, attempt: Attempt) -> HeartbeatView | None:
        """Return a running attempt's latest heartbeat: the one that this leader has received, or else the saved one."""
        found = self._latest.get(key)
        if found is None and attempt.heartbeat is not None and attempt.heartbeat_at is not None:
            return HeartbeatView(attempt.heartbeat_at, attempt.heartbeat)
        return found

    def take_unsaved(self, now: float) -> list[tuple[AttemptKey, HeartbeatView]]:
        """Return the heartbeats to save in this round.

        Small and long-waiting ones go first, so that steps with large details do not delay the others.
        """

        def size_of(key: AttemptKey) -> int:
            return len(self._latest[key].details) + _COMMAND_BYTES

        due = [key for key in self.unsaved if self._saved_at.get(key, -math.inf) + SAVE_INTERVAL_S <= now]
        due.sort(key=lambda key: size_of(key) / (now - self.unsaved[key] + SAVE_CHECK_S))
        taken, bytes_left = [], save_bytes_max
        for key in due:
            bytes_left -= size_of(key)
            if bytes_left < 0:
                break
            del self.unsaved[key]
            self._saved_at[key] = now
            taken.append((key, self._latest[key]))
        return taken

    def extend_for_wait(self, key: AttemptKey, now: float) -> None:
        """Extend the deadline of an attempt that waits for a store, until its node repeats that report."""
        watched = self._watched.get(key)
        if watched is not None:
            self._watched[key] = (now + WAIT_REPORT_TTL_S + watched[1], watched[1])

    def overdue(self, now: float, is_excused: Callable[[AttemptKey], bool]) -> list[AttemptKey]:
        """Return the overdue attempts that are not excused. All of them get another `heartbeat_s`."""
        found = []
        for key in [key for key, (due, _) in self._watched.items() if due <= now]:
            self.watch(key, self._watched[key][1], now)
            if not is_excused(key):
                self._silent.add(key)
                found.append(key)
        return found

    def suspend(self, keys: Iterable[AttemptKey]) -> None:
        """Suspend the deadlines of attempts whose heartbeats cannot be delivered, until `watch` is called again."""
        for key in keys:
            self._watched.pop(key, None)

    def next_due(self) -> float | None:
        """Return the earliest deadline, if any."""
        return min((due for due, _ in self._watched.values()), default=None)

    def pop(self, key: AttemptKey) -> tuple[bytes | None, bool]:
        """Forget the attempt, and return (details of its last heartbeat, whether it was overdue)."""
        if not (self._latest or self._watched or self._silent):
            return None, False  # Fast path: this runs for every task.
        self._watched.pop(key, None)
        silent = key in self._silent
        self._silent.discard(key)
        self._saved_at.pop(key, None)
        self.unsaved.pop(key, None)
        latest = self._latest.pop(key, None)
        return None if latest is None else latest.details, silent

    def clear(self) -> None:
        self._latest.clear()
        self._saved_at.clear()
        self.unsaved.clear()
        self._watched.clear()
        self._silent.clear()
