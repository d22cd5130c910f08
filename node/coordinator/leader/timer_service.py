"""Timers of the state ring here: on cluster time, and on wall time for those that name a date."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

from node.clocks import RECHECK_S
from node.coordinator.clock import Clock, ClusterClock
from node.coordinator.leader.timer_wheel import TimerWheel
from node.coordinator.run import commands as c
from node.coordinator.state.effects import ROW_TIMER, TimerSet

CLOCK_STEP_S: Final = 0.001
"""A loop may wake up so much early, and would find nothing due again and again until its clock has gone on."""


class TimerService:
    """Owner of the timer wheels of a leader."""

    def __init__(
        self,
        clock: Clock,
        cluster_clock: ClusterClock,
        submit: Callable[[c.Command], None],
        *,
        per_tick_max: int,
    ) -> None:
        self.wall: Callable[[], float] = clock.wall
        """What dates go by, in Unix seconds. It may jump; -inf: not known yet, so no date has come."""
        self._cluster_clock = cluster_clock
        self._submit = submit
        self._per_tick_max = per_tick_max
        self._loop = asyncio.get_running_loop()
        self._wheel = TimerWheel()
        self._wall_wheel = TimerWheel()
        self._alarm: asyncio.TimerHandle | None = None
        self._alarm_at = float("inf")
        self.listeners: dict[str, Callable[[list[str]], None]] = {}
        """Of timers that tables have set (ROW_TIMER): by the name of the table, told which of its rows are due."""
        self.fired_total = 0
        self.lag_s = 0.0

    def __len__(self) -> int:
        """Deadlines that have not come."""
        return len(self._wheel) + len(self._wall_wheel)

    def clear(self) -> None:
        """Forget all of them."""
        self._wheel = TimerWheel()
        self._wall_wheel = TimerWheel()
        if self._alarm is not None:
            self._alarm.cancel()
            self._alarm = None
        self._alarm_at = float("inf")

    def set(self, timers: Iterable[TimerSet]) -> None:
        """These are to ring."""
        for timer in timers:
            (self._wall_wheel if timer.wall else self._wheel).set(timer.key, timer.due)
        self._set_alarm()

    def drop(self, timers: Iterable[TimerSet]) -> None:
        """These are not, any more."""
        for timer in timers:
            (self._wall_wheel if timer.wall else self._wheel).clear(timer.key, timer.due)

    def recheck(self) -> None:
        """The machine has slept, and what was to ring for the next deadline with it."""
        if self._alarm is not None:
            self._alarm.cancel()
            self._fire_due()

    def _set_alarm(self) -> None:
        """Wake up for the next deadline, on whichever clock it is."""
        delay = float("inf")
        due = self._wheel.next_due()
        if due is not None:
            delay = due - self._cluster_clock.now()
        due = self._wall_wheel.next_due()
        if due is not None:
            delay = min(delay, due - self.wall(), RECHECK_S)  # it may jump: look again
        if delay == float("inf"):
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
