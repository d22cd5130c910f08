"""Attaches breakpoints to tasks, with the values that their conditions read."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.cluster.classified_data import classified_data
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.scopes import results_visible_in
from node.coordinator.state.state import State
from node.features.debugging.breakpoints.pausing import pausable_steps
from node.features.debugging.breakpoints.table import BREAKPOINTS
from node.language.messages import Task, TaskBreakpoint, TaskBreakpoints
from node.values.references import full_size

condition_inputs_bytes_max: Final = 8 * 1024 * 1024
"""Maximum size of the results that are sent with a task only for breakpoint conditions. Above it, none are sent."""


def with_breakpoints(task: Task, ready: ReadyAttempt, state: State, now: float) -> Task:
    """Return the task with the breakpoints that could pause it, and the extra values that their conditions read."""
    x, program, rows = ready.execution, ready.program, BREAKPOINTS.of(state)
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
    # Restricted data is never decrypted for a condition.
    is_restricted = classified_data(state).may_be_restricted(state, x)
    before = [
        TaskBreakpoint(id, remaining_steps[row.step], row.when, () if is_restricted else row.classes)
        for id, row in found
    ]
    named = {ids.index(id) for _, row in found for id in row.results if id in ids}
    missing = sorted(named - program.step_sets[task.segment] - task.inputs.keys())
    lent = results_visible_in(ready.execution, program, ready.scope, missing)
    if full_size(lent.values()) > condition_inputs_bytes_max:
        lent = {}
    lends_state = task.state is None and x.shared is not None and any(row.reads_state for _, row in found)
    stops = replace(
        task.stops or TaskBreakpoints(), before=tuple(before), lent=tuple(lent), is_state_lent=lends_state
    )
    return replace(
        task, inputs=task.inputs | lent, state=x.shared if lends_state else task.state, stops=stops
    )
