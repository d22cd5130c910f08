"""Connects starts by label to the `VersionRouter` extensions."""

from __future__ import annotations

from sys import intern

from node.coordinator.run.extension_points import VersionRouter
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.old_levels import level_1
from node.coordinator.state.resources.workflows import StoredWorkflow
from node.coordinator.state.state import State
from thaiyyal.api.workflows.names import VersionPin


def routing_key_of(state: State, workflow: StoredWorkflow | None, pin: VersionPin) -> str | None:
    """Return the first `VersionRouter.routing_key` for starts with this pin, or None if they are not split."""
    for router in state.extensions[VersionRouter]:
        if workflow is not None and (expression := router.routing_key(workflow, pin)) is not None:
            return expression
    return None


def record_routing(t: Transition, x: Execution, label: str, draw: int) -> None:
    """Store how an execution's version was chosen. Call this between `accept` and `begin`.

    `label` is "" if the execution was started by version number.
    """
    state = t.state
    if level_1.applies(state):
        return
    x.label, x.draw = intern(label), draw
    if label and state.workflows.releasing:
        for router in state.extensions[VersionRouter]:
            router.started(t, x)
