"""Enforces `heartbeat_s` for dispatched attempts. A new leader restarts all of these deadlines.

An attempt is overdue when `heartbeat_s` has passed since its dispatch or last heartbeat. Time in the worker's own queue
counts too. The details of the last heartbeat are logged with the attempt's report, for use by the next attempt.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from node.coordinator.state.executions.execution import AttemptKey

DETAILS_BYTES_MAX: Final = 64 * 1024
"""Larger heartbeat details are dropped, because details become part of the replicated state."""
WAIT_REPORT_TTL_S: Final = 3.0
"""How long a reported wait stays valid. Workers repeat it every second, so two reports may be lost."""


class HeartbeatMonitor:
    """Tracks the heartbeat deadline and the latest heartbeat details of each attempt."""

    def __init__(self) -> None:
        self._details: dict[AttemptKey, bytes] = {}
        self._watched: dict[AttemptKey, tuple[float, float]] = {}  # Values are (due, heartbeat_s).
        self._silent: set[AttemptKey] = set()

    def watch(self, key: AttemptKey, heartbeat_s: float, now: float) -> None:
        """Start expecting heartbeats from a dispatched attempt."""
        self._watched[key] = (now + heartbeat_s, heartbeat_s)

    def record(self, key: AttemptKey, details: bytes | None, now: float) -> None:
        """Store a heartbeat's details, and extend the attempt's deadline."""
        if details is not None and len(details) <= DETAILS_BYTES_MAX:
            self._details[key] = details
        watched = self._watched.get(key)
        if watched is not None:
            self._watched[key] = (now + watched[1], watched[1])

    def extend_for_wait(self, key: AttemptKey, now: float) -> None:
        """Extend the deadline of an attempt that waits for a store, until its node repeats that report."""
        watched = self._watched.get(key)
        if watched is not None:
            self._watched[key] = (now + WAIT_REPORT_TTL_S + watched[1], watched[1])

    def overdue(self, now: float) -> list[AttemptKey]:
        """Return the overdue attempts. One that does not end is returned again after another `heartbeat_s`."""
        found = [key for key, (due, _) in self._watched.items() if due <= now]
        for key in found:
            self.watch(key, self._watched[key][1], now)
            self._silent.add(key)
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
        if not (self._details or self._watched or self._silent):
            return None, False  # Fast path: this runs for every task.
        self._watched.pop(key, None)
        silent = key in self._silent
        self._silent.discard(key)
        return self._details.pop(key, None), silent

    def clear(self) -> None:
        self._details.clear()
        self._watched.clear()
        self._silent.clear()
