"""Copies a tenant's payloads to another partition.

The target commits each payload's row first, then stores the chunks on a majority of its voters, and then marks the
payload as stored. This is the order of an upload (node/cluster/payloads/service.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from node.cluster.background import NodeContext
from node.cluster.payloads import wire
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.run import commands as c
from node.coordinator.state.tables import encode
from node.errors import NotFound, Unavailable
from node.features.partitions.moves.parts import Move, MovePart
from node.features.partitions.moves.wire import COMMIT
from node.features.partitions.tenant_files.state import ImportPayloads, MovedPayload, PurgePayloads

_ROWS_PER_COMMAND: Final = 250  # The row of the largest payload has about 2 KB.
_TRANSFERS_MAX: Final = 12
_CALL_TIMEOUT_S: Final = 30.0


class PayloadPart(MovePart):
    """Copies the stored payloads and their retention times. It runs before the parts that refer to payloads."""

    async def copy(self) -> int:
        return await moving_payloads(self.move).send_new()

    async def finish(self) -> None:
        await moving_payloads(self.move).send_new()

    @classmethod
    async def purge(cls, node: NodeContext, leader: Coordinator, tenant: str, epoch: int) -> None:
        names = list(await _payloads_of(leader, tenant))
        for at in range(0, len(names), _ROWS_PER_COMMAND):
            batch = names[at : at + _ROWS_PER_COMMAND]
            await leader.commands.propose(PurgePayloads(tenant, epoch, batch), size=sum(map(len, batch)))


class MovingPayloads:
    """Tracks the payloads that the target has, for one attempt of a move."""

    def __init__(self, move: Move) -> None:
        self._move = move
        self._sent: dict[bytes, float] = {}  # with their `keep_until`

    async def send_new(self) -> int:
        """Send the payloads that are new, changed or deleted, and return the number of new ones."""
        move, sent = self._move, self._sent
        found = await _payloads_of(move.leader, move.tenant)
        changed = [name for name, row in found.items() if row.stored and sent.get(name) != row.keep_until]
        dropped, count = list(sent.keys() - found.keys()), 0
        for at in range(0, max(len(changed), len(dropped)), _ROWS_PER_COMMAND):
            batch = {name: found[name] for name in changed[at : at + _ROWS_PER_COMMAND]}
            gone = dropped[at : at + _ROWS_PER_COMMAND]
            if new := [name for name in batch if name not in sent]:
                pins = [msgspec.structs.replace(batch[name], stored=False) for name in new]
                await move.send(ImportPayloads(move.ticket, pins, []))
                gone += await self._send_chunks(new)
                count += len(new)
            for name in gone:
                batch.pop(name, None)
                sent.pop(name, None)
            await move.send(ImportPayloads(move.ticket, list(batch.values()), gone))
            sent.update({name: row.keep_until for name, row in batch.items()})
        return count

    async def _send_chunks(self, names: Sequence[bytes]) -> list[bytes]:
        """Send the chunks of several payloads at a time. Return those that were deleted meanwhile."""
        move, waiting, gone = self._move, iter(names), []

        async def send() -> None:
            for name in waiting:
                try:
                    await _spread(move.node, move.target, move.tenant, name)
                except NotFound, Unavailable:
                    if name in move.leader.state.payloads.rows:
                        raise
                    gone.append(name)

        try:
            async with asyncio.TaskGroup() as transfers:
                for _ in range(_TRANSFERS_MAX):
                    transfers.create_task(send(), name="partitions.payloads")
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        return gone


def moving_payloads(move: Move) -> MovingPayloads:
    """Return the tracker that all parts of this attempt share."""
    return move.singleton(MovingPayloads)


async def copy_payloads(
    node: NodeContext, leader: Coordinator, target: str, tenant: str, names: Iterable[bytes]
) -> None:
    """Store payloads in a partition that already serves their tenant. Unknown ones are skipped.

    This is for the results of tasks that ended at the source after `Close`. Raises `ThaiyyalError`.
    """
    keep_s = node.payloads.settings.keep_s
    for name in names:
        row = leader.state.payloads.rows.get(name)
        if row is None or not row.stored or row.tenant != tenant:
            continue
        pin = encode([c.PinMovedPayload(tenant, row.size, row.head, row.chunks)])
        if not await node.partition_calls.call(target, COMMIT, pin, timeout_s=_CALL_TIMEOUT_S):
            stored = wire.encode(wire.StoredCall(name, keep_s, await _spread(node, target, tenant, name)))
            await node.partition_calls.call(target, wire.STORED, stored, timeout_s=_CALL_TIMEOUT_S)


async def _spread(node: NodeContext, target: str, tenant: str, name: bytes) -> list[str]:
    """Store each chunk on a majority of the target's voters, and return the voters that have any."""
    holders: set[str] = set()
    async for chunk in node.payloads.read(name, tenant):
        response = await node.partition_calls.call(
            target, wire.SPREAD, name + chunk, timeout_s=_CALL_TIMEOUT_S
        )
        holders |= msgspec.msgpack.decode(response, type=set[str])
    return sorted(holders)


async def _payloads_of(leader: Coordinator, tenant: str) -> dict[bytes, MovedPayload]:
    table = leader.state.payloads
    return {
        name: MovedPayload(row.size, row.head, row.chunks, row.keep_until, row.stored)
        async for name in scan_in_chunks(table.rows if tenant in table.bytes_of else ())
        if (row := table.rows.get(name)) is not None and row.tenant == tenant
    }
