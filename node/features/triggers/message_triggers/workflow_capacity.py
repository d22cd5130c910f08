"""Computes how many more starts a workflow accepts before its own `concurrency` policy rejects them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.coordinator.interface.executions import execution_limit_key, workflow_slot_key
from node.coordinator.interface.resources import resolve
from node.coordinator.interface.rules import slots_in_use
from node.features.triggers.definition import ScheduleDefinition
from node.tenants import key_of

if TYPE_CHECKING:
    from node.coordinator.interface.state import State


def workflow_capacity(
    state: State, tenant: str, definition: ScheduleDefinition, *, is_connecting: bool
) -> int | None:
    """Return the number of starts, or None if the policy does not hold the schedule's messages back.

    With a key, the result depends on the next message. It is then 1 if any key is full when the reader connects, so
    that the reader fetches on demand.
    """
    name = definition.body.workflow
    chosen = resolve(state.workflows.get(key_of(tenant, name)), name, definition.body.version, 0)
    if definition.on_full == "reject" or definition.body.signal is not None or isinstance(chosen, str):
        return None
    plan = chosen.version.plan
    program = state.definitions[plan].program
    rule = program.workflow_concurrency
    if rule is None or rule.on_full != "reject":
        return None
    if rule.key < 0:
        return max(rule.most - slots_in_use(state, execution_limit_key(rule, program, tenant, name, None)), 0)
    if not is_connecting:
        return None
    keys = {
        workflow_slot_key(x, program)
        for x in state.executions.awake.values()
        if (x.tenant, x.plan) == (tenant, plan)
    }
    return 1 if any(key and slots_in_use(state, key) >= rule.most for key in keys) else None
