"""The requests to the leader of `default` that change the partition directory."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from node.cluster.partitions.directory import Partition, TenantPlacement
from node.cluster.rpc.queries import Mutation
from node.errors import Conflict, NotFound
from node.features.partitions.directory import state
from node.sites import site_of

if TYPE_CHECKING:
    from node.coordinator.interface.leader import Coordinator


class CreatePartitionMutation(Mutation[Partition], frozen=True, tag=511):
    """Chooses the node that starts a partition's log, and adds the partition. Raises `Conflict`."""

    allowed_callers = "any node"
    partition: Partition

    async def execute(self, leader: Coordinator, in_doubt: bool) -> Partition:
        if in_doubt and (found := state.find_partition(leader.state, self.partition.name)) is not None:
            return found
        partition = replace(self.partition, founder=_choose_founder(leader, self.partition))
        created: Partition = await leader.commands.propose(state.CreatePartition(partition))
        return created


def _choose_founder(leader: Coordinator, partition: Partition) -> str:
    """Return a live node that may lead the partition. Successive partitions get different nodes."""
    candidates = sorted(
        member.id
        for member in leader.state.membership.members.values()
        if member.up
        and member.role == "voter"
        and not member.draining
        and not (site := site_of(member.labels)).is_witness
        and partition.allows(site.region)
        and partition.home in ("", site.region)
    )
    if not candidates:
        raise Conflict(f"no live node with the voter role can lead the partition {partition.name}")
    return candidates[len(state.PARTITIONS.of(leader.state)) % len(candidates)]


class DeletePartitionMutation(Mutation[None], frozen=True, tag=513):
    """Deletes a partition that has no tenants. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.commands.propose(state.DeletePartition(self.name))
        except NotFound:
            if not in_doubt:
                raise


class PlaceNewTenantMutation(Mutation[TenantPlacement], frozen=True, tag=514):
    """Assigns a tenant without data to a partition. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    name: str
    partition: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> TenantPlacement:
        placed: TenantPlacement = await leader.commands.propose(
            state.PlaceNewTenant(self.name, self.partition)
        )
        return placed
