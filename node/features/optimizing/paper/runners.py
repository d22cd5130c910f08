"""The runners of one worker in a replay, by the rules of worker/handing.py and worker/stopping.py.

They are no single queue. A task goes to the runner with the least work ahead, and comes back when the one before it is
seen to be slow: meanwhile another runner may stand idle, or begin what came later.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from typing import Any, Final, Generic, Protocol, TypeVar

from node.worker.settings import WorkerSettings
from node.worker.stopping import WATCH_INTERVAL_S

_SETTINGS: Final = WorkerSettings()


class Work(Protocol):
    """`cost_s`: what it is expected to take. `runner`: that has begun it."""

    cost_s: float
    is_over: bool
    runner: Runner | None


W = TypeVar("W", bound=Work)


class Runner:
    """`load_s`: of what it runs and has ahead. From `slow_at` on it gets nothing more."""

    __slots__ = ("ahead", "is_watched", "load_s", "slow_at")

    def __init__(self) -> None:
        self.ahead: deque[Any] = deque()
        self.load_s = 0.0
        self.slow_at = math.inf
        self.is_watched = False


class Runners(Generic[W]):
    """`begin` is told of each task that starts; `at` is that of the clock."""

    def __init__(
        self, slots: int, begin: Callable[[W], None], at: Callable[[float, Callable[[Any], None], Any], None]
    ) -> None:
        self.slots = slots
        self._begin, self._at = begin, at
        self._busy = 0
        self._fresh: dict[Runner, None] = {}  # busy, and not known to be slow
        self._backlog: deque[W] = deque()

    def add(self, work: W, now: float) -> None:
        """It has come from the leader."""
        self._backlog.append(work)
        self.spread(now)

    def ended(self, work: W, now: float) -> None:
        """One that has begun."""
        runner = work.runner
        assert runner is not None, "it has begun"
        runner.load_s -= work.cost_s
        while runner.ahead and runner.ahead[0].is_over:
            runner.load_s -= runner.ahead.popleft().cost_s
        if runner.ahead:
            self._start(runner, runner.ahead.popleft(), now)
        else:
            self._busy -= 1
            self._fresh.pop(runner, None)
            runner.slow_at = math.inf
        if self._backlog:
            self.spread(now)

    def spread(self, now: float) -> None:
        """As much of the backlog as runners take."""
        backlog = self._backlog
        while backlog and self._busy < self.slots:
            if not (work := backlog.popleft()).is_over:
                self._busy += 1
                runner = Runner()
                runner.load_s = work.cost_s
                self._start(runner, work, now)
        if not backlog or self._busy > self.slots:
            return
        self._fresh = {runner: None for runner in self._fresh if now < runner.slow_at}
        taking = [runner for runner in self._fresh if len(runner.ahead) + 1 < _SETTINGS.cpu_tasks_max]
        while backlog and taking:
            runner = min(taking, key=_load_of)
            runner.ahead.append(work := backlog.popleft())
            runner.load_s += work.cost_s
            self._watch(runner)
            if len(runner.ahead) + 1 >= _SETTINGS.cpu_tasks_max:
                taking.remove(runner)

    def _start(self, runner: Runner, work: W, now: float) -> None:
        work.runner = runner
        runner.slow_at = ((now + _SETTINGS.steal_after_s) // WATCH_INTERVAL_S + 1) * WATCH_INTERVAL_S
        self._fresh[runner] = None
        if runner.ahead:
            self._watch(runner)
        self._begin(work)

    def _watch(self, runner: Runner) -> None:
        if not runner.is_watched:
            runner.is_watched = True
            self._at(runner.slow_at, self._look, (runner, runner.slow_at))

    def _look(self, alarm: tuple[Runner, float]) -> None:
        runner, now = alarm
        runner.is_watched = False
        if runner.ahead and now < runner.slow_at:  # it has begun another since
            self._watch(runner)
        elif runner.ahead:
            runner.load_s -= sum(work.cost_s for work in runner.ahead)
            self._backlog.extendleft(reversed(runner.ahead))
            runner.ahead.clear()
            self.spread(now)


def _load_of(runner: Runner) -> float:
    return runner.load_s
