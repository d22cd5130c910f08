"""Replays background work at its recorded times. A child execution starts when its parent starts it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from node.coordinator.leader.scheduling.lanes import LaneClaim
from node.coordinator.state.executions.program import Program
from node.features.optimizer.simulation.background_work import BackgroundWork, CompetingExecution
from node.features.optimizer.simulation.cluster import SimulatedTask, VirtualCluster, stub_execution
from node.features.optimizer.simulation.workers import RecordedWorkers, WorkerProfile
from node.language.messages import ControlPlan, Resources, SegmentPlan, StepPolicy

_SYNTHETIC_LABEL_PREFIX: Final = "\n"
"""The prefix of generated label names, which no real node can have."""


class _Run:
    __slots__ = ("execution", "following", "left", "on_end", "other")

    def __init__(
        self, other: CompetingExecution, number: int, on_end: Callable[[float], None] | None
    ) -> None:
        self.other = other
        self.execution = stub_execution(number, other.priority)
        self.left = len(other.tasks)
        self.on_end = on_end
        self.following: dict[int, list[int]] = {}
        for at, task in enumerate(other.tasks):
            self.following.setdefault(task.after, []).append(at)


class BackgroundReplay:
    """Creates the virtual cluster, and runs the background work on it.

    Required labels are not recorded. A task therefore goes to the kinds of node that ran its step, if any remain.
    """

    def __init__(
        self,
        background: BackgroundWork,
        recorded: RecordedWorkers,
        workers: Sequence[WorkerProfile],
        tasks_max: int,
    ) -> None:
        self._round_trip_s = recorded.round_trip_s
        self._sizes = [lane.size for lane in background.lanes]
        self._required: list[tuple[tuple[str, str], ...]] = []
        labels: dict[str, dict[str, str]] = {}
        staying = {worker.kind for worker in workers if worker.slots[-1][1]}
        names: dict[Any, str] = {}
        for lane in background.lanes:
            kinds = recorded.kinds_of(lane.nodes)
            if kinds >= staying or kinds.isdisjoint(staying):
                self._required.append(())
                continue
            name = names.setdefault(kinds, f"{_SYNTHETIC_LABEL_PREFIX}{len(names)}")
            self._required.append(((name, ""),))
            for worker in workers:
                if worker.kind in kinds:
                    labels.setdefault(worker.id, {})[name] = ""
        self.cluster: Final = VirtualCluster(workers, labels, tasks_max, self._round_trip_s)
        policies = [
            StepPolicy(
                queue=lane.queue, resources=Resources(lane.size, lane.size.memory) if lane.size else None
            )
            for lane in background.lanes
        ]
        segments = [
            SegmentPlan(at, (0,), "read", (), (), (), False, policy=each) for at, each in enumerate(policies)
        ]
        self._program = Program(ControlPlan(b"", 2, ("",), ("",), tuple(segments), (), (), (), None))
        self._children = {other.child: other for other in background.others if other.child}
        self._others = background.others
        self._number = 0

    def schedule_arrivals(self, awaited: set[str]) -> None:
        """Schedule all background executions, except the child executions in `awaited`."""
        for other in self._others:
            if other.child not in awaited:
                self.cluster.call_at(other.tasks[0].ready, self._start, (other, 0.0, None))

    def start_child(self, id: str, recorded_at: float, on_end: Callable[[float], None]) -> bool:
        """Start a child execution. Return False if it never occupied a slot.

        When its last task ends, `on_end` is called with the recorded time from the child's start to that point.
        """
        other = self._children.get(id)
        if other is not None:
            took_s = max(task.end for task in other.tasks) - recorded_at
            self._start((other, self.cluster.now - recorded_at, lambda _: on_end(took_s)))
        return other is not None

    def _start(self, start: tuple[CompetingExecution, float, Callable[[float], None] | None]) -> None:
        other, shift_s, on_end = start
        self._number -= 1
        self._start_successors(_Run(other, self._number, on_end), -1, shift_s)

    def _start_successors(self, run: _Run, after: int, shift_s: float) -> None:
        cluster = self.cluster
        for at in run.following.get(after, ()):
            recorded_task = run.other.tasks[at]
            ready = cluster.ready(run.execution, self._program, recorded_task.lane)
            ready.attempt.since = recorded_task.ready + shift_s
            task = SimulatedTask(ready, recorded_task.end - recorded_task.begin, self._ended, (run, at))
            task.labels = self._required[recorded_task.lane], ()
            task.flow = str(run.other.flow or "")
            if (size := self._sizes[recorded_task.lane]) is not None:
                task.claim = LaneClaim(size, "", (b"", recorded_task.lane))
            round_trip_s = min(self._round_trip_s, max(recorded_task.begin - recorded_task.ready, 0.0))
            cluster.call_at(ready.attempt.since + round_trip_s, cluster.push, task)

    def _ended(self, task: SimulatedTask) -> None:
        run, at = task.owner
        self._start_successors(run, at, self.cluster.now - run.other.tasks[at].end)
        run.left -= 1
        if not run.left and run.on_end is not None:
            run.on_end(0.0)
