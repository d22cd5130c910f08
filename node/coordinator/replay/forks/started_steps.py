"""What the origin has run, or may have, at any time: a write among it is one that a fork sends again. In doubt it
counts."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from node.coordinator.engine import ExecutionEvent
from node.coordinator.replay.forks.graph import StepInRound
from node.coordinator.replay.timeline import Timeline
from node.coordinator.run.lifecycle.loop_summaries import PROGRESS
from node.coordinator.run.recordings.recorded_events import RecordSnapshot, SpawnedLoop
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import Execution, Stage, scopes_of
from node.language.messages import BREAKPOINT

_STARTED_EVENTS: Final = frozenset(
    {"step_completed", "step_failed", "attempt_failed", "step_dead_lettered", "step_waiting"}
)


def steps_started_in(timeline: Timeline) -> dict[StepInRound, int | None]:
    """With the last event that tells so."""
    found: dict[StepInRound, int | None] = {}
    for turn in timeline.turns:  # of loops that are summed up the history tells nothing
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
    return found | {
        (each.step, each.path): each.seq for each in timeline.events if each.step and _has_started(each)
    }


def _has_started(event: ExecutionEvent) -> bool:
    """A step that waits at a breakpoint has not."""
    return event.type in _STARTED_EVENTS and not str(event.detail.get("waits_for")).startswith(BREAKPOINT)


def unrecorded_loop_steps(timeline: Timeline) -> set[str]:
    """Steps in loops of which neither history nor recording has all rounds: those that are summed up beyond its end,
    and those of which a fork has only the result."""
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
    """Of an origin that is a fork: its history does not tell of rounds that had failed before it."""
    first = timeline.turns[0].move if timeline.turns else None
    return (
        first.inherited.spawned if isinstance(first, RecordSnapshot) and first.inherited is not None else []
    )


def _steps_without_outcome(x: Execution, program: Program) -> Iterator[StepInRound]:
    if x.retry_state is not None:
        yield from [(write.step, write.path) for write in x.retry_state.in_doubt.values()]
        yield from [(link.step, link.path) for link in x.retry_state.children.values()]
    for scope in scopes_of(x):
        active = [segment for segment, attempt in scope.attempts.items() if attempt.stage == Stage.ACTIVE]
        yield from [(program.last_steps[each], scope.path) for each in (*active, *(scope.doubts or ()))]


def _interrupted_steps(timeline: Timeline) -> list[StepInRound]:
    """What ran when it was terminated; where the recording does not reach there, all that was ever ready."""
    if timeline.last < len(timeline.events):
        ready = [each for each in timeline.events if each.type == "step_scheduled"]
        return [(id, each.path) for each in ready for id in each.detail["steps"]]
    before = max(timeline.turn_of(timeline.last) - 1, 0)
    return list(
        _steps_without_outcome(timeline.after(before), timeline.turns[before].base.definition.program)
    )
