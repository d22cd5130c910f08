"""A cluster in virtual time: the leader's own scheduler and windows, and workers that let the recorded times pass."""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from node.coordinator.leader.ahead import Window
from node.coordinator.leader.lanes import Claim, Labels
from node.coordinator.leader.scheduler import Scheduler, key_of
from node.coordinator.leader.workers import Worker
from node.coordinator.settings import Settings
from node.coordinator.state.effects import Ready
from node.coordinator.state.program import UNKNOWN_COST_S, Program
from node.coordinator.state.state import Attempt, AttemptKey, Body, Execution
from node.features.optimizing.paper.load import Call, Curve
from node.features.optimizing.paper.runners import Runner, Runners
from node.features.optimizing.paper.stations import Station
from node.worker.dispatch import UNKNOWN_COST_US
from node.worker.messages import TaskFrame
from node.worker.settings import WorkerSettings

_SETTINGS: Final = Settings()
_WORKER: Final = WorkerSettings()
_TURN_S: Final = 0.0002
"""Of a runner between two tasks."""
_HEDGES_SAVED_MAX: Final = 10.0


class TooMuch(Exception):
    """A replay has more than it may. Its text says of what."""


class Callee:
    """The service of a step. With a curve, its calls go on more slowly the more there are."""

    __slots__ = ("at", "calls", "curve", "done", "due", "open", "turn")

    def __init__(self, curve: Curve | None) -> None:
        self.curve = curve
        self.calls: list[Call] = []
        self.open = 0
        self.done = 0.0  # of each call, in seconds without others
        self.at = 0.0  # when that was so
        self.due: list[tuple[float, int, _Running]] = []
        self.turn = 0  # of its alarm: earlier ones do not count


class Task:
    """`then` gets it when it has ended, unless it is stopped. `hedge`: (after how long, what the second one takes)."""

    __slots__ = (
        "awaits", "callee", "claim", "flow", "hedge", "is_over", "is_overdue", "key", "labels", "owner",
        "pushed_at", "ran_s", "ready", "running", "starts_within_s", "then",
    )  # fmt: skip

    def __init__(self, ready: Ready, ran_s: float, then: Callable[[Task], None], owner: Any) -> None:
        self.ready = ready
        self.key = key_of(ready)
        self.ran_s = ran_s
        self.then = then
        self.owner = owner
        self.pushed_at = 0.0
        self.awaits = False
        self.flow = ""
        self.labels: tuple[Labels, Labels] = ((), ())
        self.claim: Claim | None = None
        self.callee: Callee | None = None
        self.hedge: tuple[float, float] | None = None
        self.starts_within_s: float | None = None
        self.running: tuple[_Running, ...] = ()
        self.is_over = False
        self.is_overdue = False  # no worker has taken it in time


class _Pool:
    """A worker. As a sink it takes nothing: `assign` says who gets what."""

    __slots__ = ("runners", "window", "worker")

    def __init__(self, station: Station, labels: Mapping[str, str], runners: Runners[_Running]) -> None:
        self.runners = runners
        self.window = Window(runners.slots, _SETTINGS.ahead_s)
        self.worker = Worker(station.id, self, 0, station.kind[0], labels, self.window)
        self.worker.offer = station.offer

    def submit(self, tasks: list[TaskFrame]) -> None:
        """See Workers."""

    def give_back(self, key: AttemptKey, *, cancelled: bool) -> None:
        """Do nothing, because every task starts as soon as it arrives."""

    def cancel(
        self, execution_id: str, segment: int, path: tuple[int, ...], attempt: int, *, gently: bool = False
    ) -> None:
        """See Workers."""


class _Running:
    __slots__ = ("began", "cost_s", "handed_at", "is_over", "pool", "ran_s", "runner", "task")

    def __init__(self, task: Task, pool: _Pool, ran_s: float, now: float) -> None:
        self.task = task
        self.pool = pool
        self.ran_s = ran_s
        self.handed_at = now
        self.began: float | None = None
        self.cost_s = 0.0
        self.runner: Runner | None = None
        self.is_over = False


def execution_for(number: int, priority: int) -> Execution:
    """As much of one as the scheduler looks at."""
    return Execution(
        0, (), bytearray(), 0, {}, {}, {}, None, id=str(number), number=number, plan=b"", workflow_id="",
        workflow_version=None, created_at=0.0, context=None, priority=priority, tags={}, tenant="", journal=[],
    )  # fmt: skip


class Cluster:
    """Owner of the clock. `labels`: further ones of workers, by id. `way_s`: the usual one to them and back."""

    def __init__(
        self,
        stations: Sequence[Station],
        labels: Mapping[str, Mapping[str, str]],
        tasks_max: int,
        way_s: float,
    ) -> None:
        self.now = -math.inf
        self._way_s = way_s
        self._events: list[tuple[float, int, Callable[[Any], None], Any]] = []
        self._number = 0
        self._scheduler = Scheduler(aging_s=_SETTINGS.aging_s)
        self._waiting: dict[AttemptKey, Task] = {}
        self._pools: dict[str, _Pool] = {}
        self._has_news = False
        self._tasks, self._tasks_max = 0, tasks_max
        self._hedges_saved = 1.0
        self.hedges = 0
        for station in stations:
            runners = Runners(next((slots for _, slots in station.slots if slots), 1), self._begin, self.at)
            pool = _Pool(station, {**dict(station.kind[1]), **labels.get(station.id, {})}, runners)
            self._pools[station.id] = pool
            self._scheduler.add_worker(pool.worker)
            for at, slots in station.slots:
                self.at(at, self._resize, (pool, slots))

    @property
    def untaken(self) -> list[Task]:
        """After `run`: those that no worker takes."""
        return list(self._waiting.values())

    def at(self, time: float, action: Callable[[Any], None], argument: Any) -> None:
        """Those of the same time in the order of these calls."""
        self._number += 1
        heapq.heappush(self._events, (time, self._number, action, argument))

    def run(self) -> None:
        """Until nothing is left to happen. Raises TooMuch."""
        events, pop = self._events, heapq.heappop
        while events:
            now, _, action, argument = pop(events)
            if now > self.now:
                self.now = now
            action(argument)
            if self._has_news and (not events or events[0][0] > self.now):
                self._has_news = False
                if self._waiting:
                    self._hand_out()

    def count(self) -> None:
        """One more task, or attempt without one. Raises TooMuch."""
        self._tasks += 1
        if self._tasks > self._tasks_max:
            raise TooMuch(f"{self._tasks_max:,} tasks (limit: replayed_attempts_max)")

    def ready(self, execution: Execution, program: Program, segment: int) -> Ready:
        """Of an attempt with a key of its own. Raises TooMuch."""
        self.count()
        attempt = Attempt(segment, self._tasks, since=self.now)
        scope = Body(0, (), execution.phases, 0, execution.joins, execution.outputs, {segment: attempt}, None)
        return Ready(execution, scope, attempt, self._tasks, program)

    def push(self, task: Task) -> None:
        """It may be handed out."""
        if task.is_over:
            return
        ready = task.ready
        program, segment = ready.program, ready.attempt.segment
        priority = program.priorities[segment]
        self._scheduler.push(
            ready,
            program.queues[segment],
            ready.execution.priority if priority is None else priority,
            labels=task.labels,
            flow=task.flow,
            claim=task.claim,
        )
        self._waiting[task.key], task.pushed_at = task, self.now
        self._has_news = True
        if task.starts_within_s is not None:
            self.at(self.now + task.starts_within_s + 1e-6, self._overdue, task)

    def stop(self, task: Task) -> None:
        """Wherever it is."""
        task.is_over = True
        if self._waiting.pop(task.key, None) is not None:
            self._scheduler.withdraw(task.key)
        for running in task.running:
            self._release(running)
        task.running = ()

    def _overdue(self, task: Task) -> None:
        if task.key in self._waiting:
            self.stop(task)
            task.is_overdue = True
            task.then(task)

    def _resize(self, change: tuple[_Pool, int]) -> None:
        pool, slots = change
        pool.worker.capacity = slots * (_WORKER.cpu_tasks_max + _WORKER.io_tasks_max)
        if slots:
            pool.runners.slots = pool.worker.slots = slots
            pool.window.resize(slots)
            pool.runners.spread(self.now)
        self._has_news = self._scheduler.has_sized_news = True

    def _hand_out(self) -> None:
        scheduler, now = self._scheduler, self.now
        while scheduler.has_sized and scheduler.has_sized_news:
            self._give(scheduler.assign_sized(now, at=now)[0])
        self._give(scheduler.assign(now, at=now)[0])

    def _give(self, batches: list[tuple[Worker, list[Ready]]]) -> None:
        for worker, batch in batches:
            pool = self._pools[worker.id]
            if len(worker.running) - len(worker.holding) == len(batch):
                pool.window.idle(self.now)
            for ready in batch:
                task = self._waiting.pop((ready.execution.id, ready.attempt.segment, (), ready.number))
                self._take(task, pool, task.ran_s)
                if task.hedge is not None:
                    self._hedges_saved = min(self._hedges_saved + _SETTINGS.hedge_share, _HEDGES_SAVED_MAX)
                    self.at(self.now + task.hedge[0], self._hedge, task)

    def _hedge(self, task: Task) -> None:
        """As hedges.py: only what would stand idle is used, and no more than the share."""
        if task.is_over or task.hedge is None:
            return
        scheduler, ready = self._scheduler, task.ready
        worker = None
        if self._hedges_saved >= 1.0 and not self._waiting:
            worker = scheduler.another_for(task.key, ready.program.queues[task.key[1]], task.labels[0])
        if worker is not None:
            scheduler.share(ready, worker)
            self._hedges_saved -= 1.0
            self.hedges += 1
            self._take(task, self._pools[worker.id], task.hedge[1])
        elif len(self._pools) > 1:
            again_s = max(_SETTINGS.hedge_retry_s, (self.now - task.running[0].handed_at) / 10)
            self.at(self.now + again_s, self._hedge, task)

    def _take(self, task: Task, pool: _Pool, ran_s: float) -> None:
        running = _Running(task, pool, ran_s, self.now)
        task.running += (running,)
        if task.awaits or task.claim is not None:
            self._begin(running)
        else:
            cost_s = task.ready.program.costs_s[task.key[1]]
            running.cost_s = UNKNOWN_COST_US / 1e6 if cost_s == UNKNOWN_COST_S else cost_s
            if task.pushed_at < self.now:  # a report has made room for it: half of a way passes again
                self.at(self.now + self._way_s / 2, self._arrive, running)
            else:
                self._arrive(running)

    def _arrive(self, running: _Running) -> None:
        running.pool.runners.add(running, self.now)

    def _begin(self, running: _Running) -> None:
        running.began, callee = self.now, running.task.callee
        if callee is None or callee.curve is None or callee.curve.has_queue:
            if callee is not None and callee.curve is not None:
                callee.open += 1
                running.ran_s *= callee.curve(callee.open)
            self.at(self.now + running.ran_s + _TURN_S * (running.runner is not None), self._end, running)
            return
        self._go_on(callee, 1)
        heapq.heappush(callee.due, (callee.done + running.ran_s, self._number, running))
        self._set_alarm(callee)

    def _go_on(self, callee: Callee, more: int) -> None:
        if callee.open and callee.curve is not None:
            callee.done += (self.now - callee.at) / callee.curve(callee.open)
        callee.at = self.now
        callee.open += more

    def _set_alarm(self, callee: Callee) -> None:
        while callee.due and callee.due[0][2].is_over:
            heapq.heappop(callee.due)
        callee.turn += 1
        if callee.due and callee.curve is not None:
            left_s = (callee.due[0][0] - callee.done) * callee.curve(callee.open)
            self.at(self.now + left_s, self._ring, (callee, callee.turn))

    def _ring(self, alarm: tuple[Callee, int]) -> None:
        callee, turn = alarm
        if turn == callee.turn:
            self._end(callee.due[0][2])

    def _end(self, running: _Running) -> None:
        """As reports.py."""
        if running.is_over:
            return
        task, pool, now = running.task, running.pool, self.now
        ran_s = now - (running.began or 0.0)
        program, segment = task.ready.program, task.key[1]
        under_way = len(pool.worker.running) - len(pool.worker.holding)
        occupied_s = program.occupied(segment, 0.0 if task.awaits else ran_s)
        if (entry := self._scheduler.charged.get(task.key)) is not None:
            self._scheduler.set_right(entry, occupied_s)
        program.ran(segment, ran_s, is_io=task.awaits)
        if task.claim is None and task.awaits:
            pool.window.io_ended(running.handed_at, under_way, now)
        elif task.claim is None:
            pool.window.ended(now - running.handed_at - ran_s, ran_s, running.handed_at, under_way, now)
        task.is_over = True
        for each in task.running:
            self._release(each)
        task.running = ()
        task.then(task)

    def _release(self, running: _Running) -> None:
        task, pool, callee = running.task, running.pool, running.task.callee
        running.is_over = self._has_news = True
        self._scheduler.release(pool.worker.id, task.key)
        if callee is not None and running.began is not None:
            callee.calls.append((running.began, self.now, task.ready.execution.number))
            if callee.curve is not None:
                self._go_on(callee, -1)
                self._set_alarm(callee)
        if running.runner is not None:
            pool.runners.ended(running, self.now)
