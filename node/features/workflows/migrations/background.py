"""Runs migrations on the leader, a few executions per log entry, with pauses for other work.

A new leader can rebuild everything here from the state.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from itertools import islice
from typing import Final, Self

from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.commands import Command
from node.coordinator.state.tables import encode
from node.errors import ThaiyyalError
from node.features.workflows.migrations.preparation import MigrationPreparer, pending_executions
from node.features.workflows.migrations.reasons import CannotMigrate
from node.features.workflows.migrations.restart_mover import RestartMover
from node.features.workflows.migrations.state import (
    MIGRATIONS,
    PROGRESS,
    RUNNING,
    ClearMigration,
    EndMigration,
    Migration,
    MigrationItem,
    MigrationKey,
    MoveExecutions,
    migration_held_max,
    paused_by,
    progress_of,
    slice_of,
    target_of,
)
from node.supervision.supervisor import report_fault

log = logging.getLogger(__name__)

BATCH_SIZE_MAX, WORK_MAX = 8, 500
"""The limits for one log entry: executions, and their steps plus history entries. This is about 1 ms per replica."""
PAUSE_FACTOR, PAUSE_S_MAX = 2.0, 0.1
"""The pause after an entry, as a multiple of its duration, and its cap. See benchmarks/features/migrations.py."""
POLL_INTERVAL_S: Final = 0.05
"""The interval between checks of paused executions."""
RETRY_S: Final = 0.5
_QUEUED_MAX: Final = 2000


class Migrator(BackgroundService):
    """Owns the queues of executions that are waiting to migrate."""

    skip_on_witness = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service for a node."""
        return cls(node.coordinator)

    def __init__(self, coordinator: Coordinator | None) -> None:
        """Create the migrator. `coordinator` is None on nodes that never lead."""
        self._coordinator = coordinator
        self._wake = asyncio.Event()
        self._queues: dict[MigrationKey, _MigrationQueue] = {}
        self._restarts = None if coordinator is None else RestartMover(coordinator)
        if coordinator is not None:
            coordinator.leader.timers.listeners[MIGRATIONS.name] = lambda _: self._wake.set()
            coordinator.leader.on_leadership_change.append(lambda _: self._wake.set())
            self._wake.set()

    async def run(self) -> None:
        """Advance the running migrations, and move restarted executions, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            if self._restarts is not None:
                tasks.create_task(self._restarts.run())
            await self._run_migrations()

    async def _run_migrations(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            leader = self._coordinator
            assert leader is not None, "nothing else wakes it"
            rows = MIGRATIONS.of(leader.state).items() if leader.is_leading else ()
            self._queues = {
                key: self._queues.get(key) or _MigrationQueue(leader, key)
                for key, row in rows
                if row.status == RUNNING and leader.serves(key[0])
            }
            while leader.is_leading and not self._wake.is_set():
                ended = next(
                    (
                        key[:2]
                        for key in PROGRESS.of(leader.state)
                        if leader.serves(key[0]) and not _is_running(leader, key[:2])
                    ),
                    None,
                )
                if ended is not None:  # Clean up first: the next migration may pause the same executions.
                    await _propose(leader, ClearMigration(*ended))
                elif not self._queues:
                    break
                elif not any([await self._advance(leader, key) for key in list(self._queues)]):
                    await asyncio.sleep(POLL_INTERVAL_S)

    async def _advance(self, leader: Coordinator, key: MigrationKey) -> bool:
        """Propose the migration's next command. Return False if there was nothing to do."""
        if not _is_running(leader, key):
            del self._queues[key]
            return True
        row, started_at = MIGRATIONS.of(leader.state)[key], leader.clock.monotonic()
        try:
            command = await self._queues[key].next_command(row)
        except Exception as error:  # The other migrations continue.
            report_fault(error)
            log.exception("a migration failed", extra={"event": "migrations.failed", "migration": row.id})
            command = EndMigration(
                key[0], row.workflow_id, row.id, "an unexpected error occurred; see the leader's log"
            )
        if command is None:
            return False
        await _propose(leader, command)
        await asyncio.sleep(min(PAUSE_FACTOR * (leader.clock.monotonic() - started_at), PAUSE_S_MAX))
        return True


def _is_running(leader: Coordinator, key: MigrationKey) -> bool:
    row = MIGRATIONS.of(leader.state).get(key)
    return row is not None and row.status == RUNNING and leader.serves(key[0])


async def _propose(leader: Coordinator, command: Command) -> None:
    """Propose a command, and pause if that fails. The state shows whether it took effect."""
    try:
        await leader.commands.propose(command, size=len(encode(command)))
    except ThaiyyalError:
        await asyncio.sleep(RETRY_S)


class _MigrationQueue:
    """The executions that one migration has yet to move."""

    def __init__(self, leader: Coordinator, key: MigrationKey) -> None:
        self._leader, self._tenant = leader, key[0]
        self._waiting: deque[tuple[int, str]] = deque()  # the next few, as (number, ID)
        self._read_up_to = 0
        self._preparer: MigrationPreparer | None = None

    async def next_command(self, row: Migration) -> MoveExecutions | EndMigration | None:
        leader, tenant = self._leader, self._tenant
        if row.outcome:
            return EndMigration(tenant, row.workflow_id, row.id, row.outcome)
        await self._refill(row)
        paused = paused_by(leader.state, (tenant, row.id))
        if not self._waiting and not paused:
            return EndMigration(tenant, row.workflow_id, row.id, "")
        target = target_of(leader.state, tenant, row)
        if target is None:
            return EndMigration(tenant, row.workflow_id, row.id, f"version {row.to_version} was deleted")
        if self._preparer is None or self._preparer.target != target:
            self._preparer = MigrationPreparer(leader, target)
        capacity = min(migration_held_max - len(paused), BATCH_SIZE_MAX)
        due = [*self._ready_paused(paused), *islice(self._waiting, capacity)][:BATCH_SIZE_MAX]
        return await self._build_batch(row, self._preparer, due) if due else None

    async def _refill(self, row: Migration) -> None:
        """Remove the executions that have had their turn, and read further ones if none is left."""
        progress = progress_of(self._leader.state, (self._tenant, row.id))
        after = {at: each.after for at, each in progress.items()}
        while self._waiting and self._waiting[0][0] <= after.get(slice_of(self._waiting[0][1]), 0):
            self._waiting.popleft()
        if self._waiting or self._read_up_to >= row.up_to:
            return
        async for x in pending_executions(self._leader, self._tenant, row, beyond=self._read_up_to):
            if x.number > after.get(slice_of(x.id), 0):
                self._waiting.append((x.number, x.id))
            if len(self._waiting) == _QUEUED_MAX:
                self._read_up_to = x.number
                return
        self._read_up_to = row.up_to

    def _ready_paused(self, paused: dict[str, float]) -> list[tuple[int, str]]:
        """Return (number, ID) of the paused executions that need not or may not wait any longer.

        The number is 0 if the execution has ended.
        """
        now, found = self._leader.cluster_clock.now(), []
        for id, until in paused.items():
            x = self._leader.state.executions.get(id)
            if x is None or not x.is_migrating:
                found.append((0, id))
            elif not x.active or x.ending or until <= now:
                found.append((x.number, id))
        return found

    async def _build_batch(
        self, row: Migration, preparer: MigrationPreparer, due: list[tuple[int, str]]
    ) -> MoveExecutions:
        command, work = MoveExecutions(self._tenant, row.id, preparer.target, {}, []), 0
        for number, id in due:
            try:
                found = await preparer.prepare_for(row, id)
            except CannotMigrate as error:
                command.turns.append(MigrationItem(id, number, refusal=error.finding))
                continue
            command.turns.append(
                MigrationItem(id, number, found and found.inputs, replayed=found and found.replayed)
            )
            if found is not None:
                x, versions, inputs, _ = found
                command.bridges[x.plan] = versions.diff
                work += len(x.journal) + len(versions.new.ids) + len(encode(inputs)) // 100
                if work >= WORK_MAX:
                    break
        return command
