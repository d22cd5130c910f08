"""An edited input is no way around an approval: whoever has decided did so for what the steps would get."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.coordinator.run.decisions import APPROVAL
from node.coordinator.state.asked import DECIDED
from node.coordinator.state.state import Execution, scopes_of
from node.errors import Conflict

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


async def check_undecided(leader: Coordinator, x: Execution, step: str, path: tuple[int, ...]) -> None:
    """Raises Conflict if this held step is an approval, or if one was decided: outside of loops, in a round around the
    step, or so in an execution that waits for this one."""
    plan = leader.state.definitions[x.plan].plan
    cannot = f"the input of step {step} cannot be edited"
    if plan.step_types[plan.step_ids.index(step)] == APPROVAL:
        raise Conflict(f"{cannot}: it would ask about something else than what the steps behind it get")
    each = x
    while True:
        if decided := await _decided_around(leader, each, path):
            where = "" if each is x else f" of execution {each.id}"
            raise Conflict(
                f"{cannot}: step {decided}{where} was decided, and not for an input like this; "
                f"let it go on as it is, or fork from {decided} and cancel this one"
            )
        parent = each.parent
        if parent is None or parent.id not in leader.state.executions:
            return
        each, path = leader.state.executions[parent.id], parent.path


async def _decided_around(leader: Coordinator, x: Execution, path: tuple[int, ...]) -> str:
    """The step that is, or holds, such an approval; "": none."""
    program = leader.state.definitions[x.plan].program
    ids = program.plan.step_ids
    for asked in x.closed or ():  # also one whose task has not reported its result yet
        if asked.status == DECIDED and asked.path == path[: len(asked.path)]:
            return ids[program.segments[asked.segment].steps[0]]
    around = [scope for scope in scopes_of(x) if scope.path == path[: len(scope.path)]]
    for step, value in [each for scope in around for each in scope.outputs.items()]:
        if await leader.signalling.was_decided(x, program, step, value):
            return ids[step]
    return ""
