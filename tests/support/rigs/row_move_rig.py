"""Moves a tenant's rows between two state machines, with the real parts and commands but without nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.coordinator.settings import Settings
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.row_movers import Conversion
from node.coordinator.state.state import State
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live import LiveStore
from node.coordinator.state.tables import OnDiskRows, encode
from node.errors import Conflict
from node.features import schema
from node.features.partitions.moves import state as moves
from node.features.partitions.moves.parts import ImportTicket, Move
from node.features.partitions.tenant_files.payloads import PayloadPart
from node.features.partitions.tenant_state.movers import movers_of
from node.features.partitions.tenant_state.part import RowsPart
from tests.unit.coordinator.plans import Machine

TARGET_NUMBER = 7


def commit(machine: Machine, command: c.Command) -> Any:
    """Apply one command from its encoded form, check the invariants, and return its result or raise `Conflict`."""
    batch = schema().decode(c.encode(c.Batch(machine.now, 0.5, 0, [command], [])))
    fx = machine.fx = apply(machine.state, batch)
    check_invariants(machine.state)
    assert not any([fx.ready, fx.timers, fx.finished, fx.letters, fx.workflows, fx.moves])
    if isinstance(fx.answers[0], CommandRefused):
        raise Conflict(fx.answers[0].message)
    return fx.answers[0]


class Disk:
    """The `live.db` of a state machine that has not been flushed yet. Waiting executions fall asleep at each flush."""

    def __init__(self, path: Path, machine: Machine) -> None:
        self._path, self._machine, self._accepted = path, machine, 0
        self._store = LiveStore(path, schema())
        machine.state.executions.sleeping.reader = self._store.reader.read
        for rows in self._on_disk():
            rows.use_reader(self._store.reader.read)

    def _on_disk(self) -> list[OnDiskRows]:
        return [rows for rows in self._machine.state.more.values() if isinstance(rows, OnDiskRows)]

    def flush(self) -> None:
        state = self._machine.state
        job = FlushJob(
            state, index=1, term=1, ended=[], accepted_before=self._accepted, should_sleep=lambda _: True
        )
        self._accepted = state.accepted
        assert job.encode_some(state, count_max=1 << 30)
        self._store.write(job)
        for rows in self._on_disk():
            rows.flushed()
        for x in state.executions.sleeping.end_flush(job.sleeping, state.changed):
            state.evict(x)

    def restarted(self) -> State:
        """Flush, and return the state that a restart would load."""
        self.flush()
        state = self._store.load()[0]
        check_invariants(state)
        return state

    def close(self) -> None:
        self._store.close()


def rows_of(state: State, tenant: str, clock_offset_s: float = 0.0) -> dict[str, list[Any]]:
    """Return a tenant's rows by table. Execution numbers are replaced by their ranks among the live executions."""
    numbers = [x.number for x in state.executions.values() if x.tenant == tenant]
    conversion = Conversion(clock_offset_s, lambda number: 1 + sum(each < number for each in numbers))
    found = {}
    for name, mover in movers_of(state).items():
        keys = sorted(key for page in mover.pages(state, tenant) for key in page)
        rows = [mover.convert(mover.get(state, key), conversion) for key in keys]
        for x in rows if name == "executions" else ():
            x.recording = min(x.recording, 1)  # That of a retried execution is not ordered without a history.
        if rows and name != "old_copies":  # The target adds the source to that table.
            found[name] = [mover.decode(mover.encode(*each)) for each in zip(keys, rows, strict=True)]
    return found


async def _nothing(*_: Any) -> list[Any]:
    return []


async def _no_chunks(*_: Any) -> Any:
    for chunk in ():
        yield chunk


def _leader(machine: Machine, after_command: Callable[[], None]) -> Any:
    async def propose(command: c.Command, size: int = 0) -> None:
        commit(machine, command)
        after_command()

    stores = SimpleNamespace(is_complete=True, all_ended_in_memory=tuple, query_history=_nothing)
    return SimpleNamespace(
        state=machine.state, settings=Settings(), stores=stores, commands=SimpleNamespace(propose=propose)
    )


class RowMove:
    """One attempt of a move. `meanwhile` runs after each command, until the tenant is closed."""

    def __init__(
        self,
        source: Machine,
        target: Machine,
        tenant: str,
        *,
        epoch: int = 1,
        meanwhile: Callable[[], None] = lambda: None,
    ) -> None:
        self.source, self.target, self.tenant, self.epoch = source, target, tenant, epoch
        self.clock_offset_s = target.now - source.now
        self.sent: list[c.Command] = []
        self._meanwhile = meanwhile
        commit(source, moves.StartDeparture(tenant, epoch, "target"))
        commit(target, moves.BeginImport(tenant, epoch, "source", self.clock_offset_s))
        directory = SimpleNamespace(partitions={"target": SimpleNamespace(number=TARGET_NUMBER + epoch - 1)})
        self._node: Any = SimpleNamespace(
            partitions=SimpleNamespace(directory=directory),
            partition_calls=SimpleNamespace(
                query=lambda _, query, timeout_s: query.execute(_leader(target, meanwhile))
            ),
            payloads=SimpleNamespace(read=_no_chunks),
        )
        leader = _leader(source, meanwhile)
        move = Move(tenant, epoch, "target", self.clock_offset_s, self._node, leader, self.send)
        self._parts = PayloadPart(move), RowsPart(move)

    async def send(self, *commands: Any) -> bytes:
        for command in commands:
            self.sent.append(
                replace(command, ticket=ImportTicket(self.tenant, self.epoch, len(self.sent) + 1))
            )
            self.target.now = max(self.target.now, self.source.now + self.clock_offset_s)
            result = commit(self.target, self.sent[-1])
        self._meanwhile()
        return result

    def copy(self) -> int:
        """Run one round, and return the number of rows that remain."""
        return sum(asyncio.run(part.copy()) for part in self._parts)

    def finish(self) -> None:
        """Close the tenant at the source, send the remainder, and open it at the target."""
        self._meanwhile = lambda: None
        commit(self.source, moves.CloseTenant(self.tenant, self.epoch, []))
        for part in self._parts:
            asyncio.run(part.finish())
            part.close()
        commit(self.target, moves.OpenTenant(self.tenant, self.epoch, len(self.sent), []))
        commit(self.source, moves.ReleaseTenant(self.tenant, self.epoch, len(encode(self.sent))))
        commit(self.source, moves.RecordDelivery(self.tenant, self.epoch))

    def refuse(self) -> None:
        """End the attempt before the tenant is closed."""
        for part in self._parts:
            part.close()
        commit(self.source, moves.CancelDeparture(self.tenant, self.epoch, "abandoned", ""))
        commit(self.target, moves.RefuseTenant(self.tenant, self.epoch))

    def purge(self, machine: Machine, after_command: Callable[[], None] = lambda: None) -> None:
        """Delete the tenant from the source after `finish`, or from the target after `refuse`."""
        for kind in (RowsPart, PayloadPart):
            asyncio.run(kind.purge(self._node, _leader(machine, after_command), self.tenant, self.epoch))
        commit(machine, moves.RecordPurge(self.tenant, self.epoch))

    def run(self) -> None:
        """Complete the whole move."""
        self.copy()
        self.finish()
        self.purge(self.source)
