"""Checks the successors that wait to move to another version, and proposes their moves. Only the leader does this.

Such executions never sleep, so a new leader finds all of them in memory.
"""

from __future__ import annotations

import asyncio
import logging
from itertools import islice
from typing import Final

from node.coordinator.coordinator import Coordinator
from node.coordinator.state.tables import encode
from node.errors import ThaiyyalError
from node.features.workflows.migrations.execution_move import pending_version
from node.features.workflows.migrations.preparation import MigrationPreparer
from node.features.workflows.migrations.reasons import CannotMigrate, MigrationFinding
from node.features.workflows.migrations.restart_moves import SUCCESSOR_TIMERS, plan_of
from node.features.workflows.migrations.state import MigrationItem, MoveSuccessors
from node.supervision.supervisor import report_fault

log = logging.getLogger(__name__)

_BATCH_SIZE_MAX: Final = 16
_RETRY_S: Final = 0.5
_Target = tuple[str, str, int]  # (tenant, workflow, version)


class RestartMover:
    """Has one queue for each target version, so that the slow validators of one workflow delay no other."""

    def __init__(self, leader: Coordinator) -> None:
        self._leader = leader
        self._queues: dict[_Target, dict[str, None]] = {}
        self._new_targets = asyncio.Queue[_Target]()
        leader.leader.timers.listeners[SUCCESSOR_TIMERS] = self._add
        leader.leader.on_leadership_change.append(lambda _: self._add([]))
        self._add([])

    def _add(self, ids: list[str]) -> None:
        """Queue these executions if they wait for a move. An empty list stands for all executions."""
        awake = self._leader.state.executions.awake if self._leader.is_leading else {}
        for x in filter(None, map(awake.get, ids)) if ids else awake.values():
            if version := pending_version(x):
                if (target := (x.tenant, x.workflow_id, version)) not in self._queues:
                    self._new_targets.put_nowait(target)
                self._queues.setdefault(target, {})[x.id] = None

    async def run(self) -> None:
        """Move successors until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                tasks.create_task(self._drain(await self._new_targets.get()))

    async def _drain(self, target: _Target) -> None:
        leader, queue, preparer = self._leader, self._queues[target], None
        while queue and leader.is_leading and leader.serves(target[0]):
            plan = plan_of(leader.state, *target)
            if preparer is None or preparer.target != plan:
                preparer = None if plan is None else MigrationPreparer(leader, plan)
            ids = list(islice(queue, _BATCH_SIZE_MAX))
            command = MoveSuccessors(target[0], target[2], plan or b"", {}, [])
            for id in ids:
                await self._add_item(command, preparer, id)
            try:
                await leader.commands.propose(command, size=len(encode(command)))
            except ThaiyyalError:
                await asyncio.sleep(_RETRY_S)
                continue
            for id in ids:
                del queue[id]
        del self._queues[target]

    async def _add_item(self, command: MoveSuccessors, preparer: MigrationPreparer | None, id: str) -> None:
        x = self._leader.state.executions.awake.get(id)
        if x is None or pending_version(x) != command.version:
            return
        number, inputs, refusal = x.number, None, None
        try:
            if preparer is None:
                raise CannotMigrate("version_deleted")
            x, versions, inputs, _ = await preparer.prepare_successor(x)
            command.bridges[x.plan] = versions.diff
        except CannotMigrate as error:
            refusal = error.finding
        except Exception as error:  # The execution must not wait forever.
            report_fault(error)
            log.exception(
                "a restart failed to migrate", extra={"event": "migrations.failed", "execution_id": id}
            )
            refusal = MigrationFinding("move_failed")
        command.successors.append(MigrationItem(id, number, inputs, refusal))
