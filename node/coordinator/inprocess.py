"""One execution in this process, without a log, stores or workers: for `run --local`, and for replays.

The same `apply` as in a cluster decides what runs when; this file only lends it a clock and runs what becomes ready.
Nothing survives the process. Steps run in the functions that the caller hands in: many at once and in real time under
`run`, one after the other under `follow`, where a `World` says what comes when.
"""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import Awaitable, Callable
from functools import cached_property, partial
from typing import Final, Protocol

import msgspec

from node.clocks import RECHECK_S
from node.coordinator.clock import Clock
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.leader.scheduling.scheduler import is_current, key_of
from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.run.apply import TransitionFactory, apply
from node.coordinator.run.transition import Transition
from node.coordinator.settings import Settings
from node.coordinator.state.commands import Command
from node.coordinator.state.effects import Effects, ReadyAttempt, StartAccepted, TimerSet
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.state import AttemptKey, Execution, Stage, State, encode_execution
from node.language.messages import SegmentResult, StepError, Task

AT_ONCE_MAX: Final = 100
"""Attempts that run at the same time; the others wait their turn."""
WRITES_END_S: Final = Settings().writes_end_s
"""Writes that run when the execution, or their item of a loop, fails may end for so long."""

RunTask = Callable[[Task], Awaitable[SegmentResult]]


class SimulatedWorld(Protocol):
    """All that comes from outside, and when: reports, timers, signals, what operators do. Its time is virtual."""

    def note(self, fx: Effects) -> None:
        """A batch was applied: its timers, and the attempts that are to be stopped, are the world's matter."""

    def take(self, task: Task, result: SegmentResult) -> None:
        """A task has run. The world reports that when it is time, or never."""

    def move_on(self) -> bool:
        """Nothing is ready: set the clock, and `do` what comes next. False: nothing does."""


class InProcessEngine:
    """Owner of one execution and everything that it starts. Used once."""

    def __init__(
        self,
        compiled: CompiledDefinition,
        run_task: RunTask,
        clock: Clock,
        *,
        chance: Callable[[], float] = random.random,
        rule: TransitionFactory = Transition,
        world: SimulatedWorld | None = None,
    ) -> None:
        """With a `world` it is driven by `follow`, else by `run`."""
        self._compiled = compiled
        self._run_task = run_task
        self._clock = clock
        self._chance = chance
        self._rule = rule
        self._world = world
        self._state = State()
        self._state.level = LEVEL  # no other version takes part
        self._ready: deque[ReadyAttempt] = deque()
        self._running: dict[AttemptKey, asyncio.Task[None]] = {}
        self._timers: dict[TimerSet, asyncio.TimerHandle] = {}
        self._execution: Execution | None = None
        self._ended_children: dict[str, Execution] = {}

    @property
    def state(self) -> State:
        """As a cluster would have it."""
        return self._state

    @cached_property
    def _ended(self) -> asyncio.Future[None]:
        return asyncio.get_running_loop().create_future()

    async def follow(self) -> None:
        """Until its world has nothing more. It awaits nothing but `run_task`."""
        world = self._world
        assert world is not None
        while True:
            while self._ready:
                ready = self._ready.popleft()
                if is_current(ready) and ready.attempt.stage == Stage.ACTIVE:
                    task = task_for(ready, ready.program.timeouts[ready.attempt.segment], self._state.level)
                    world.take(task, await self._run_task(task))
            if not world.move_on():
                return

    async def run(self, execution_id: str, inputs: bytes | None) -> Execution:
        """The ended execution. Cancelling this ends everything that runs."""
        compiled = self._compiled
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
        """One batch, at the time of the clock: a start, a workflow to register, a signal, what an operator asks."""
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
            self.apply_commands(c.ContinueChild(each, encode_execution(self._ended_children[each.child_id])))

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
        if fx.finished and self._execution is not None and self._execution.status and not self._ended.done():
            self._ended.set_result(None)
        loop.call_soon(self._dispatch)

    def _stop_unless_cancelled(self, execution_id: str, write: asyncio.Task[None]) -> None:
        """Interrupt a write after `WRITES_END_S`, unless its execution is cancelled and waits for it."""
        x = self._state.executions.get(execution_id)
        if x is None or x.ending != "cancelled":
            write.cancel()

    def _fire(self, timer: TimerSet) -> None:
        early = timer.due - self._clock.wall()
        if early > 0:
            delay = min(
                early + 0.001, RECHECK_S
            )  # the two clocks differ by a little, and by more when the machine sleeps
            self._timers[timer] = asyncio.get_running_loop().call_later(delay, self._fire, timer)
            return
        self._timers.pop(timer, None)
        self.apply_commands(c.TimerFired(timer.key.id, timer.key.segment, timer.key.path, timer.key.attempt))

    def _withdraw(self, key: AttemptKey) -> None:
        """An attempt that was never handed out, and whose execution or loop is ending."""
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
            task = task_for(ready, ready.program.timeouts[ready.attempt.segment])
            running = asyncio.create_task(self._run(key, task), name=f"step {key}")
            self._running[key] = running
            running.add_done_callback(partial(self._on_task_done, key))

    def _on_task_done(self, key: AttemptKey, task: asyncio.Task[None]) -> None:
        """A fault of ours in a background task ends the run."""
        if self._running.pop(key, None) is not None and not self._ended.done():
            self._withdraw(key)  # it was stopped before its first line, and nobody else reports that
        error = None if task.cancelled() else task.exception()
        if error is not None and not self._ended.done():
            self._ended.set_exception(error)

    async def _run(self, key: AttemptKey, task: Task) -> None:
        program = self._state.definitions[task.plan_hash].program
        node = program.last_steps[task.segment]
        try:
            async with asyncio.timeout(task.deadline_s):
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
            text = f"a local run takes no signals, and this step waits for {wait.name!r} without a timeout"
            result = msgspec.structs.replace(
                result, wait=None, error=StepError("needs_node", text, node, retryable=False)
            )
        self.apply_commands(c.Completed(*key, result))
