"""What a replay needs of the leader: the members, and the plan that a version was given."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct

from node.cluster.questions import Question
from node.coordinator.leader.registry import registered
from node.features.optimizing.paper.outcome import Node
from node.tenants import own_tenant
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator
    from node.coordinator.state.state import State


class Ground(Struct, frozen=True):
    """`control`: a ControlPlan, encoded; empty where the version is not kept."""

    nodes: tuple[Node, ...]
    control: Plain


class GetGround(Question[Ground], frozen=True, tag=1):
    """Raises NotFound."""

    method = "engine.what_if"
    asked_by = "any node"
    workflow_id: str
    version: int

    async def answer(self, leader: Coordinator) -> Ground:
        leader.rights.check_workflow(self.workflow_id)
        state = leader.state
        version = registered(state, own_tenant(), self.workflow_id).numbered(self.version)
        control = b"" if version is None else msgspec.msgpack.encode(state.definitions[version.plan].plan)
        return Ground(nodes_of(state), control)


def nodes_of(state: State) -> tuple[Node, ...]:
    """All members that have slots."""
    return tuple(
        Node(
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
