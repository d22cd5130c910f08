"""Checks how many events and rounds a bundle would expand to, before it is played back. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from node.coordinator.run import commands as c
from node.coordinator.run.recordings import recorded_events as m
from node.coordinator.state.executions.execution import Execution
from node.features.debugging.bundles.format import file_limits as limits
from node.features.debugging.recordings.source import AnyMove
from node.language.loading.loader import edges_max, steps_max
from node.language.messages import ControlPlan, Spawn

_INDEX_BYTES: Final = 8  # per round index in an event's path


class ExpansionCounter:
    """Totals over the executions of one bundle. `level` is the highest feature level that any of them ran under."""

    def __init__(self) -> None:
        self.level = 0
        self._events = 0
        self._event_bytes = 0
        self._rounds = 0

    def problem_with(self, record: Execution, plan: ControlPlan, moves: Sequence[AnyMove]) -> str | None:
        """Count one more execution. Return a message if it is malformed or a limit is exceeded."""
        if (
            len(plan.step_ids) > steps_max
            or len(plan.segments) > steps_max
            or len(plan.edges) > edges_max * 2
        ):
            return f"its plan has more than {steps_max} steps, or too many edges"
        if problem := self._problem_with_events(record, plan):
            return problem
        implicit_reports = [
            record.journaled_reports,
            *(move.count for move in moves if isinstance(move, m.JournaledReports)),
        ]
        if min(implicit_reports) < 0 or sum(implicit_reports) > len(record.journal):
            return "its recording counts reports that are missing from its events"
        if any(isinstance(move, m.PlainStart) for move in moves[1:]):
            return "its recording has two starts"
        for move in moves:
            if isinstance(move, m.PlainStart | m.RecordSnapshot | m.RulesChanged):
                self.level = max(self.level, move.rules.level)
        return self._problem_with_loops(plan, moves)

    def _problem_with_events(self, record: Execution, plan: ControlPlan) -> str | None:
        """Count the events. A journal entry refers to a task, and produces an event for each of its steps."""
        ids, steps = plan.step_ids, [at for segment in plan.segments for at in segment.steps]
        if len(steps) > len(ids) or not all(0 <= at < len(ids) for at in steps):
            return "the tasks in its plan contain steps that are not in the workflow"
        sizes = [(len(each.steps), sum([len(ids[at]) for at in each.steps])) for each in plan.segments]
        for entry in record.journal:
            count, size = len(entry.steps or ()) or 1, 0
            if entry.steps is None and entry.segment >= 0:
                if entry.segment >= len(sizes):
                    return f"its events refer to the task {entry.segment}, which is not in its plan"
                count, size = sizes[entry.segment]
            self._events += count
            self._event_bytes += size + count * len(entry.path) * _INDEX_BYTES
        if self._events > limits.events_max:
            return f"its history refers to steps more than {limits.events_max} times (events_max)"
        if self._event_bytes > limits.unpacked_bytes_max:
            return f"its history would have more than {limits.unpacked_bytes_max} bytes (unpacked_bytes_max)"
        return None

    def _problem_with_loops(self, plan: ControlPlan, moves: Sequence[AnyMove]) -> str | None:
        spawns = list(_spawns(moves))
        if not spawns:
            return None
        self._rounds += sum([len(spawn.items) for _, spawn in spawns])
        if self._rounds > limits.rounds_max:
            return f"its loops have more than {limits.rounds_max} iterations (rounds_max)"
        tasks = Counter(segment.scope for segment in plan.segments)
        bodies = {segment.index: tasks[segment.body] for segment in plan.segments if segment.body is not None}
        for segment, spawn in spawns:
            if min(len(spawn.items), spawn.max_concurrency) * bodies.get(segment, 1) > limits.open_tasks_max:
                return (
                    f"one of its loops has more than {limits.open_tasks_max} concurrent tasks "
                    "(open_tasks_max)"
                )
        return None


def _spawns(moves: Sequence[AnyMove]) -> Iterator[tuple[int, Spawn]]:
    for move in moves:
        command = move.command if isinstance(move, m.CommandApplied) else None
        if isinstance(command, c.Completed) and command.result.spawn is not None:
            yield command.segment, command.result.spawn
