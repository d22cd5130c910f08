"""The requests with which a node has the leader of `default` adopt a staged partition."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.partitions.directory import Partition, TenantPlacement
from node.cluster.rpc.queries import Mutation
from node.features.partitions.recovery.state import AdoptPartition, StartAdoptedPartition

if TYPE_CHECKING:
    from node.coordinator.interface.leader import Coordinator


class AdoptPartitionMutation(Mutation[None], frozen=True, tag=602):
    """Proposes `AdoptPartition`. Raises `Conflict` if the directory has changed."""

    partition: Partition
    placements: dict[str, tuple[TenantPlacement, TenantPlacement]]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(AdoptPartition(self.partition, self.placements))


class StartAdoptedPartitionMutation(Mutation[None], frozen=True, tag=603):
    """Proposes `StartAdoptedPartition`."""

    number: int

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(StartAdoptedPartition(self.number))
