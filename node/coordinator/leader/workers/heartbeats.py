"""Signs of life of attempts that are out, by their `heartbeat_s`. Volatile: a new leader begins anew.

An attempt counts as silent when nothing was heard for `heartbeat_s` since it was handed out or last heard; time spent
in a worker's own queue counts too. The details of the last heartbeat go with the attempt's report into the log, for
the attempt that follows.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from node.coordinator.state.state import AttemptKey

DETAILS_BYTES_MAX: Final = 64 * 1024
"""Of one heartbeat; details that are bigger are not kept, as they become part of the replicated state."""
WAIT_REPORT_TTL_S: Final = 3.0
"""A worker repeats each second what an attempt waits for: two of these may be lost."""


class HeartbeatMonitor:
    """What was heard of which attempt, and which are overdue."""

    def __init__(self) -> None:
        self._details: dict[AttemptKey, bytes] = {}
        self._watched: dict[AttemptKey, tuple[float, float]] = {}  # -> (due, heartbeat_s)
        self._silent: set[AttemptKey] = set()

    def watch(self, key: AttemptKey, heartbeat_s: float, now: float) -> None:
        """This attempt was handed out and owes a heartbeat."""
        self._watched[key] = (now + heartbeat_s, heartbeat_s)

    def record(self, key: AttemptKey, details: bytes | None, now: float) -> None:
        """The attempt lives."""
        if details is not None and len(details) <= DETAILS_BYTES_MAX:
            self._details[key] = details
        watched = self._watched.get(key)
        if watched is not None:
            self._watched[key] = (now + watched[1], watched[1])

    def extend_for_wait(self, key: AttemptKey, now: float) -> None:
        """Its node says that it waits for a store, and will say so again: till then it owes nothing."""
        watched = self._watched.get(key)
        if watched is not None:
            self._watched[key] = (now + WAIT_REPORT_TTL_S + watched[1], watched[1])

    def overdue(self, now: float) -> list[AttemptKey]:
        """Attempts that are silent. One that does not end is named again after another `heartbeat_s`."""
        found = [key for key, (due, _) in self._watched.items() if due <= now]
        for key in found:
            self.watch(key, self._watched[key][1], now)
            self._silent.add(key)
        return found

    def suspend(self, keys: Iterable[AttemptKey]) -> None:
        """Nothing can be heard of these, and not by their fault, until they are watched again."""
        for key in keys:
            self._watched.pop(key, None)

    def next_due(self) -> float | None:
        """When `overdue` is next worth calling."""
        return min((due for due, _ in self._watched.values()), default=None)

    def pop(self, key: AttemptKey) -> tuple[bytes | None, bool]:
        """(details of its last heartbeat, whether it was silent); it is forgotten."""
        if not (self._details or self._watched or self._silent):
            return None, False  # as nearly always: this is asked for each task
        self._watched.pop(key, None)
        silent = key in self._silent
        self._silent.discard(key)
        return self._details.pop(key, None), silent

    def clear(self) -> None:
        """Forget everything."""
        self._details.clear()
        self._watched.clear()
        self._silent.clear()
