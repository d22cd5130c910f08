"""Fires the timers of sleeping executions, which are in `live.db` and not in the leader's timer wheels.

For each clock, `live.db` has an index of the sleeping executions by their first deadline. The leader reads that index
in order, as the deadlines arrive. An execution's timers are in the wheel if it is awake, or if the leader has read
past it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Final

from node.coordinator.clock import ClusterClock
from node.coordinator.leader.leadership import Leadership
from node.coordinator.leader.timer_service import TimerService
from node.coordinator.replica import Replica
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.sleep import first_due, timers_of
from node.coordinator.state.executions.sleeping_rows import SLEEPING, DuePosition
from node.coordinator.state.timers import ROW_TIMER, TimerKey, TimerSet

WAKE_BATCH_MAX: Final = 200
"""The sleeping executions whose timers are loaded at once, in about 5 ms."""
_OVERLOAD_BATCH: Final = 10
_BACKLOG_MAX: Final = 1000
_PAUSE_S, _BACKLOG_PAUSE_S, _CROWDED_PAUSE_S = 0.01, 0.2, 1.0
_ALARMS: Final = [TimerKey(f"{SLEEPING.name}/{clock}", ROW_TIMER, (), 0) for clock in ("cluster", "wall")]


class SleepTimers:
    """Moves timers between `live.db` and the timer wheels, and limits the rate at which executions wake up."""

    def __init__(
        self,
        replica: Replica,
        cluster_clock: ClusterClock,
        leadership: Leadership,
        timers: TimerService,
        *,
        backlog: Callable[[], int],
        memory_in_use: Callable[[], float],
    ) -> None:
        """Create the component.

        `backlog` returns the number of tasks and commands that wait on the leader. `memory_in_use` returns the used
        share of the memory limits.
        """
        self._replica = replica
        self._cluster_clock = cluster_clock
        self._leadership = leadership
        self._timers = timers
        self._backlog = backlog
        self._memory_in_use = memory_in_use
        # These lists have an item for each clock, indexed by `TimerSet.wall`.
        self._read_up_to: list[DuePosition] = []
        self._alarm_at = [math.inf, math.inf]  # -inf while deadlines are being read
        timers.listeners[SLEEPING.name] = self._on_alarms

    def lead(self) -> None:
        """Start at the beginning of both indexes. The timers of awake executions must be in the wheels."""
        self._read_up_to, self._alarm_at = [(0.0, 0), (0.0, 0)], [math.inf, math.inf]
        self._replica.state.on_wake = self._on_wake
        self._set_next_alarm(wall=False)
        self._set_next_alarm(wall=True)

    def pending(self) -> int:
        """Return the correction that makes the size of the wheels count one timer for each sleeping execution."""
        if not self._leadership.is_leading:
            return 0
        sleeping = self._replica.state.executions.sleeping.count_where(lambda group: group.has_timer)
        return sleeping - sum(map(math.isfinite, self._alarm_at))

    def on_asleep(self, executions: Iterable[Execution]) -> None:
        """Remove the timers of executions that have left memory from the wheels."""
        if self._leadership.is_leading:
            timers = [timer for x in executions for timer in self._unread_timers(x)]
            self._timers.drop(timers)
            for wall, due in zip((False, True), first_due(timers), strict=True):
                self._set_alarm(due or math.inf, wall=wall)

    def _on_wake(self, x: Execution) -> None:
        if self._leadership.is_leading and (timers := self._unread_timers(x)):
            self._timers.set(timers)

    def _unread_timers(self, x: Execution) -> list[TimerSet]:
        timers = list(timers_of(x))
        first = first_due(timers)
        return [each for each in timers if (first[each.wall], x.number) > self._read_up_to[each.wall]]

    def _set_alarm(self, due: float, *, wall: bool) -> None:
        earlier = self._alarm_at[wall]
        if due < earlier:
            if earlier < math.inf:
                self._timers.drop([TimerSet(_ALARMS[wall], earlier, wall)])
            self._alarm_at[wall] = due
            self._timers.set([TimerSet(_ALARMS[wall], due, wall)])

    def _set_next_alarm(self, *, wall: bool) -> None:
        sleeping = self._replica.state.executions.sleeping
        self._alarm_at[wall] = math.inf
        for due, _, _ in sleeping.timers_after(self._read_up_to[wall], wall=wall, until=math.inf, rows=1):
            self._set_alarm(due, wall=wall)

    def _on_alarms(self, clocks: list[str]) -> None:
        for clock in clocks:
            self._alarm_at[clock == "wall"] = -math.inf
            self._load_due(wall=clock == "wall")

    def _load_due(self, *, wall: bool) -> None:
        """Put the timers of one batch of due executions into the wheel, and schedule the next batch."""
        sleeping, (count, pause_s) = self._replica.state.executions.sleeping, self._pace()
        now = self._timers.wall() if wall else self._cluster_clock.now()
        rows = sleeping.timers_after(self._read_up_to[wall], wall=wall, until=now, rows=count)
        due = [x for _, _, id in rows if (x := sleeping.get(id)) is not None]
        self._timers.set([timer for x in due for timer in timers_of(x) if timer.wall == wall])
        if rows:
            self._read_up_to[wall] = rows[-1][:2]
        if len(rows) < count:
            self._set_next_alarm(wall=wall)
        else:
            self._leadership.later(pause_s, lambda: self._load_due(wall=wall))

    def _pace(self) -> tuple[int, float]:
        """Return the size of the next batch, and the pause after a full one.

        Load never stops the timers, because one of them may be the deadline that ends the load.
        """
        memory = self._memory_in_use()
        if memory > 0.5:
            return (WAKE_BATCH_MAX if memory < 1 else _OVERLOAD_BATCH), _CROWDED_PAUSE_S
        return WAKE_BATCH_MAX, _BACKLOG_PAUSE_S if self._backlog() > _BACKLOG_MAX else _PAUSE_S
