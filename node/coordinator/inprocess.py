"""Runs one execution in this process, without a log, stores or workers. Used by `run --local` and by replays.

The same `apply` as in a cluster decides what runs when. This module supplies a clock, and runs ready steps through the
caller's function. Nothing is persisted. `run` executes steps concurrently in real time. `follow` executes them one at a
time, and a `SimulatedWorld` decides the order of events.
"""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import Awaitable, Callable
from functools import cached_property, partial
from typing import Final, Protocol

import msgspec

from node.coordinator.clock import Clock
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.leader.scheduling.ready_attempts import is_current, key_of
from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.run.apply import BatchTransition, TransitionFactory, apply
from node.coordinator.run.calls.history_size import history_bytes_max
from node.coordinator.run.commands.children import needs_record
from node.coordinator.run.commands.operations import format_place
from node.coordinator.run.lifecycle.business_keys import StartOptions
from node.coordinator.run.sagas.compensations import blocking_writes
from node.coordinator.run.sagas.restarts import restart
from node.coordinator.settings import Settings
from node.coordinator.state.commands import Command
from node.coordinator.state.effects import Effects, ReadyAttempt, StartAccepted
from node.coordinator.state.executions.execution import AttemptKey, Execution, Stage, encode_execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.saga import PERSON
from node.coordinator.state.executions.scopes import waits_for_writes
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.schema import Schema
from node.coordinator.state.state import State
from node.coordinator.state.timers import TimerSet
from node.language.messages import SegmentResult, StepError, Task
from node.system.clocks import RECHECK_S

AT_ONCE_MAX: Final = 100
"""Maximum number of attempts that run concurrently."""
WRITES_END_S: Final = Settings().writes_end_s
"""The time that a running write gets to finish after its execution or loop iteration has failed."""

RunTask = Callable[[Task], Awaitable[SegmentResult]]


class SimulatedWorld(Protocol):
    """Supplies all external events in virtual time: reports, timers, signals and operator actions."""

    def note(self, fx: Effects) -> None:
        """Receive an applied batch's effects. The world is responsible for its timers and cancellations."""

    def take(self, task: Task, result: SegmentResult) -> None:
        """Receive a task's result. The world decides when to report it, if at all."""

    def move_on(self) -> bool:
        """Advance the clock and apply the next event, when no task is ready. Return False if there is none."""


class _LocalTransition(BatchTransition):
    """The rules of an engine without a leader, which could move a restarted execution to another version."""

    __slots__ = ()

    def restart(self, x: Execution, program: Program) -> None:
        restart(self, x, program, may_change_version=False)


class InProcessEngine:
    """Runs one execution and its children. An instance can be used only once."""

    def __init__(
        self,
        schema: Schema,
        compiled: CompiledDefinition | None,
        run_task: RunTask,
        clock: Clock,
        *,
        chance: Callable[[], float] = random.random,
        rule: TransitionFactory = _LocalTransition,
        world: SimulatedWorld | None = None,
        limits_own_time: Callable[[Task], bool] = lambda task: False,
    ) -> None:
        """Create the engine. Drive it with `follow` if there is a `world`. Otherwise, `run` starts `compiled`.

        `limits_own_time` returns whether `run_task` enforces the time limit of a task.
        """
        self._limits_own_time = limits_own_time
        self._compiled = compiled
        self._run_task = run_task
        self._clock = clock
        self._chance = chance
        self._rule = rule
        self._world = world
        self._state = schema.state()
        self._state.level = LEVEL  # No older release takes part.
        self._ready: deque[ReadyAttempt] = deque()
        self._running: dict[AttemptKey, asyncio.Task[None]] = {}
        self._timers: dict[TimerSet, asyncio.TimerHandle] = {}
        self._execution: Execution | None = None
        self._ended_children: dict[str, Execution] = {}

    @property
    def state(self) -> State:
        """The state, as a cluster would have it."""
        return self._state

    def allow_large_values(self) -> None:
        """Accept as much data as a cluster, which stores large values separately and so does not count them."""
        limits = self._state.limits
        self._state.limits = msgspec.structs.replace(
            limits, loop_results_bytes_max=history_bytes_max(self._state)
        )

    @cached_property
    def _ended(self) -> asyncio.Future[None]:
        return asyncio.get_running_loop().create_future()

    async def follow(self) -> None:
        """Run until the world has no more events. This awaits nothing but `run_task`."""
        world = self._world
        assert world is not None
        while True:
            while self._ready:
                ready = self._ready.popleft()
                if is_current(ready) and ready.attempt.stage == Stage.ACTIVE:
                    task = task_for(ready, _timeout_s(ready), self._state.level)
                    world.take(task, await self._run_task(task))
            if not world.move_on():
                return

    async def run(self, execution_id: str, inputs: bytes | None) -> Execution:
        """Run the execution to its end, and return it. Cancelling this call stops all running steps.

        If the execution restarts, its last successor is returned.
        """
        compiled = self._compiled
        assert compiled is not None
        start = c.Start(
            execution_id,
            compiled.plan,
            compiled.workflow_id,
            None,
            inputs,
            5,
            {},
            "default",
            compiled.control.max_execution_time_s or 0.0,
            options=StartOptions(is_test=True),
        )
        try:
            put = c.PutDefinition(compiled.plan, compiled.payload, compiled.control_bytes)
            answer = self.apply_commands(put, start).answers[1]
            assert isinstance(answer, StartAccepted)
            assert answer.execution is not None
            self._execution = answer.execution
            if not self._execution.status:
                await self._ended
            return self._execution
        finally:
            for timer in self._timers.values():
                timer.cancel()
            for task in self._running.values():
                task.cancel()
            if self._running:
                await asyncio.wait(self._running.values())

    def apply_commands(self, *commands: Command) -> Effects:
        """Apply the commands as one batch at the clock's current time."""
        fx = apply(self._state, c.Batch(self._clock.wall(), self._chance(), 0, list(commands)), self._rule)
        if self._world is None:
            self._perform(fx)
        else:
            self._ready.extend(fx.ready)
            self._world.note(fx)
        self._continue_children(fx)
        return fx

    def _continue_children(self, fx: Effects) -> None:
        """Supply the records of ended children, as the leader of a cluster does from its history."""
        for ended in fx.finished:
            if ended.execution.parent is not None:
                self._ended_children[ended.execution.id] = ended.execution
        for each in fx.ended_children:
            # A replay has no children. It applies their recorded ends instead.
            if each.child_id in self._ended_children and needs_record(self._state, each):
                self.apply_commands(
                    c.ContinueChild(each, encode_execution(self._ended_children[each.child_id]))
                )

    def _perform(self, fx: Effects) -> None:
        loop = asyncio.get_running_loop()
        for timer in fx.timers_cleared:
            handle = self._timers.pop(timer, None)
            if handle is not None:
                handle.cancel()
        for timer in fx.timers:
            delay = min(max(timer.due - self._clock.wall(), 0.0), RECHECK_S)
            self._timers[timer] = loop.call_later(delay, self._fire, timer)
        self._ready.extend(fx.ready)
        for key in fx.cancels:
            running = self._running.get(key)
            if running is not None:
                running.cancel()
            else:
                loop.call_soon(self._withdraw, key)
        for key in fx.ends:
            running = self._running.get(key)
            if running is not None:
                loop.call_later(WRITES_END_S, self._stop_unless_cancelled, key[0], running)
            else:
                loop.call_soon(self._withdraw, key)
        x = self._execution
        if x is not None and x.saga is not None and x.saga.restarted_as:
            x = self._execution = next(each for each in fx.touched if each.id == x.saga.restarted_as)
        if fx.finished and x is not None and x.status and not self._ended.done():
            self._ended.set_result(None)
        elif x is not None and x.parked:
            loop.call_soon(self._stop_waiting_for_person)
        loop.call_soon(self._dispatch)

    def _stop_waiting_for_person(self) -> None:
        """Fail a step that has become a dead letter, and terminate a cleanup that needs a person's decision."""
        x = self._execution
        if x is None or x.status:
            return
        program = self._state.definitions[x.plan].program
        dead = next(self._state.deadletters.of_execution(x.id), None)
        if x.saga is not None and x.saga.waits_for == PERSON:
            names = ", ".join(
                format_place(write.step, write.path) for _, write in blocking_writes(x, program)
            )
            problem = f"the write of {names} is in doubt, and only a node lets a person resolve it"
        elif dead is None:
            return
        elif program.scope_of[dead.segment] in program.handler_of:
            problem = (
                f"the cleanup step {dead.step} failed ({dead.error.message}), and only a node can redrive it"
            )
        else:
            self.apply_commands(c.PurgeDeadLettersCommand([dead.number]))
            return
        cause = f"; the cleanup began after this error: {x.error.message}" if x.error is not None else ""
        self.apply_commands(c.Terminate(x.id, "", f"the local run cannot continue: {problem}{cause}", ""))

    def _stop_unless_cancelled(self, execution_id: str, write: asyncio.Task[None]) -> None:
        """Interrupt a write after `WRITES_END_S`, unless its execution is cancelled and waits for it."""
        x = self._state.executions.get(execution_id)
        if x is None or not waits_for_writes(x, self._state.definitions[x.plan].program):
            write.cancel()

    def _fire(self, timer: TimerSet) -> None:
        early = timer.due - self._clock.wall()
        if early > 0:
            # The two clocks differ slightly, and more after a suspend.
            delay = min(early + 0.001, RECHECK_S)
            self._timers[timer] = asyncio.get_running_loop().call_later(delay, self._fire, timer)
            return
        self._timers.pop(timer, None)
        self.apply_commands(c.TimerFired(timer.key.id, timer.key.segment, timer.key.path, timer.key.attempt))

    def _withdraw(self, key: AttemptKey) -> None:
        """Withdraw an attempt that never started and whose execution or loop is ending."""
        if self._execution is not None and not self._execution.status:
            self.apply_commands(c.Withdrawn(*key))

    def _dispatch(self) -> None:
        while self._ready and len(self._running) < AT_ONCE_MAX:
            ready = self._ready.popleft()
            if not is_current(ready):
                continue
            key = key_of(ready)
            if ready.attempt.stage == Stage.QUEUED:
                self.apply_commands(c.GrantWrites([key]))
                continue
            task = task_for(ready, _timeout_s(ready))
            running = asyncio.create_task(self._run(key, task), name=f"step {key}")
            self._running[key] = running
            running.add_done_callback(partial(self._on_task_done, key))

    def _on_task_done(self, key: AttemptKey, task: asyncio.Task[None]) -> None:
        """Clean up after a step's task. An internal error in the task fails the run."""
        if self._running.pop(key, None) is not None and not self._ended.done():
            self._withdraw(key)  # It was cancelled before it started, so nothing else reports it.
        error = None if task.cancelled() else task.exception()
        if error is not None and not self._ended.done():
            self._ended.set_exception(error)

    async def _run(self, key: AttemptKey, task: Task) -> None:
        program = self._state.definitions[task.plan_hash].program
        node = program.last_steps[task.segment]
        try:
            async with asyncio.timeout(None if self._limits_own_time(task) else task.deadline_s):
                result = await self._run_task(task)
        except TimeoutError:
            text = f"the step did not end within {task.deadline_s:g} s"
            result = SegmentResult({}, (), None, {}, StepError("timeout", text, node))
        except asyncio.CancelledError:
            if self._execution is None or self._execution.status or self._ended.done():
                raise
            result = SegmentResult({}, (), None, {}, StepError("cancelled", "cancelled", node))
        finally:
            del self._running[key]
        wait = result.wait
        if wait is not None and wait.kind == "signal" and wait.duration_s is None:
            text = (
                f"a local run cannot receive signals, and this step waits for {wait.name!r} without a timeout"
            )
            result = msgspec.structs.replace(
                result, wait=None, error=StepError("needs_node", text, node, retryable=False)
            )
        self.apply_commands(c.Completed(*key, result))


def _timeout_s(ready: ReadyAttempt) -> float | None:
    computed = ready.attempt.policy
    return ready.program.timeouts[ready.attempt.segment] if computed is None else computed.timeout_s
