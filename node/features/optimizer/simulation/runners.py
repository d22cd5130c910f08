"""Simulates one worker's runners, by the rules of `node/worker/scheduling/assignment.py` and
`node/worker/scheduling/task_stopper.py`.

The runners do not share one queue. A task goes to the least loaded runner, and is taken back if the task before it
turns out to be slow. Meanwhile, another runner may be idle or start a later task.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from typing import Any, Final, Protocol

from node.worker.scheduling.task_stopper import WATCH_INTERVAL_S
from node.worker.settings import WorkerSettings

_SETTINGS: Final = WorkerSettings()


class RunnerWork(Protocol):
    """A task as the runners see it. `cost_s` is its expected duration, and `runner` is set once it starts."""

    cost_s: float
    is_over: bool
    runner: SimulatedRunner | None


class SimulatedRunner:
    """One runner. `load_s` covers its running and prefetched tasks. It gets no more tasks after `slow_at`."""

    __slots__ = ("is_watched", "load_s", "prefetched", "slow_at")

    def __init__(self) -> None:
        self.prefetched: deque[Any] = deque()
        self.load_s = 0.0
        self.slow_at = math.inf
        self.is_watched = False


class SimulatedRunnerPool[W: RunnerWork]:
    """The runners of one worker. `on_start` is called when a task starts, and `call_at` sets a virtual timer."""

    def __init__(
        self,
        slots: int,
        on_start: Callable[[W], None],
        call_at: Callable[[float, Callable[[Any], None], Any], None],
    ) -> None:
        self.slots = slots
        self._on_start, self._call_at = on_start, call_at
        self._busy = 0
        self._fresh: dict[SimulatedRunner, None] = {}  # busy, and not known to be slow
        self._backlog: deque[W] = deque()

    def add(self, work: W, now: float) -> None:
        """Accept a task from the leader."""
        self._backlog.append(work)
        self.distribute(now)

    def ended(self, work: W, now: float) -> None:
        """Handle the end of a task that has started."""
        runner = work.runner
        assert runner is not None, "it has begun"
        runner.load_s -= work.cost_s
        while runner.prefetched and runner.prefetched[0].is_over:
            runner.load_s -= runner.prefetched.popleft().cost_s
        if runner.prefetched:
            self._start(runner, runner.prefetched.popleft(), now)
        else:
            self._busy -= 1
            self._fresh.pop(runner, None)
            runner.slow_at = math.inf
        if self._backlog:
            self.distribute(now)

    def distribute(self, now: float) -> None:
        """Assign as much of the backlog as the runners accept."""
        backlog = self._backlog
        while backlog and self._busy < self.slots:
            if not (work := backlog.popleft()).is_over:
                self._busy += 1
                runner = SimulatedRunner()
                runner.load_s = work.cost_s
                self._start(runner, work, now)
        if not backlog or self._busy > self.slots:
            return
        self._fresh = {runner: None for runner in self._fresh if now < runner.slow_at}
        accepting = [runner for runner in self._fresh if len(runner.prefetched) + 1 < _SETTINGS.cpu_tasks_max]
        while backlog and accepting:
            runner = min(accepting, key=_load_of)
            runner.prefetched.append(work := backlog.popleft())
            runner.load_s += work.cost_s
            self._watch(runner)
            if len(runner.prefetched) + 1 >= _SETTINGS.cpu_tasks_max:
                accepting.remove(runner)

    def _start(self, runner: SimulatedRunner, work: W, now: float) -> None:
        work.runner = runner
        runner.slow_at = ((now + _SETTINGS.steal_after_s) // WATCH_INTERVAL_S + 1) * WATCH_INTERVAL_S
        self._fresh[runner] = None
        if runner.prefetched:
            self._watch(runner)
        self._on_start(work)

    def _watch(self, runner: SimulatedRunner) -> None:
        if not runner.is_watched:
            runner.is_watched = True
            self._call_at(runner.slow_at, self._reclaim_if_slow, (runner, runner.slow_at))

    def _reclaim_if_slow(self, timer: tuple[SimulatedRunner, float]) -> None:
        runner, now = timer
        runner.is_watched = False
        if runner.prefetched and now < runner.slow_at:  # It has started another task since.
            self._watch(runner)
        elif runner.prefetched:
            runner.load_s -= sum(work.cost_s for work in runner.prefetched)
            self._backlog.extendleft(reversed(runner.prefetched))
            runner.prefetched.clear()
            self.distribute(now)


def _load_of(runner: SimulatedRunner) -> float:
    return runner.load_s
