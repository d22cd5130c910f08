"""Connects the driver of moves to a node's coordinator, its peers and the parts that copy data."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from node.authorization.caller import ANY_EPOCH, DEFAULT_TENANT, NODE_SUBJECT, Caller
from node.cluster.background import NodeContext
from node.cluster.partitions.directory import Directory
from node.coordinator.state.commands import Command
from node.coordinator.state.state import State
from node.coordinator.state.tables import encode
from node.errors import StorageFull
from node.features.partitions.moves import wire
from node.features.partitions.moves.parts import ImportCommand, ImportSender, ImportTicket, Move, MovePart
from node.features.partitions.moves.state import CloseTenant, MoveCommand
from node.features.partitions.tenant_files.parts import HistoryPart, PayloadPart, ServiceDataPart
from node.features.partitions.tenant_state.part import RowsPart

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


COPY_ORDER: Final[tuple[type[MovePart], ...]] = (PayloadPart, RowsPart, HistoryPart, ServiceDataPart)
"""All parts. A kind of data that none of them copies is lost in a move."""
PURGE_ORDER: Final[tuple[type[MovePart], ...]] = (RowsPart, PayloadPart, HistoryPart)
"""Payloads follow the rows that refer to them. `HistoryPart` comes last, because it starts the scrub of the disks."""

CALL_S: Final = 10.0
DRAIN_S: Final = 0.2
"""The time that running tasks get to end before the tenant is closed. The outcomes of the others are relayed."""

_NODE: Final = Caller(NODE_SUBJECT, DEFAULT_TENANT, "admin", "none", everywhere=True, epoch=ANY_EPOCH)


async def propose(leader: Coordinator, command: Command) -> bytes:
    """Commit a command of a move. A step of the protocol gets a caller, so that it is audited."""
    caller = _NODE if isinstance(command, MoveCommand) else None
    return await leader.commands.propose(command, size=len(encode(command)), caller=caller) or b""


class NodeEnvironment:
    """Implements `MoveEnvironment` for one partition on a node."""

    def __init__(self, node: NodeContext, leader: Coordinator) -> None:
        self._node = node
        self._leader = leader

    @property
    def partition(self) -> str:
        """See `MoveEnvironment`, as for all methods of this class."""
        return self._node.partition.name

    @property
    def state(self) -> State:
        return self._leader.state

    @property
    def directory(self) -> Directory:
        return self._node.partitions.directory

    def now(self) -> float:
        return self._leader.cluster_clock.now()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def propose(self, command: Command) -> None:
        await propose(self._leader, command)

    async def commit_in(self, partition: str, commands: Sequence[Command]) -> bytes:
        return await self._node.partition_calls.call(
            partition, wire.COMMIT, encode(commands), timeout_s=CALL_S
        )

    async def time_in(self, partition: str) -> float:
        found = await wire.inspect(self._node.partition_calls, partition, timeout_s=CALL_S)
        if found.storage_problem:
            raise StorageFull(f"the partition {partition} lacks disk space: {found.storage_problem}")
        return found.now

    def create_parts(
        self, ticket: ImportTicket, target: str, offset_s: float, send: ImportSender
    ) -> list[MovePart]:
        lock = asyncio.Lock()

        async def send_in_turn(*commands: ImportCommand) -> bytes:
            async with lock:
                return await send(*commands)

        move = Move(ticket.tenant, ticket.epoch, target, offset_s, self._node, self._leader, send_in_turn)
        return [kind(move) for kind in COPY_ORDER]

    async def close_tenant(self, tenant: str, epoch: int) -> None:
        handover = self._leader.leader.handover
        try:
            await handover.drain(tenant, DRAIN_S)
        except asyncio.CancelledError:
            handover.unpause(tenant)
            raise
        # The list is complete only for as long as the pause lasts, so a cancellation must not end the pause.
        closing = asyncio.ensure_future(
            self.propose(CloseTenant(tenant, epoch, handover.running_attempts(tenant)))
        )
        closing.add_done_callback(lambda _: handover.unpause(tenant))
        await asyncio.shield(closing)

    async def complete_parts(self, tenant: str, epoch: int, target: str) -> None:
        for kind in COPY_ORDER:
            await kind.complete(self._node, self._leader, tenant, epoch, target)

    async def purge_parts(self, tenant: str, epoch: int) -> None:
        for kind in PURGE_ORDER:
            await kind.purge(self._node, self._leader, tenant, epoch)
