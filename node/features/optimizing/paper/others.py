"""The other work, in a replay: it comes when it came, and a child when its parent starts it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from node.coordinator.leader.lanes import Claim
from node.coordinator.state.program import Program
from node.features.optimizing.paper.beside import Beside, Other
from node.features.optimizing.paper.cluster import Cluster, Task, execution_for
from node.features.optimizing.paper.stations import Station, Stations
from workflow.messages import ControlPlan, Resources, SegmentPlan, StepPolicy

_LIKE: Final = "\n"
"""Before the name of a label that no real node has."""


class _Run:
    __slots__ = ("execution", "following", "left", "other", "then")

    def __init__(self, other: Other, number: int, then: Callable[[float], None] | None) -> None:
        self.other = other
        self.execution = execution_for(number, other.priority)
        self.left = len(other.tasks)
        self.then = then
        self.following: dict[int, list[int]] = {}
        for at, task in enumerate(other.tasks):
            self.following.setdefault(task.after, []).append(at)


class Others:
    """Its labels are not recorded: a task goes to nodes like those that its step ran on, while there are any."""

    def __init__(
        self, beside: Beside, recorded: Stations, stations: Sequence[Station], tasks_max: int
    ) -> None:
        self._way_s = recorded.way_s
        self._sizes = [lane.size for lane in beside.lanes]
        self._required: list[tuple[tuple[str, str], ...]] = []
        labels: dict[str, dict[str, str]] = {}
        staying = {station.kind for station in stations if station.slots[-1][1]}
        names: dict[Any, str] = {}
        for lane in beside.lanes:
            kinds = recorded.kinds_of(lane.nodes)
            if kinds >= staying or kinds.isdisjoint(staying):
                self._required.append(())
                continue
            name = names.setdefault(kinds, f"{_LIKE}{len(names)}")
            self._required.append(((name, ""),))
            for station in stations:
                if station.kind in kinds:
                    labels.setdefault(station.id, {})[name] = ""
        self.cluster: Final = Cluster(stations, labels, tasks_max, self._way_s)
        policies = [
            StepPolicy(
                queue=lane.queue, resources=Resources(lane.size, lane.size.memory) if lane.size else None
            )
            for lane in beside.lanes
        ]
        segments = [
            SegmentPlan(at, (0,), "read", (), (), (), False, policy=each) for at, each in enumerate(policies)
        ]
        self._program = Program(ControlPlan(b"", 2, ("",), ("",), tuple(segments), (), (), (), None))
        self._children = {other.child: other for other in beside.others if other.child}
        self._others = beside.others
        self._number = 0

    def come(self, awaited: set[str]) -> None:
        """All but these children."""
        for other in self._others:
            if other.child not in awaited:
                self.cluster.at(other.tasks[0].ready, self._begin, (other, 0.0, None))

    def start_child(self, id: str, recorded_at: float, then: Callable[[float], None]) -> bool:
        """`then` is told, when its last task has ended, how long after its start that was in the recording. False: it
        has held no slot."""
        other = self._children.get(id)
        if other is not None:
            took_s = max(task.end for task in other.tasks) - recorded_at
            self._begin((other, self.cluster.now - recorded_at, lambda _: then(took_s)))
        return other is not None

    def _begin(self, start: tuple[Other, float, Callable[[float], None] | None]) -> None:
        other, later_s, then = start
        self._number -= 1
        self._follow(_Run(other, self._number, then), -1, later_s)

    def _follow(self, run: _Run, after: int, later_s: float) -> None:
        cluster = self.cluster
        for at in run.following.get(after, ()):
            held = run.other.tasks[at]
            ready = cluster.ready(run.execution, self._program, held.lane)
            ready.attempt.since = held.ready + later_s
            task = Task(ready, held.end - held.begin, self._ended, (run, at))
            task.labels = self._required[held.lane], ()
            task.flow = str(run.other.flow or "")
            if (size := self._sizes[held.lane]) is not None:
                task.claim = Claim(size, "", (b"", held.lane))
            way_s = min(self._way_s, max(held.begin - held.ready, 0.0))
            cluster.at(ready.attempt.since + way_s, cluster.push, task)

    def _ended(self, task: Task) -> None:
        run, at = task.owner
        self._follow(run, at, self.cluster.now - run.other.tasks[at].end)
        run.left -= 1
        if not run.left and run.then is not None:
            run.then(0.0)
