"""The requests to the leader of `default` that change the partition directory."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.partitions.directory import Partition
from node.cluster.rpc.queries import Mutation
from node.errors import Conflict, NotFound
from node.features.partitions.directory import state
from node.features.partitions.placement.background import PlacementPlanner

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class CreatePartitionMutation(Mutation[Partition], frozen=True, tag=511):
    """Chooses the first voters of a partition, and adds it. Raises `RequestInvalid` or `Conflict`."""

    allowed_callers = "any node"
    partition: Partition

    async def execute(self, leader: Coordinator, in_doubt: bool) -> Partition:
        if (found := state.find_partition(leader.state, self.partition.name)) is not None:
            if in_doubt:
                return found
            # The command checks this too, but `place` could first fail for a lack of nodes.
            raise Conflict(f"the partition {found.name} already exists")
        partition = await leader.singleton(PlacementPlanner).place(self.partition)
        created: Partition = await leader.commands.propose(state.CreatePartition(partition))
        return created


class DeletePartitionMutation(Mutation[None], frozen=True, tag=513):
    """Deletes a partition that has no tenants. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    name: str
    audit_log: str = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.commands.propose(state.DeletePartition(self.name, self.audit_log))
        except NotFound:
            if not in_doubt:
                raise
