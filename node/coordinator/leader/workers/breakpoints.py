"""Attaches breakpoints to tasks, and records the errors that runners report for their conditions."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from node.coordinator.leader.workers.task_builder import results_for
from node.coordinator.run import commands as c
from node.coordinator.run.interventions.breakpoints import pausable_steps
from node.coordinator.run.lifecycle.classification import why_keys_unusable
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.state import Execution, State
from node.language.messages import SegmentResult, Task, TaskBreakpoint, TaskBreakpoints
from node.worker.runtime.usage import full_size

condition_inputs_bytes_max: Final = 8 * 1024 * 1024
"""Maximum size of the results that are sent with a task only for breakpoint conditions. Above it, none are sent."""
_PROBLEM_CHARS_MAX: Final = 500


def with_breakpoints(task: Task, ready: ReadyAttempt, state: State, now: float) -> Task:
    """Return the task with the breakpoints that could pause it, and the extra values that their conditions read."""
    x, program, rows = ready.execution, ready.program, state.breakpoints
    found = rows.of_workflow(x.tenant, x.workflow_id)
    if not found:
        return task
    ids = program.plan.step_ids
    remaining_steps = {ids[step]: step for step in pausable_steps(program, ready.attempt)}
    found = [
        (id, row)
        for id, row in found
        if row.step in remaining_steps and rows.can_pause((x.tenant, id), x.id, now)
    ]
    if not found:
        return task
    is_restricted = _may_be_restricted(state, x)
    before = [
        TaskBreakpoint(id, remaining_steps[row.step], row.when, () if is_restricted else row.classes)
        for id, row in found
    ]
    named = {ids.index(id) for _, row in found for id in row.results if id in ids}
    lent = results_for(ready, sorted(named - program.step_sets[task.segment] - task.inputs.keys()))
    if sum(map(full_size, lent.values())) > condition_inputs_bytes_max:
        lent = {}
    lends_state = task.state is None and x.shared is not None and any(row.reads_state for _, row in found)
    stops = replace(
        task.stops or TaskBreakpoints(), before=tuple(before), lent=tuple(lent), is_state_lent=lends_state
    )
    return replace(
        task, inputs=task.inputs | lent, state=x.shared if lends_state else task.state, stops=stops
    )


def _may_be_restricted(state: State, x: Execution) -> bool:
    """Return whether the data may be retained only for a legal hold. Such data is never decrypted for a condition."""
    if not x.key_rows:
        return False
    is_under_legal_hold = bool(state.holds) and (
        state.holds.of_execution(x) or any(map(state.holds.is_reached, x.key_rows))
    )
    return bool(is_under_legal_hold or why_keys_unusable(state, x.key_rows))


class BreakpointProblems:
    """Proposes one log entry per failing breakpoint condition, however many tasks report it."""

    def __init__(self) -> None:
        self._proposed: set[tuple[str, str, float]] = set()  # (tenant, breakpoint id, creation time)

    def clear(self) -> None:
        """Forget the pending proposals, which a leadership change may have lost."""
        self._proposed.clear()

    def commands_for(
        self, state: State, execution_id: str, result: SegmentResult
    ) -> Iterator[c.RecordBreakpointProblem]:
        """Yield a command for each problem in the result that is not recorded or proposed yet."""
        x = state.executions.get(execution_id)
        if x is None:
            return
        texts = dict(result.problems)
        for id, row in state.breakpoints.of_workflow(x.tenant, x.workflow_id):
            key = x.tenant, id, row.created_at
            if id in texts and row.when and not row.problem and key not in self._proposed:
                self._proposed = {each for each in self._proposed if each[:2] in state.breakpoints} | {key}
                yield c.RecordBreakpointProblem(
                    x.tenant, id, f"in execution {x.id}: {texts[id]}"[:_PROBLEM_CHARS_MAX]
                )
