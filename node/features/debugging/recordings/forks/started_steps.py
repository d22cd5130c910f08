"""Finds the steps that a fork's source ran at any time, to warn about writes that the fork would repeat.

A step that may or may not have run is included.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from node.coordinator.engine import ExecutionEvent
from node.coordinator.run.lifecycle.loop_summaries import PROGRESS
from node.coordinator.run.recordings.recorded_events import RecordSnapshot, SpawnedLoop
from node.coordinator.state.executions.execution import Execution, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scopes_of
from node.features.debugging.recordings.forks.graph import StepInRound
from node.features.debugging.recordings.timeline import Timeline
from node.language.messages import BREAKPOINT

_STARTED_EVENTS: Final = frozenset(
    {"step_completed", "step_failed", "attempt_failed", "step_dead_lettered", "step_waiting"}
)


def steps_started_in(timeline: Timeline) -> dict[StepInRound, int | None]:
    """Map each started step to the last event that shows it, or to None if there is no such event."""
    found: dict[StepInRound, int | None] = {}
    for turn in timeline.turns:  # the history omits the rounds of summarized loops
        program = turn.base.definition.program
        ids = program.plan.step_ids
        if turn.ran is not None:
            result, task = turn.ran.result, turn.ran.task
            found |= {(ids[step], task.path): None for step in result.timings if step < len(ids)}
            if result.error is not None:
                found[result.error.node or program.last_steps[task.segment], task.path] = None
        elif isinstance(turn.move, RecordSnapshot) and turn.move.inherited is not None:
            found |= {(each.step, each.path): None for each in turn.move.inherited.settled if each.value}
    found |= dict.fromkeys(_steps_without_outcome(timeline.record, timeline.definition.program))
    if timeline.record.status == "terminated":
        found |= dict.fromkeys(_interrupted_steps(timeline))
    return found | started_events(timeline)


def started_events(timeline: Timeline) -> dict[StepInRound, int]:
    """Map each step that the history shows as started to the last such event."""
    return {(each.step, each.path): each.seq for each in timeline.events if each.step and _has_started(each)}


def _has_started(event: ExecutionEvent) -> bool:
    """Return whether the event shows that its step started. Pausing at a breakpoint does not count."""
    return event.type in _STARTED_EVENTS and not str(event.detail.get("waits_for")).startswith(BREAKPOINT)


def unrecorded_loop_steps(timeline: Timeline) -> set[str]:
    """Return the steps of loops whose rounds are not all in the history or the recording.

    These are loops summarized after the recording ends, and loops of which a fork inherited only the result.
    """
    events, program = timeline.events, timeline.definition.program
    inherited: set[str | None] = set()
    if timeline.record.origin is not None:
        inherited = {each.step for each in events if each.type == "step_completed"}.difference(
            [each.step for each in events if each.type == "step_waiting"],
            [each.step for each in inherited_loops(timeline)],
        )
    summarized = {each.step for each in events[timeline.last :] if each.type == PROGRESS}
    return {
        id
        for segment in program.segments
        if segment.body is not None
        and (
            program.plan.step_ids[segment.steps[0]] in inherited
            or program.last_steps[segment.index] in summarized
        )
        for id in program.steps_in(segment.body)
    }


def inherited_loops(timeline: Timeline) -> list[SpawnedLoop]:
    """Return the loops that the source inherited as a fork. Its history omits rounds that failed before that fork."""
    first = timeline.turns[0].move if timeline.turns else None
    return (
        first.inherited.spawned if isinstance(first, RecordSnapshot) and first.inherited is not None else []
    )


def _steps_without_outcome(x: Execution, program: Program) -> Iterator[StepInRound]:
    if x.retry_state is not None:
        yield from [(write.step, write.path) for write in x.retry_state.in_doubt.values()]
        yield from [
            (write.step, write.path)
            for write in x.retry_state.lost_writes.values()
            if write.result and write.result.outputs
        ]
        yield from [(each.step, each.path) for each in x.retry_state.findings.values() if each.value]
        yield from [(link.step, link.path) for link in x.retry_state.children.values()]
    for scope in scopes_of(x):
        active = [segment for segment, attempt in scope.attempts.items() if attempt.stage == Stage.ACTIVE]
        yield from [(program.last_steps[each], scope.path) for each in (*active, *(scope.doubts or ()))]


def _interrupted_steps(timeline: Timeline) -> list[StepInRound]:
    """Return the steps that were running at termination, or every scheduled step if the recording ends earlier."""
    if timeline.last < len(timeline.events):
        ready = [each for each in timeline.events if each.type == "step_scheduled"]
        return [(id, each.path) for each in ready for id in each.detail["steps"]]
    before = max(timeline.turn_of(timeline.last) - 1, 0)
    return list(
        _steps_without_outcome(timeline.after(before), timeline.turns[before].base.definition.program)
    )
