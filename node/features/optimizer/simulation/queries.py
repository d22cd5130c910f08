"""The leader query for the cluster state that a simulation needs."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct

from node.authorization.tenants import own_tenant
from node.cluster.rpc.queries import Query
from node.coordinator.leader.versions.registry import find_registered
from node.features.optimizer.simulation.messages import SimulationMember
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator
    from node.coordinator.state.state import State


class SimulationInputs(Struct, frozen=True):
    """The members and a version's plan. `control` is an encoded `ControlPlan`, or empty if the version is gone."""

    nodes: tuple[SimulationMember, ...]
    control: Plain


class GetSimulationInputs(Query[SimulationInputs], frozen=True, tag=1):
    """Returns the members and the stored plan of a version. Raises `NotFound`."""

    method = "engine.what_if"
    allowed_callers = "any node"
    workflow_id: str
    version: int

    async def execute(self, leader: Coordinator) -> SimulationInputs:
        leader.authorizer.check_workflow(self.workflow_id)
        state = leader.state
        version = find_registered(state, own_tenant(), self.workflow_id).find_version(self.version)
        control = b"" if version is None else msgspec.msgpack.encode(state.definitions[version.plan].plan)
        return SimulationInputs(nodes_of(state), control)


def nodes_of(state: State) -> tuple[SimulationMember, ...]:
    """Return all members that have slots."""
    return tuple(
        SimulationMember(
            member.id,
            member.slots,
            None if member.queues is None else tuple(member.queues),
            member.labels,
            member.offer,
            member.joined_at,
            member.up and not member.draining and member.paused is None,
        )
        for _, member in sorted(state.membership.members.items())
        if member.slots
    )
