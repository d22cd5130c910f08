"""A cluster in virtual time, with the leader's real scheduler and prefetch windows.

Its workers run nothing. They only wait for the recorded durations.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from node.coordinator.leader.scheduling.lanes import Labels, LaneClaim
from node.coordinator.leader.scheduling.prefetch import PrefetchWindow
from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.settings import Settings
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import Attempt, AttemptKey, Execution, LoopBody
from node.coordinator.state.executions.program import UNKNOWN_COST_S, Program
from node.features.optimizer.simulation.runners import SimulatedRunner, SimulatedRunnerPool
from node.features.optimizer.simulation.service_load import LatencyCurve, ServiceCall
from node.features.optimizer.simulation.workers import WorkerProfile
from node.worker.messages import TaskFrame
from node.worker.scheduling.dispatch import UNKNOWN_COST_US
from node.worker.settings import WorkerSettings

_SETTINGS: Final = Settings()
_WORKER: Final = WorkerSettings()
_TASK_SWITCH_S: Final = 0.0002
"""The time that a runner needs between two tasks."""
_HEDGE_BUDGET_MAX: Final = 10.0


class SimulationTooLarge(Exception):
    """Raised when a simulation exceeds a limit. The message names the limit."""


class SimulatedService:
    """The external service that a step calls. If it has a curve, calls slow down as concurrency rises."""

    __slots__ = ("at", "calls", "curve", "done", "due", "open", "timer_generation")

    def __init__(self, curve: LatencyCurve | None) -> None:
        self.curve = curve
        self.calls: list[ServiceCall] = []
        self.open = 0
        self.done = 0.0  # Progress of each call, in seconds at no load.
        self.at = 0.0  # When `done` was last updated.
        self.due: list[tuple[float, int, _RunningTask]] = []
        self.timer_generation = 0  # Timers of earlier generations are ignored.


class SimulatedTask:
    """A task in the simulation.

    `on_end` is called with the task when it ends, unless it was stopped. `hedge` is the delay before the hedged
    attempt, and that attempt's duration.
    """

    __slots__ = (
        "awaits",
        "claim",
        "flow",
        "hedge",
        "is_over",
        "is_overdue",
        "key",
        "labels",
        "on_end",
        "owner",
        "pushed_at",
        "ran_s",
        "ready",
        "running",
        "service",
        "starts_within_s",
    )  # fmt: skip

    def __init__(
        self, ready: ReadyAttempt, ran_s: float, on_end: Callable[[SimulatedTask], None], owner: Any
    ) -> None:
        self.ready = ready
        self.key = key_of(ready)
        self.ran_s = ran_s
        self.on_end = on_end
        self.owner = owner
        self.pushed_at = 0.0
        self.awaits = False
        self.flow = ""
        self.labels: tuple[Labels, Labels] = ((), ())
        self.claim: LaneClaim | None = None
        self.service: SimulatedService | None = None
        self.hedge: tuple[float, float] | None = None
        self.starts_within_s: float | None = None
        self.running: tuple[_RunningTask, ...] = ()
        self.is_over = False
        self.is_overdue = False  # No worker took it in time.


class _SimulatedWorker:
    """A worker in the simulation. Its sink methods do nothing, because `assign` returns the assignments."""

    __slots__ = ("runners", "window", "worker")

    def __init__(
        self, profile: WorkerProfile, labels: Mapping[str, str], runners: SimulatedRunnerPool[_RunningTask]
    ) -> None:
        self.runners = runners
        self.window = PrefetchWindow(runners.slots, _SETTINGS.ahead_s)
        self.worker = Worker(profile.id, self, 0, profile.kind[0], labels, self.window)
        self.worker.offer = profile.offer

    def submit(self, tasks: list[TaskFrame]) -> None:
        """Do nothing, because `VirtualCluster` delivers the tasks."""

    def give_back(self, key: AttemptKey, *, cancelled: bool) -> None:
        """Do nothing, because every task starts as soon as it arrives."""

    def cancel(
        self, execution_id: str, segment: int, path: tuple[int, ...], attempt: int, *, gently: bool = False
    ) -> None:
        """Do nothing, because `VirtualCluster` stops the tasks."""


class _RunningTask:
    __slots__ = ("cost_s", "dispatched_at", "is_over", "pool", "ran_s", "runner", "started_at", "task")

    def __init__(self, task: SimulatedTask, pool: _SimulatedWorker, ran_s: float, now: float) -> None:
        self.task = task
        self.pool = pool
        self.ran_s = ran_s
        self.dispatched_at = now
        self.started_at: float | None = None
        self.cost_s = 0.0
        self.runner: SimulatedRunner | None = None
        self.is_over = False


def stub_execution(number: int, priority: int) -> Execution:
    """Return an execution that has only the fields that the scheduler reads."""
    return Execution(
        0, (), bytearray(), 0, {}, {}, {}, None, id=str(number), number=number, plan=b"", workflow_id="",
        workflow_version=None, created_at=0.0, context=None, priority=priority, tags={}, tenant="", journal=[],
    )  # fmt: skip


class VirtualCluster:
    """Runs the simulation's event loop, and owns its clock.

    `labels` has extra labels by worker ID. `round_trip_s` is the typical round trip to a worker.
    """

    def __init__(
        self,
        profiles: Sequence[WorkerProfile],
        labels: Mapping[str, Mapping[str, str]],
        tasks_max: int,
        round_trip_s: float,
    ) -> None:
        self.now = -math.inf
        self._round_trip_s = round_trip_s
        self._events: list[tuple[float, int, Callable[[Any], None], Any]] = []
        self._number = 0
        self._scheduler = Scheduler(aging_s=_SETTINGS.aging_s)
        self._waiting: dict[AttemptKey, SimulatedTask] = {}
        self._pools: dict[str, _SimulatedWorker] = {}
        self._needs_dispatch = False
        self._tasks, self._tasks_max = 0, tasks_max
        self._hedge_budget = 1.0
        self.hedges = 0
        for profile in profiles:
            runners = SimulatedRunnerPool(
                next((slots for _, slots in profile.slots if slots), 1), self._start, self.call_at
            )
            pool = _SimulatedWorker(profile, {**dict(profile.kind[1]), **labels.get(profile.id, {})}, runners)
            self._pools[profile.id] = pool
            self._scheduler.add_worker(pool.worker)
            for at, slots in profile.slots:
                self.call_at(at, self._resize, (pool, slots))

    @property
    def unassigned(self) -> list[SimulatedTask]:
        """The tasks that no worker accepted. Read this after `run`."""
        return list(self._waiting.values())

    def call_at(self, time: float, action: Callable[[Any], None], argument: Any) -> None:
        """Schedule an action. Actions with the same time run in the order in which they were scheduled."""
        self._number += 1
        heapq.heappush(self._events, (time, self._number, action, argument))

    def run(self) -> None:
        """Process events until none remain. Raises `SimulationTooLarge`."""
        events, pop = self._events, heapq.heappop
        while events:
            now, _, action, argument = pop(events)
            if now > self.now:
                self.now = now
            action(argument)
            if self._needs_dispatch and (not events or events[0][0] > self.now):
                self._needs_dispatch = False
                if self._waiting:
                    self._dispatch()

    def count_task(self) -> None:
        """Count one task, or one attempt that needs no task. Raises `SimulationTooLarge`."""
        self._tasks += 1
        if self._tasks > self._tasks_max:
            raise SimulationTooLarge(f"{self._tasks_max:,} tasks (limit: replayed_attempts_max)")

    def ready(self, execution: Execution, program: Program, segment: int) -> ReadyAttempt:
        """Return a scheduler entry for a new attempt with a unique key. Raises `SimulationTooLarge`."""
        self.count_task()
        attempt = Attempt(segment, self._tasks, since=self.now)
        scope = LoopBody(
            0, (), execution.phases, 0, execution.joins, execution.outputs, {segment: attempt}, None
        )
        return ReadyAttempt(execution, scope, attempt, self._tasks, program)

    def push(self, task: SimulatedTask) -> None:
        """Queue the task for dispatch."""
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
        self._needs_dispatch = True
        if task.starts_within_s is not None:
            self.call_at(self.now + task.starts_within_s + 1e-6, self._overdue, task)

    def stop(self, task: SimulatedTask) -> None:
        """Stop the task, whether it is queued or running."""
        task.is_over = True
        if self._waiting.pop(task.key, None) is not None:
            self._scheduler.withdraw(task.key)
        for running in task.running:
            self._release(running)
        task.running = ()

    def _overdue(self, task: SimulatedTask) -> None:
        if task.key in self._waiting:
            self.stop(task)
            task.is_overdue = True
            task.on_end(task)

    def _resize(self, change: tuple[_SimulatedWorker, int]) -> None:
        pool, slots = change
        pool.worker.capacity = slots * (_WORKER.cpu_tasks_max + _WORKER.io_tasks_max)
        if slots:
            pool.runners.slots = pool.worker.slots = slots
            pool.window.resize(slots)
            pool.runners.distribute(self.now)
        self._needs_dispatch = self._scheduler.needs_sized_pass = True

    def _dispatch(self) -> None:
        scheduler, now = self._scheduler, self.now
        while scheduler.has_sized and scheduler.needs_sized_pass:
            self._deliver(scheduler.assign_sized(now, at=now)[0])
        self._deliver(scheduler.assign(now, at=now)[0])

    def _deliver(self, batches: list[tuple[Worker, list[ReadyAttempt]]]) -> None:
        for worker, batch in batches:
            pool = self._pools[worker.id]
            if len(worker.running) - len(worker.holding) == len(batch):
                pool.window.reset_if_idle(self.now)
            for ready in batch:
                task = self._waiting.pop((ready.execution.id, ready.attempt.segment, (), ready.number))
                self._take(task, pool, task.ran_s)
                if task.hedge is not None:
                    self._hedge_budget = min(self._hedge_budget + _SETTINGS.hedge_share, _HEDGE_BUDGET_MAX)
                    self.call_at(self.now + task.hedge[0], self._hedge, task)

    def _hedge(self, task: SimulatedTask) -> None:
        """Start a hedged attempt as the leader would: only on idle capacity, and within the hedge share."""
        if task.is_over or task.hedge is None:
            return
        scheduler, ready = self._scheduler, task.ready
        worker = None
        if self._hedge_budget >= 1.0 and not self._waiting:
            worker = scheduler.assignments.hedge_worker_for(
                task.key, ready.program.queues[task.key[1]], task.labels[0]
            )
        if worker is not None:
            scheduler.assignments.assign_hedge(ready, worker)
            self._hedge_budget -= 1.0
            self.hedges += 1
            self._take(task, self._pools[worker.id], task.hedge[1])
        elif len(self._pools) > 1:
            again_s = max(_SETTINGS.hedge_retry_s, (self.now - task.running[0].dispatched_at) / 10)
            self.call_at(self.now + again_s, self._hedge, task)

    def _take(self, task: SimulatedTask, pool: _SimulatedWorker, ran_s: float) -> None:
        running = _RunningTask(task, pool, ran_s, self.now)
        task.running += (running,)
        if task.awaits or task.claim is not None:
            self._start(running)
        else:
            cost_s = task.ready.program.costs_s[task.key[1]]
            running.cost_s = UNKNOWN_COST_US / 1e6 if cost_s == UNKNOWN_COST_S else cost_s
            if task.pushed_at < self.now:  # A report freed capacity for the task, so add half a round trip.
                self.call_at(self.now + self._round_trip_s / 2, self._arrive, running)
            else:
                self._arrive(running)

    def _arrive(self, running: _RunningTask) -> None:
        running.pool.runners.add(running, self.now)

    def _start(self, running: _RunningTask) -> None:
        running.started_at, service = self.now, running.task.service
        if service is None or service.curve is None or service.curve.has_queue:
            if service is not None and service.curve is not None:
                service.open += 1
                running.ran_s *= service.curve(service.open)
            self.call_at(
                self.now + running.ran_s + _TASK_SWITCH_S * (running.runner is not None), self._end, running
            )
            return
        self._advance_service(service, 1)
        heapq.heappush(service.due, (service.done + running.ran_s, self._number, running))
        self._set_timer(service)

    def _advance_service(self, service: SimulatedService, more: int) -> None:
        if service.open and service.curve is not None:
            service.done += (self.now - service.at) / service.curve(service.open)
        service.at = self.now
        service.open += more

    def _set_timer(self, service: SimulatedService) -> None:
        while service.due and service.due[0][2].is_over:
            heapq.heappop(service.due)
        service.timer_generation += 1
        if service.due and service.curve is not None:
            left_s = (service.due[0][0] - service.done) * service.curve(service.open)
            self.call_at(self.now + left_s, self._on_timer, (service, service.timer_generation))

    def _on_timer(self, timer: tuple[SimulatedService, int]) -> None:
        service, generation = timer
        if generation == service.timer_generation:
            self._end(service.due[0][2])

    def _end(self, running: _RunningTask) -> None:
        """Finish a task, with the same bookkeeping as the leader does for a worker's report."""
        if running.is_over:
            return
        task, pool, now = running.task, running.pool, self.now
        ran_s = now - (running.started_at or 0.0)
        program, segment = task.ready.program, task.key[1]
        in_flight = len(pool.worker.running) - len(pool.worker.holding)
        occupied_s = program.record_occupancy(segment, 0.0 if task.awaits else ran_s)
        if (entry := self._scheduler.assignments.charged.get(task.key)) is not None:
            self._scheduler.assignments.correct_charge(entry, occupied_s)
        program.record_duration(segment, ran_s, is_io=task.awaits)
        if task.claim is None and task.awaits:
            pool.window.on_io_attempt_ended(running.dispatched_at, in_flight, now)
        elif task.claim is None:
            pool.window.on_attempt_ended(
                now - running.dispatched_at - ran_s, ran_s, running.dispatched_at, in_flight, now
            )
        task.is_over = True
        for each in task.running:
            self._release(each)
        task.running = ()
        task.on_end(task)

    def _release(self, running: _RunningTask) -> None:
        task, pool, service = running.task, running.pool, running.task.service
        running.is_over = self._needs_dispatch = True
        self._scheduler.assignments.release(pool.worker.id, task.key)
        if service is not None and running.started_at is not None:
            service.calls.append((running.started_at, self.now, task.ready.execution.number))
            if service.curve is not None:
                self._advance_service(service, -1)
                self._set_timer(service)
        if running.runner is not None:
            pool.runners.ended(running, self.now)
