"""A model of the part that copies a tenant's rows. It knows only executions, their timers, and idempotency keys."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from node.coordinator.state.executions.execution import decode_execution, encode_execution
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.state import DedupeRecord
from node.features.partitions.moves.parts import ImportCommand, Move, MovePart
from node.features.partitions.moves.state import MoveCommand


class ImportRows(ImportCommand, frozen=True):
    """Write executions and keys. None deletes an execution that has ended."""

    executions: dict[str, bytes | None]
    keys: dict[tuple[str, str], DedupeRecord]

    def write(self, at: Any) -> None:
        state = at.state
        for id, row in self.executions.items():
            state.executions.awake.pop(id, None)
            if row is not None:
                x = decode_execution(row)
                for attempt in (each for scope in scopes_of(x) for each in scope.attempts.values()):
                    attempt.due += attempt.due and self.clock_offset_s(at)
                state.add_loaded(x)
        for key, record in self.keys.items():
            state.dedupe[key] = replace(record, at=record.at + self.clock_offset_s(at))


class RowsPart(MovePart):
    """Sends whatever differs from what it has sent before."""

    def __init__(self, move: Move) -> None:
        super().__init__(move)
        self._executions: dict[str, bytes | None] = {}
        self._keys: set[tuple[str, str]] = set()

    def keys(self) -> dict[tuple[str, str], DedupeRecord]:
        return dict(self.move.leader.state.dedupe)

    async def copy(self) -> int:
        now = {id: encode_execution(x) for id, x in self.move.leader.state.executions.awake.items()}
        changed = {
            id: now.get(id) for id in self._executions | now if now.get(id) != self._executions.get(id)
        }
        keys = {key: record for key, record in self.keys().items() if key not in self._keys}
        self._executions |= changed
        self._keys |= keys.keys()
        await self.move.send(
            ImportRows(self.move.ticket, changed, {}), ImportRows(self.move.ticket, {}, keys)
        )
        return 0

    async def finish(self) -> None:
        await self.copy()


class PurgeRows(MoveCommand, frozen=True):
    """Delete the rows of a tenant that has been released or refused."""

    def apply(self, at: Any) -> None:
        state, home = at.state, at.state.tenant_homes[self.tenant]
        if home.epoch == self.epoch and home.phase in ("released", "refused"):
            state.executions.awake.clear()
            for key in list(state.dedupe):
                del state.dedupe[key]
            state.dedupe_order.clear()
            state.granted.clear()
