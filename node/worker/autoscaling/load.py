"""How busy the runners of a pool are, in runners: 2.5 means that two and a half of them did nothing else.

A CPU task keeps its whole runner busy; an I/O task only its share of `io_tasks_max`. Nothing here reads a clock: times
are monotonic seconds that the pool passes. What is read is a mean over the last seconds, so that it does not matter who
reads when.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.worker.scheduling.dispatch import Dispatch
    from node.worker.supervision.supervisor import RunnerSlot

AVERAGING_WINDOW_S: Final = 2.0
"""Most of a reading is about so long: longer than a heartbeat's interval, shorter than it takes to decide anything."""
READ_S_MIN: Final = 0.1
"""Who reads sooner gets the last reading."""
BACKLOG_CLEAR_S: Final = 1.0
"""What waits here is worth as many runners as would have done it in this time."""


class BusyTime:
    """Of one runner: how long CPU tasks ran in it since the last reading."""

    __slots__ = ("_ended_s", "_since")

    def __init__(self, now: float) -> None:
        self._since = now  # up to when everything is counted
        self._ended_s = 0.0

    def ended(self, ran_s: float, now: float) -> None:
        """A task has ended that ran so long; what of it was before the last reading is counted already."""
        self._ended_s += min(ran_s, now - self._since)

    def take(self, now: float, runs_since: float | None) -> float:
        """The share of the time since the last reading; `runs_since`: of the task that runs now, at the earliest."""
        span = now - self._since
        busy = self._ended_s
        if runs_since is not None:
            busy += now - max(runs_since, self._since)
        self._since, self._ended_s = now, 0.0
        return min(busy / span, 1.0) if span > 0 else 0.0


class LoadMeter:
    """The load of one pool."""

    def __init__(self, now: float, io_tasks_max: int) -> None:
        self._io_tasks_max = io_tasks_max
        self._read_at = now
        self._mean = 0.0

    def busy(self, now: float, runners: Sequence[RunnerSlot]) -> float:
        """How many runners were busy of late, in the mean."""
        span = now - self._read_at
        if span < READ_S_MIN:
            return self._mean
        self._read_at = now
        busy = sum(
            min(runner.busy.take(now, _runs_since(runner)) + runner.io / self._io_tasks_max, 1.0)
            for runner in runners
        )
        self._mean += (busy - self._mean) * (1.0 - math.exp(-span / AVERAGING_WINDOW_S))
        return self._mean

    def demand(self, now: float, runners: Sequence[RunnerSlot], backlog: Collection[Dispatch]) -> float:
        """How many would be busy if there were enough: also with the CPU tasks that wait for a runner."""
        backlogged = [runner for runner in runners if runner.cpu > 1]
        waiting = len(backlog) + sum(runner.cpu - 1 for runner in backlogged)
        cost_us = sum(runner.cpu_cost_us for runner in backlogged)
        cost_us += sum(dispatch.profile.cost_us for dispatch in backlog if dispatch.profile is not None)
        return self.busy(now, runners) + min(waiting, cost_us / 1e6 / BACKLOG_CLEAR_S)


def _runs_since(runner: RunnerSlot) -> float | None:
    """When its CPU task began, at the earliest."""
    if not runner.cpu:
        return None
    return next(dispatch.assigned_at for dispatch in runner.tasks.values() if not dispatch.is_io)
