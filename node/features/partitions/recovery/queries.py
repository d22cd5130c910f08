"""The requests to the leader of `default` that adopt a staged partition, and delay moves for a backup."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.partitions.directory import Partition, TenantPlacement
from node.cluster.rpc.queries import Mutation, Query
from node.features.partitions.recovery.state import AdoptPartition, StartAdoptedPartition

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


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


class DelayMoves(Query[None], frozen=True, tag=3):
    """Makes the current leader start no move from or to these partitions for a time. 0 ends the delay."""

    method = "engine.tenant_moves"
    allowed_callers = "any node"
    partitions: tuple[str, ...]
    seconds: float

    async def execute(self, leader: Coordinator) -> None:
        delays, now = leader.singleton(_delays), leader.clock.monotonic()
        delays[self.partitions] = now + self.seconds
        for names in [names for names, until in delays.items() if until <= now]:
            del delays[names]


def awaiting_backup(leader: Coordinator) -> set[str]:
    """Return the partitions whose moves are delayed."""
    now = leader.clock.monotonic()
    return {name for names, until in leader.singleton(_delays).items() if until > now for name in names}


def _delays(leader: Coordinator) -> dict[tuple[str, ...], float]:
    return {}
