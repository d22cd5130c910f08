"""A breakpoint reaches steps that nobody could steer without it. Beside an approval that would be a way around it."""

from __future__ import annotations

from node.coordinator.run.breakpoints import held_in
from node.coordinator.run.decisions import APPROVAL
from node.coordinator.run.operations import cannot_stand_in
from node.coordinator.state.state import Execution, State
from node.errors import Conflict


def check_skip(state: State, x: Execution, step: int, path: tuple[int, ...]) -> None:
    """Raises Conflict for a held step that chooses a port, or feeds another of its task, where the execution, or one
    that waits for it, has an approval."""
    program = state.definitions[x.plan].program
    id = program.plan.step_ids[step]
    for scope, attempt, stop in held_in(x):
        is_meant = (stop.step, scope.path) == (id, path)
        why = cannot_stand_in(program, attempt.segment, step, scope.outputs) if is_meant else None
        if why is not None and _has_approval(state, x):
            raise Conflict(
                f"step {id} is not skipped: it decides what follows it, and an approval is to decide too; "
                "let it go on as it is, or fork"
            )


def check_edit(state: State, x: Execution, step: int) -> None:
    """Raises Conflict if an approval follows the step: with another input it could lead past that."""
    program = state.definitions[x.plan].program
    ids, types = program.plan.step_ids, program.plan.step_types
    following = program.after(step)
    for each in (step, *following):
        body = program.segments[program.segment_of(each)].body
        following = following.union(map(ids.index, program.steps_in(body) if body is not None else ()))
    approvals = sorted([each for each in following if types[each] == APPROVAL])
    if approvals:
        raise Conflict(
            f"the input of step {ids[step]} cannot be edited: it could lead past the approval {ids[approvals[0]]}; "
            "fork with another result instead"
        )


def _has_approval(state: State, x: Execution) -> bool:
    if APPROVAL in state.definitions[x.plan].plan.step_types:
        return True
    parent = state.executions.get(x.parent.id) if x.parent is not None else None
    return parent is not None and _has_approval(state, parent)
