"""The backlog of a paused schedule: webhook deliveries and events that were accepted and run after `resume`.

Each entry is an ordinary execution that is paused while it waits for its turn. It holds no concurrency slot and retains
its queue position. Replication, deduplication, encryption and erasure therefore work as for any other execution.

Message triggers need no backlog, because they stop reading and leave the messages on their server.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.run.extension_points import report_biased_outcome
from node.coordinator.run.interventions.operator_actions import pause_execution
from node.coordinator.run.retries.dead_letters import unpause
from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.executions.execution import Execution, Gate
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.state import State
from node.features.triggers.rows import NAME, Key

BACKLOG_BYTES_MAX: Final = 64 * 1024 * 1024
"""A backlog is full at this size, so that one paused schedule cannot use up the memory of its tenant."""
_BEFORE_TURN: Final = (Gate.WINDOW, Gate.KEY, Gate.TURN)


def backlog_of(state: State, key: Key) -> list[Execution]:
    """Return the runs that a pause has delayed and that have not ended, including those that are running."""
    return [x for x in state.awake_runs_of(NAME, *key) if x.starter is not None and x.starter.is_backlog]


def is_too_large(state: State, key: Key) -> bool:
    """Return whether the backlog has reached its size limit."""
    return sum(x.held for x in backlog_of(state, key)) >= BACKLOG_BYTES_MAX


def add_to_backlog(t: Transition, x: Execution) -> None:
    """Pause a run that waits for its turn, unless an operator requested the run."""
    starter = x.starter
    if starter is None or x.gate not in _BEFORE_TURN or starter.by or starter.batch or x.paused is not None:
        return
    t.touch(x)
    x.starter = replace(starter, on_full="queue", is_backlog=True)
    by = _paused_by(starter.name)
    reason = f"its schedule is paused; to continue, run: thaiyyal-node schedules resume {starter.name}"
    x.journal.append(operation_entry(t.now, "execution_paused", by=by, reason=reason))
    pause_execution(t, x, t.state.definitions[x.plan].program, PauseInfo(t.now, by, reason))
    # The wait must not count against its version in a canary release.
    report_biased_outcome(t, x)


def release_backlog(t: Transition, key: Key) -> None:
    """Resume the runs that the schedule paused. They get their turns in the order in which they were accepted."""
    by = _paused_by(key[1])
    for x in backlog_of(t.state, key):
        if x.paused is not None and x.paused.by == by:
            t.touch(x)
            x.journal.append(operation_entry(t.now, "execution_resumed", by=by))
            unpause(t, x, t.state.definitions[x.plan].program)


def _paused_by(name: str) -> str:
    return f"schedule:{name}"
