"""Fires the timers of the replicated state. Timers for a date use wall time, and all others cluster time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

from node.coordinator.clock import Clock, ClusterClock
from node.coordinator.leader.timer_wheel import TimerWheel
from node.coordinator.run import commands as c
from node.coordinator.state.timers import ROW_TIMER, TimerSet
from node.system.clocks import RECHECK_S

CLOCK_STEP_S: Final = 0.001
"""How early the event loop may wake up. Without this margin, it would spin until its clock advances."""


class TimerService:
    """Owns the leader's timer wheels, and fires the timers that are due."""

    def __init__(
        self,
        clock: Clock,
        cluster_clock: ClusterClock,
        submit: Callable[[c.Command], None],
        *,
        per_tick_max: int,
    ) -> None:
        self.wall: Callable[[], float] = clock.wall
        """The clock for dates, in Unix seconds. It may jump. While the time is unknown it returns -inf, so no date is
        due.
        """
        self._cluster_clock = cluster_clock
        self._submit = submit
        self._per_tick_max = per_tick_max
        self._loop = asyncio.get_running_loop()
        self._wheel = TimerWheel()
        self._wall_wheel = TimerWheel()
        self._alarm: asyncio.TimerHandle | None = None
        self._alarm_at = float("inf")
        self.listeners: dict[str, Callable[[list[str]], None]] = {}
        """Callbacks for row timers (`ROW_TIMER`), by table name. Each receives the keys of the rows that are due."""
        self._is_paused = False
        self.fired_total = 0
        self.lag_s = 0.0

    def __len__(self) -> int:
        """Return the number of pending timers."""
        return len(self._wheel) + len(self._wall_wheel)

    def clear(self) -> None:
        """Cancel all timers."""
        self._wheel = TimerWheel()
        self._wall_wheel = TimerWheel()
        if self._alarm is not None:
            self._alarm.cancel()
            self._alarm = None
        self._alarm_at = float("inf")

    def set_paused(self, is_paused: bool) -> None:
        """Stop or continue firing timers. Those that became due meanwhile fire at once."""
        self._is_paused = is_paused
        if self._alarm is not None:
            self._alarm.cancel()
            self._alarm = None
        self._set_alarm()

    def set(self, timers: Iterable[TimerSet]) -> None:
        """Schedule the timers."""
        for timer in timers:
            (self._wall_wheel if timer.wall else self._wheel).set(timer.key, timer.due)
        self._set_alarm()

    def drop(self, timers: Iterable[TimerSet]) -> None:
        """Cancel the timers."""
        for timer in timers:
            (self._wall_wheel if timer.wall else self._wheel).clear(timer.key, timer.due)

    def recheck(self) -> None:
        """Check for due timers after the machine was suspended, which also delayed the scheduled wake-up."""
        if self._alarm is not None:
            self._alarm.cancel()
            self._fire_due()

    def _set_alarm(self) -> None:
        """Schedule a wake-up for the earliest deadline of either clock."""
        delay = float("inf")
        due = self._wheel.next_due()
        if due is not None:
            delay = due - self._cluster_clock.now()
        due = self._wall_wheel.next_due()
        if due is not None:
            delay = min(delay, due - self.wall(), RECHECK_S)  # Poll, because wall time may jump.
        if delay == float("inf") or self._is_paused:
            return
        at = self._loop.time() + max(delay, 0.0)
        if at >= self._alarm_at - 0.001 and self._alarm is not None:
            return
        if self._alarm is not None:
            self._alarm.cancel()
        self._alarm_at = at
        self._alarm = self._loop.call_at(at + CLOCK_STEP_S, self._fire_due)

    def _fire_due(self) -> None:
        self._alarm = None
        self._alarm_at = float("inf")
        now = self._cluster_clock.now()
        count_max = self._per_tick_max
        oldest = self._wheel.next_due()
        due = self._wheel.pop_due(now, count_max=count_max)
        if due and oldest is not None:
            self.lag_s = now - oldest
        due += self._wall_wheel.pop_due(self.wall(), count_max=count_max)
        self.fired_total += len(due)
        rows: dict[str, list[str]] = {}
        for key in due:
            if key.segment == ROW_TIMER:
                table, _, row = key.id.partition("/")
                rows.setdefault(table, []).append(row)
            else:
                self._submit(c.TimerFired(key.id, key.segment, key.path, key.attempt))
        for table, names in rows.items():
            if listener := self.listeners.get(table):
                listener(names)
        self._set_alarm()
