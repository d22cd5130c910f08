"""Supplies node/coordinator/remote_step_types.py with the Python steps that other nodes have reported to
the leader.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.remote_step_types import NodeStepTypes, with_declared_effects
from node.coordinator.state.state import State
from node.coordinator.state.tables import encode
from node.errors import Unavailable


def fit_to_target_nodes(
    state: State, workers: Mapping[str, Worker], compiled: CompiledDefinition
) -> CompiledDefinition:
    """Return the definition as it is logged, adapted to the Python steps of the nodes that have its labels.

    Raises RequestInvalid, or Unavailable while one of those nodes has not reported to a new leader.
    """
    if not compiled.python_steps:
        return compiled
    if (known := state.definitions.get(compiled.plan)) is not None:
        return replace(compiled, control=known.plan, control_bytes=encode(known.plan))
    for member in state.membership.members.values():
        is_expected = member.up and member.slots > 0 and member.id not in workers
        if is_expected and compiled.node_labels.items() <= member.labels.items():
            raise Unavailable("a node with the workflow's labels has not reported yet; try again in a moment")
    nodes = [
        NodeStepTypes(each.labels, each.capabilities)
        for each in workers.values()
        if each.capabilities is not None
    ]
    control = with_declared_effects(compiled.control, compiled.python_steps, nodes)
    return replace(compiled, control=control, control_bytes=encode(control))
