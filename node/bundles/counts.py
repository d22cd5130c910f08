"""What the numbers in a bundle would expand to, counted before anything is computed of it. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from node.bundles import file_limits as limits
from node.coordinator.replay.source import AnyMove
from node.coordinator.run import commands as c
from node.coordinator.run import moves as m
from node.coordinator.state.state import Execution
from workflow.messages import ControlPlan, Spawn
from workflow.payload import edges_max, steps_max


class Counts:
    """Of the executions of one bundle. `level`: the highest feature level that one of them ran under."""

    def __init__(self) -> None:
        self.level = 0
        self._events = 0
        self._rounds = 0

    def problem_with(self, record: Execution, plan: ControlPlan, moves: Sequence[AnyMove]) -> str | None:
        """Counts one more. What no execution has, or which bound is passed."""
        if (
            len(plan.step_ids) > steps_max
            or len(plan.segments) > steps_max
            or len(plan.edges) > edges_max * 2
        ):
            return f"its plan has more than {steps_max} steps, or too many edges"
        sizes = [len(segment.steps) for segment in plan.segments]
        if sum(sizes) > len(plan.step_ids):
            return "its plan has more steps in its tasks than the workflow has"
        for entry in record.journal:
            if entry.steps is None and entry.segment >= len(sizes):
                return f"its events name the task {entry.segment}, which its plan lacks"
            self._events += len(entry.steps or ()) or (sizes[entry.segment] if entry.segment >= 0 else 1)
        if self._events > limits.events_max:
            return f"its history names steps more than {limits.events_max} times (events_max)"
        told = [record.told, *(move.count for move in moves if isinstance(move, m.AsTold))]
        if min(told) < 0 or sum(told) > len(record.journal):
            return "its recording counts reports that its events lack"
        if any(isinstance(move, m.Begun) for move in moves[1:]):
            return "its recording begins twice"
        for move in moves:
            if isinstance(move, m.Begun | m.Image | m.RulesChanged):
                self.level = max(self.level, move.rules.level)
        return self._problem_with_loops(plan, moves)

    def _problem_with_loops(self, plan: ControlPlan, moves: Sequence[AnyMove]) -> str | None:
        spawns = list(_spawns(moves))
        if not spawns:
            return None
        self._rounds += sum([len(spawn.items) for _, spawn in spawns])
        if self._rounds > limits.rounds_max:
            return f"its loops have more than {limits.rounds_max} rounds (rounds_max)"
        tasks = Counter(segment.scope for segment in plan.segments)
        bodies = {segment.index: tasks[segment.body] for segment in plan.segments if segment.body is not None}
        for segment, spawn in spawns:
            if min(len(spawn.items), spawn.max_concurrency) * bodies.get(segment, 1) > limits.open_tasks_max:
                return f"a loop of it has more than {limits.open_tasks_max} tasks at once (open_tasks_max)"
        return None


def _spawns(moves: Sequence[AnyMove]) -> Iterator[tuple[int, Spawn]]:
    for move in moves:
        command = move.command if isinstance(move, m.Commanded) else None
        if isinstance(command, c.Completed) and command.result.spawn is not None:
            yield command.segment, command.result.spawn
