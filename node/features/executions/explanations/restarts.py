"""Explains on which version an execution continues after a restart."""

from __future__ import annotations

from node.coordinator.operations import StepWaitReason
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.program import Program


def restart_reason(x: Execution, program: Program) -> StepWaitReason | None:
    """Return why the last restart has not changed the version, or else the version that was chosen for the next."""
    saga = x.saga
    if (
        saga is None
        or not program.plan.restarts
        or saga.moving_to
        or not (saga.move_problem or saga.restart_to)
    ):
        return None
    step, to = program.plan.step_ids[program.plan.restarts[0]], saga.restart_to or "live"
    if not saga.move_problem:
        text = f"its next restart moves it to version {to}"
        return StepWaitReason(step=step, code="restart_version", text=text, detail={"to": to})
    return StepWaitReason(
        step=step,
        code="restart_not_moved",
        text=f"it stays on version {x.workflow_version} until its next restart, because {saga.move_problem}",
        to_change="deploy a version that fits, and run: "
        f"thaiyyal-node workflows migrate {x.workflow_id} --at-restart",
        detail={"to": to},
    )
