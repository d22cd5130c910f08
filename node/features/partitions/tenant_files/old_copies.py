"""Finds out when other partitions have erased their copies of this partition's tenants. Erasures wait for that."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

from node.cluster.background import NodeContext
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.rpc.wire import decoded, encode
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.cluster.moved_history import MOVED_HISTORY, OLD_COPIES
from node.errors import NotLeader, ThaiyyalError
from node.features.partitions.moves.state import DEPARTURES, RUNNING_PHASES
from node.features.partitions.tenant_files.state import ForgetOldCopy
from node.system.beat import until_beat

ERASED: Final = "partitions.erased_tenants"
"""Takes a list of tenants, and returns those of which no node has a copy in the called partition."""
_POLL_S: Final = 2.0
_CALL_S: Final = 5.0
_TENANTS_MAX: Final = 1000  # in one call


class OldCopyTracker:
    """Polls the partitions in `OLD_COPIES` while this node leads, and responds to the polls of other leaders."""

    def __init__(self, node: NodeContext, leader: Coordinator) -> None:
        self._node = node
        self._leader = leader
        node.calls.serve(ERASED, self._serve_erased)

    async def run(self) -> None:
        """Forget the copies that have been erased, until cancelled."""
        while True:
            await self._leader.wait_leading()
            if OLD_COPIES.of(self._leader.state):
                await self._poll()
            await until_beat(_POLL_S)

    async def _poll(self) -> None:
        state, copies = self._leader.state, dict[str, dict[str, int]]()
        for (tenant, partition), copy in OLD_COPIES.of(state).items():
            departure = DEPARTURES.of(state).get(tenant)
            if self._leader.serves(tenant) and (departure is None or departure.phase not in RUNNING_PHASES):
                copies.setdefault(partition, {})[tenant] = copy.epoch
        await asyncio.gather(*(self._poll_partition(*each) for each in copies.items()))

    async def _poll_partition(self, partition: str, epochs: dict[str, int]) -> None:
        node, directory, tenants = self._node, self._node.partitions.directory, list(epochs)[:_TENANTS_MAX]
        with contextlib.suppress(ThaiyyalError):  # The next poll tries again.
            if partition not in (DEFAULT_PARTITION, *directory.partitions):
                # The partition has been deleted, unless this copy of the directory is older than the move.
                tenants = [
                    each for each in tenants if directory.placement_of(each).move_epoch >= epochs[each]
                ]
            elif partition != node.partition.name:
                response = await node.partition_calls.call(
                    partition, ERASED, encode(tenants), timeout_s=_CALL_S
                )
                tenants = decoded(response, list[str])
            for tenant in tenants:
                await self._leader.commands.propose(ForgetOldCopy(tenant, partition, epochs[tenant]))

    async def _serve_erased(self, sender: str, payload: bytes) -> bytes:
        leader = self._leader
        await leader.commands.read_barrier()
        if not leader.is_leading:
            raise NotLeader("this node is not the leader")
        homes, purges = leader.state.tenant_homes, MOVED_HISTORY.of(leader.state)
        purged_below = self._node.control().purged_below()
        return encode(
            [
                tenant
                for tenant in decoded(payload, list[str])
                if tenant not in homes
                or (homes[tenant].is_purged and purges[tenant].purged_up_to < purged_below)
            ]
        )
