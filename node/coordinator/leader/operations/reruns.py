"""Checks that an ended execution can run again, and restores its definition for that."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.coordinator.run import commands as c
from node.coordinator.run.commands.executions import MESSAGE_REFUSED
from node.coordinator.state.state import Execution
from node.coordinator.state.tables import encode as encode_control
from node.errors import Conflict, NotFound
from node.language.messages import ControlPlan
from node.language.packages.pins import missing_package_message

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


def check_not_refused(x: Execution) -> None:
    """Raise Conflict if steps would run with inputs that the workflow has rejected."""
    if x.starter is not None and x.error is not None and x.error.code == MESSAGE_REFUSED and not x.error.node:
        raise Conflict(
            f"the inputs of execution {x.id} were refused: fork it with others, or mend the schedule or the workflow "
            f"and then `thaiyyal-node schedules run {x.starter.name} --delivery {x.id}`"
        )


async def definition_to_restore(
    coordinator: Coordinator, x: Execution, plan: ControlPlan
) -> c.PutDefinition | None:
    """Return the definition that a retry or fork must propose first, or None if the state has it.

    Raises Conflict if the definition or one of its packages is no longer stored.
    """
    for pin in plan.packages:
        if pin not in coordinator.state.packages:
            raise Conflict(f"execution {x.id} cannot run again: {missing_package_message(pin)}")
    if coordinator._leader.definition_cleaner.has_definition(x.plan):
        return None
    return c.PutDefinition(x.plan, await definition_payload(coordinator, x), encode_control(plan))


async def definition_payload(coordinator: Coordinator, x: Execution) -> bytes:
    """Return the canonical definition of an execution. Raises Conflict if it is no longer stored."""
    try:
        return await coordinator.fetch_plan(x.plan)
    except NotFound:
        raise Conflict(f"the definition of execution {x.id} is not kept any more") from None
