"""Checks that an ended execution can run again, and restores its definition for that."""

from __future__ import annotations

from node.coordinator.run.commands.starts import MESSAGE_REFUSED
from node.coordinator.state.executions.execution import Execution
from node.errors import Conflict


def check_not_refused(x: Execution) -> None:
    """Raise Conflict if steps would run with inputs that the workflow has rejected."""
    if x.starter is not None and x.error is not None and x.error.code == MESSAGE_REFUSED and not x.error.node:
        raise Conflict(
            f"the inputs of execution {x.id} were rejected: fork it with other inputs, or fix the schedule or the "
            f"workflow and then run `thaiyyal-node schedules run {x.starter.name} --delivery {x.id}`"
        )
