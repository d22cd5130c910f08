"""Virtual time, timers and task reports around the coordinator's state machine."""

from __future__ import annotations

import heapq
import itertools
import random
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

import pytest

from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.inprocess import InProcessEngine
from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.run import commands as c
from node.coordinator.state.effects import CommandRefused, Effects
from node.coordinator.state.executions.execution import AttemptKey, Execution, Stage
from node.coordinator.state.timers import TimerSet
from node.features import schema
from node.language.messages import SegmentResult, StepError, Task
from pytest_thaiyyal.mocks import fail

START: Final = 1_893_456_000.0
"""The time at which every test starts: 2030-01-01 00:00 UTC."""
tasks_max: Final = 50_000
"""The most tasks that run before control returns to the test. More indicate an endless loop."""


def complete[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends. This needs no event loop, so it also works inside an async test."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    raise AssertionError("the coroutine suspended")


class World:
    """Implements `SimulatedWorld` and `Clock`. `run_task` returns a task's result and its duration in seconds."""

    def __init__(self, run_task: Callable[[Task], tuple[SegmentResult, float]]) -> None:
        self.now = START
        self.executions: dict[str, Execution] = {}  # Ended executions are included.
        self.children: dict[str, list[str]] = {}  # The IDs of each execution's children.
        self._run_task = run_task
        self._events: list[tuple[float, int, Callable[[], object]]] = []
        self._order = itertools.count()
        self._timers: set[TimerSet] = set()
        self._running: set[AttemptKey] = set()
        self._until: Callable[[], float] = self.wall
        self._tasks = 0
        self._duration_s = 0.0
        self._engine = InProcessEngine(
            schema(),
            None,
            self._run,
            self,
            chance=random.Random(0).random,  # noqa: S311 - the jitter of retries
            world=self,
        )
        self._engine.allow_large_values()
        self.state = self._engine.state

    def wall(self) -> float:
        return self.now

    monotonic = wall

    def apply(self, *commands: c.Command) -> None:
        """Apply commands now, and fail the test if one is refused."""
        __tracebackhide__ = True
        for response in self._engine.apply_commands(*commands).answers:
            if isinstance(response, CommandRefused):
                fail(response.message)

    def register(self, workflow_id: str, compiled: CompiledDefinition) -> None:
        """Make a definition the live version of a workflow."""
        put = c.PutDefinition(compiled.plan, compiled.payload, compiled.control_bytes)
        self.apply(put, c.RegisterWorkflow(workflow_id, compiled.plan, "", ""))

    def run(self, until: Callable[[], float] | None = None) -> None:
        """Process the events that are due by the time `until()`, or by now."""
        __tracebackhide__ = True
        outer = self._until, self._tasks  # A running step can send a request to an execution.
        self._until, self._tasks = until or self.wall, 0
        try:
            complete(self._engine.follow())
        except pytest.fail.Exception as failure:
            raise failure.with_traceback(
                None
            ) from failure.__cause__  # The engine's frames would hide the message.
        finally:
            self._until, self._tasks = outer

    async def _run(self, task: Task) -> SegmentResult:
        self._tasks += 1
        if self._tasks > tasks_max:
            fail(
                f"workflow {self.executions[task.execution_id].workflow_id} still runs after {tasks_max} tasks. If it "
                "is meant to run forever, use workflows.start() and workflows.advance()"
            )
        result, self._duration_s = self._run_task(task)
        return result

    def note(self, fx: Effects) -> None:
        for x in fx.touched:
            if x.parent is not None and x.id not in self.executions:
                self.children.setdefault(x.parent.id, []).append(x.id)
            self.executions[x.id] = x
        self._timers.difference_update(fx.timers_cleared)
        self._timers.update(fx.timers)
        for timer in fx.timers:
            self._schedule(timer.due, partial(self._fire, timer))
        if queued := [key_of(each) for each in fx.ready if each.attempt.stage == Stage.QUEUED]:
            self._schedule(self.now, partial(self.apply, c.GrantWrites(queued)))
        for key in (*fx.cancels, *fx.ends):
            if key not in self._running:
                self._schedule(self.now, partial(self.apply, c.Withdrawn(*key)))
            elif key in fx.cancels:  # A task without a delay has an earlier report, which wins.
                stopped = SegmentResult({}, (), None, {}, StepError("cancelled", "cancelled", None))
                self._schedule(self.now, partial(self._report, key, stopped))

    def take(self, task: Task, result: SegmentResult) -> None:
        key, duration_s = (task.execution_id, task.segment, task.path, task.attempt), self._duration_s
        if task.deadline_s is not None and duration_s > task.deadline_s:
            step = self.state.definitions[task.plan_hash].program.last_steps[task.segment]
            error = StepError("timeout", f"the step did not end within {task.deadline_s:g} s", step)
            result, duration_s = SegmentResult({}, (), None, {}, error), task.deadline_s
        self._running.add(key)
        self._schedule(self.now + duration_s, partial(self._report, key, result))

    def move_on(self) -> bool:
        if not self._events or self._events[0][0] > self._until():
            return False
        due, _, action = heapq.heappop(self._events)
        self.now = max(self.now, due)
        action()
        return True

    def _schedule(self, due: float, action: Callable[[], object]) -> None:
        heapq.heappush(self._events, (due, next(self._order), action))

    def _fire(self, timer: TimerSet) -> None:
        if timer in self._timers:
            self._timers.remove(timer)
            self.apply(c.TimerFired(timer.key.id, timer.key.segment, timer.key.path, timer.key.attempt))

    def _report(self, key: AttemptKey, result: SegmentResult) -> None:
        if key in self._running:
            self._running.remove(key)
            self.apply(c.Completed(*key, result))
