"""The part of a move that copies a tenant's rows and live executions.

The first round sends all rows, and each later one those that have changed. A row is read just before it is sent, so the
target's copy is consistent only after `finish`, when the source no longer changes.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import TYPE_CHECKING, Any, Final

import msgspec

from node.coordinator.state.row_movers import Conversion
from node.coordinator.state.state import State
from node.coordinator.state.tables import encode
from node.errors import Unavailable
from node.features.partitions.moves.parts import Move, MovePart
from node.features.partitions.tenant_files.numbers import execution_numbers
from node.features.partitions.tenant_files.payloads import moving_payloads
from node.features.partitions.tenant_state.changes import ChangedRows, RowKey
from node.features.partitions.tenant_state.movers import movers_of
from node.features.partitions.tenant_state.queries import CheckTenantFits, measure_tenant
from node.features.partitions.tenant_state.state import (
    Completion,
    ImportDefinitions,
    ImportRows,
    MissingData,
    PurgeRows,
    TableChanges,
)

if TYPE_CHECKING:
    from node.cluster.background import NodeContext
    from node.coordinator.coordinator import Coordinator

COMMAND_ROWS: Final = 500
"""The most rows in one import. Storing that many executions takes about 15 ms."""
PURGE_ROWS: Final = 200
"""The most rows in one purge. Deleting a sleeping execution needs several reads from disk."""
COMMAND_BYTES: Final = 256 * 1024
"""The size from which a command takes no further row."""
_TRIES_MAX: Final = 5
_QUERY_TIMEOUT_S: Final = 30.0


class _Batch:
    """The changes for one command."""

    def __init__(self) -> None:
        self.tables: dict[str, TableChanges] = {}
        self.count = 0
        self.plans: set[bytes] = set()
        self.unmapped: list[int] = []  # execution numbers that the target must assign first


class RowsPart(MovePart):
    """Copies the tenant's rows of all tables that have a `RowMover`."""

    def __init__(self, move: Move) -> None:
        super().__init__(move)
        self._state = move.leader.state
        self._movers = movers_of(self._state)
        self._numbers = execution_numbers(move)
        self._conversion = Conversion(move.clock_offset_s, self._target_number)
        self._changes = ChangedRows(self._state, move.tenant)
        self._has_scanned = False
        self._sent_plans: set[bytes] = set()

    def close(self) -> None:
        self._changes.close()

    async def copy(self) -> int:
        if self._has_scanned:
            await self._send_changes()
        else:
            await self._send_all()
        return self._changes.count()

    async def finish(self) -> None:
        assert self._has_scanned, "`copy` comes first"
        target = self.move.node.partitions.directory.partitions.get(self.move.target)
        counters = {
            name: count for name, mover in self._movers.items() if (count := mover.counter(self._state))
        }
        await self._send_changes(Completion(target.number if target is not None else 0, counters))

    async def _send_all(self) -> None:
        move = self.move
        check = CheckTenantFits(await measure_tenant(self._state, move.tenant))
        await move.node.partition_calls.query(move.target, check, timeout_s=_QUERY_TIMEOUT_S)
        await self._numbers.assign_new()
        async for keys in _scan(self._state, move.tenant, COMMAND_ROWS):
            await self._send(keys)
        self._has_scanned = True

    async def _send_changes(self, completion: Completion | None = None) -> None:
        keys = self._changes.take()
        if keys:
            await self._numbers.assign_new()  # Rows that refer to even newer numbers will be sent again.
        if keys or completion is not None:
            await self._send(keys, completion)

    async def _send(self, keys: list[RowKey], completion: Completion | None = None) -> None:
        """Send the current content of these rows. The last command carries the completion."""
        tries = done = 0
        while True:
            batch = self._read(keys[done : done + COMMAND_ROWS])
            if batch.unmapped:
                await self._numbers.assign(batch.unmapped)
                continue
            self._changes.record_sent(keys[done : done + batch.count])
            is_last = done + batch.count == len(keys)
            command = ImportRows(self.move.ticket, batch.tables, completion if is_last else None)
            await self._send_definitions(sorted(batch.plans - self._sent_plans))
            if missing := await self.move.send(command):
                await self._send_missing(msgspec.msgpack.decode(missing, type=MissingData))
                # If the rows were read again, those of a busy tenant would refer to even newer payloads.
                missing = await self.move.send(command)
            if not missing and is_last:
                return
            if not missing:
                tries, done = 0, done + batch.count
            elif (tries := tries + 1) >= _TRIES_MAX:
                raise Unavailable("the target does not retain the tenant's definitions and payloads")

    def _read(self, keys: Iterable[RowKey]) -> _Batch:
        """Convert and encode the first of these rows, until the batch is full."""
        batch, size = _Batch(), 0
        for name, key in keys:
            mover = self._movers[name]
            row = mover.get(self._state, key)
            changes = batch.tables.get(name) or batch.tables.setdefault(name, TableChanges([], []))
            if row is None:
                changes.deleted.append(key)
                size += len(encode(key))
            elif unmapped := [number for number in mover.numbers_of(row) if number not in self._numbers]:
                batch.unmapped += unmapped
            else:
                columns = mover.encode(key, mover.convert(row, self._conversion))
                changes.put.append(columns)
                batch.plans.update(mover.plans_of(row))
                size += len(encode(columns))
            batch.count += 1
            if size >= COMMAND_BYTES:
                break
        return batch

    def _target_number(self, number: int) -> int:
        return self._numbers[number] if number in self._numbers else self._numbers.floor(number)

    async def _send_missing(self, missing: MissingData) -> None:
        await self._send_definitions(missing.plans)
        if missing.lacks_payloads:
            await moving_payloads(self.move).send_new()

    async def _send_definitions(self, plans: list[bytes]) -> None:
        move, definitions, size = self.move, list[tuple[bytes, bytes, bytes]](), 0
        self._sent_plans.update(plans)
        for position, plan in enumerate(plans, 1):
            if (definition := self._state.definitions.get(plan)) is not None:
                definitions.append((plan, definition.payload, encode(definition.plan)))
                size += sum(map(len, definitions[-1]))
            if size >= COMMAND_BYTES or position == len(plans):
                await move.send(ImportDefinitions(move.ticket, definitions))
                definitions, size = [], 0

    @classmethod
    async def purge(cls, node: NodeContext, leader: Coordinator, tenant: str, epoch: int) -> None:
        async for found in _scan(leader.state, tenant, PURGE_ROWS):
            keys: dict[str, list[Any]] = {}
            for name, key in found:
                keys.setdefault(name, []).append(key)
            await leader.commands.propose(PurgeRows(tenant, epoch, keys), size=len(encode(keys)))


async def _scan(state: State, tenant: str, count_max: int) -> AsyncIterator[list[RowKey]]:
    """Yield the keys of all of a tenant's rows, at most `count_max` at a time."""
    keys: list[RowKey] = []
    for name, mover in movers_of(state).items():
        for page in mover.pages(state, tenant):
            keys += [(name, key) for key in page]
            while len(keys) >= count_max:
                yield keys[:count_max]
                del keys[:count_max]
            await asyncio.sleep(0)
    if keys:
        yield keys
