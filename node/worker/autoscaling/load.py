"""Measures the load of a pool in runners: 2.5 means that two and a half runners were fully busy.

A CPU task occupies a whole runner, and an I/O task only its share of `io_tasks_max`. This module does not read a clock.
The pool passes in monotonic seconds. A reading is a moving average over the last few seconds, so it does not depend on
who reads it or when.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from typing import Final

from node.worker.scheduling.dispatch import Dispatch
from node.worker.supervision.runner_slot import RunnerSlot

AVERAGING_WINDOW_S: Final = 2.0
"""The time constant of the moving average: longer than a heartbeat interval, shorter than any decision."""
READ_S_MIN: Final = 0.1
"""The minimum time between readings. An earlier call returns the previous reading."""
BACKLOG_CLEAR_S: Final = 1.0
"""Queued work counts as the number of runners that could finish it in this time."""


class LoadMeter:
    """The load of one pool."""

    def __init__(self, now: float, io_tasks_max: int) -> None:
        self._io_tasks_max = io_tasks_max
        self._read_at = now
        self._mean = 0.0

    def busy(self, now: float, runners: Sequence[RunnerSlot]) -> float:
        """Return the moving average of the number of busy runners."""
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
        """Return how many runners would be busy if there were enough for the queued CPU tasks too."""
        backlogged = [runner for runner in runners if runner.cpu > 1]
        waiting = len(backlog) + sum(runner.cpu - 1 for runner in backlogged)
        cost_us = sum(runner.cpu_cost_us for runner in backlogged)
        cost_us += sum(dispatch.profile.cost_us for dispatch in backlog if dispatch.profile is not None)
        return self.busy(now, runners) + min(waiting, cost_us / 1e6 / BACKLOG_CLEAR_S)


def _runs_since(runner: RunnerSlot) -> float | None:
    """Return the earliest time at which the runner's CPU task can have started, if it has one."""
    if not runner.cpu:
        return None
    return next(dispatch.assigned_at for dispatch in runner.tasks.values() if not dispatch.is_io)
