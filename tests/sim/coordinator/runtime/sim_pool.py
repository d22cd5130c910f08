"""Simulated runners that take random virtual time, fail, die or hang, and report each run to the checks."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import msgspec

from node.errors import Overloaded
from node.language.messages import SegmentResult, StepError
from node.worker.agent import WorkerAgent
from node.worker.messages import AttemptLoss, LostCode, TaskFrame, TaskHeartbeat, TaskKey, TaskOutcome
from tests.sim.coordinator.runtime.processes import Process
from tests.unit.coordinator.plans import stopped

if TYPE_CHECKING:
    from tests.sim.coordinator.cluster_world import ClusterWorld, SimNode

encode = msgspec.msgpack.Encoder().encode
STOP_S = 0.2
"""The maximum time that stopping a step takes."""
BEAT_S = 0.3


class _Run:
    """A task that the pool has accepted."""

    def __init__(self, frame: TaskFrame) -> None:
        self.frame = frame
        self.started = False
        self.stopping: AttemptLoss | str | None = None
        self.silent = False


class SimPool:
    """A simulated `agent.Pool`. Runners are separate processes, so they continue while the node is stopped."""

    def __init__(self, world: ClusterWorld, node: SimNode, process: Process, agent: WorkerAgent) -> None:
        self.credits_max = world.slots
        self._world = world
        self._node = node
        self._process = process
        self._agent = agent
        self._runs: dict[TaskKey, _Run] = {}

    def die(self) -> None:
        """End all runs, because the node has died."""
        for key, run in self._runs.items():
            if run.started:
                self._world.checks.run_ended(self._process, key, run.frame)
        self._runs.clear()

    # ---- the node's side

    def submit(self, frames: Sequence[TaskFrame]) -> None:
        rng = self._world.rng
        if not self._world.calm and rng.random() < 0.01:
            raise Overloaded("the pool is full", limit="backlog_max")
        for frame in frames:
            task = frame.task
            key = (task.execution_id, task.segment, task.path, task.attempt)
            if key in self._runs:
                continue
            self._runs[key] = run = _Run(frame)
            self._world.later(rng.random() * rng.choice([0.002, 0.1]), lambda k=key, r=run: self._start(k, r))
        self._world.given_to(self._node, [run.frame for run in self._runs.values() if run.stopping is None])

    def cancel(
        self, execution_id: str, segment: int, path: tuple[int, ...], attempt: int, *, gently: bool = False
    ) -> None:
        key = (execution_id, segment, path, attempt)
        self._stop(key, "cancelled")

    def lose_writes(self, code: LostCode, reason: str, expired_s: float) -> int:
        count = 0
        for key, run in list(self._runs.items()):
            if run.frame.grace_s > expired_s:
                self.give_back([key])
            elif run.frame.effect == "write" and run.stopping is None:
                count += 1
                self._stop(key, AttemptLoss(code, reason, run.started, False))
        return count

    def give_back(self, keys: Sequence[TaskKey], *, cancelled: bool = False) -> None:
        for key in keys:
            if key in self._runs and not self._runs[key].started:
                self._stop(key, AttemptLoss("not_taken", "it was given back", False, False))

    def running(self) -> list[TaskKey]:
        return list(self._runs)

    def _stop(self, key: TaskKey, how: AttemptLoss | str) -> None:
        run = self._runs.get(key)
        if run is None or run.stopping is not None:
            return
        run.stopping = how
        self._world.later(self._world.rng.random() * STOP_S, lambda: self._stopped(key, run))

    # ---- the runners' side

    def _start(self, key: TaskKey, run: _Run) -> None:
        if self._runs.get(key) is not run or run.stopping is not None:
            return
        world, rng = self._world, self._world.rng
        run.started = True
        if (held := world.workflows.at_breakpoint(run.frame.task)) is not None:  # The step does not start.
            world.later(rng.random() * 0.05, lambda: self._runs.get(key) is run and self._end(key, run, held))
            return
        world.checks.run_begins(self._node.name, self._process, key, run.frame)
        if world.calm:
            seconds = rng.random() * 0.05
        else:
            seconds = rng.random() * rng.choice(
                [0.02, 0.02, 0.2, 1.0, 5.0] if not world.long_steps else [0.02, 7.0]
            )
            if rng.random() < 0.01:
                self._end(key, run, AttemptLoss("runner_replaced", "its runner was replaced", True, False))
                return
        heartbeat_s = world.workflows.heartbeat_s(run.frame.task)
        if heartbeat_s is not None:
            if not world.calm and rng.random() < 0.1:
                run.silent = True  # It hangs until its heartbeat timeout stops it.
            seconds *= 3
            self._beat(key, run)
        if not run.silent:
            world.later(seconds, lambda: self._finish(key, run))

    def _beat(self, key: TaskKey, run: _Run) -> None:
        if self._runs.get(key) is run and not run.silent:
            self._process.deliver_at(
                self._world.loop.time(), self._agent.heartbeats, [TaskHeartbeat(*key, b"\x01")]
            )
            self._world.later(BEAT_S, lambda: self._beat(key, run))

    def _finish(self, key: TaskKey, run: _Run) -> None:
        if self._runs.get(key) is not run:
            return
        world, rng = self._world, self._world.rng
        chance = 1.0 if world.calm else rng.random()
        if chance < 0.02:
            self._end(key, run, AttemptLoss("runner_died", "signal 9", True, True))
        elif chance < 0.08 and run.frame.effect != "wait":
            world.checks.run_failed(key, run.frame)
            error = StepError("step_failed", "it did not work", None)
            self._end(key, run, SegmentResult({}, (), None, {}, error))
        else:
            result = world.workflows.behave(run.frame.task)
            world.checks.run_succeeded(key, run.frame, result)
            self._end(key, run, result)

    def _stopped(self, key: TaskKey, run: _Run) -> None:
        if self._runs.get(key) is not run:
            return
        if isinstance(run.stopping, AttemptLoss):
            self._end(key, run, run.stopping)
        else:
            self._end(key, run, stopped())

    def _end(self, key: TaskKey, run: _Run, how: SegmentResult | AttemptLoss) -> None:
        """End a run. The node receives the outcome as soon as its process is running."""
        lost = how if isinstance(how, AttemptLoss) else None
        outcome = TaskOutcome(*key, None if lost is not None else encode(how), lost)
        if run.started:
            self._world.checks.run_ended(self._process, key, run.frame)
        run.stopping = run.stopping or "ended"
        self._process.deliver_at(self._world.loop.time(), self._report, key, run, outcome)

    def _report(self, key: TaskKey, run: _Run, outcome: TaskOutcome) -> None:
        if self._runs.get(key) is run:
            del self._runs[key]
            self._agent.outcomes([outcome])
