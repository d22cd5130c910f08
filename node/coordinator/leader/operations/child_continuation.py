"""Reads the records of ended children whose parents have retried them, and proposes to continue them."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Iterable
from typing import Final

from node.coordinator.leader.admission.deferred_starts import DeferredStarts
from node.coordinator.leader.command_log import CommandLog
from node.coordinator.leader.leadership import Leadership
from node.coordinator.leader.operations.handler import OperationHandler
from node.coordinator.leader.reads.execution_reads import ExecutionReader
from node.coordinator.leader.versions.definition_store import DefinitionStore
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.run.commands.children import needs_record
from node.coordinator.settings import Settings
from node.coordinator.state.effects import EndedChild
from node.coordinator.state.executions.execution import encode_execution
from node.errors import Conflict, NotFound, ThaiyyalError
from node.telemetry.logs import detached_context

log = logging.getLogger(__name__)

_AT_ONCE_MAX: Final = 32
_RETRY_DELAY_S: Final = 0.5


class ChildContinuation:
    """Works through the ended children while this node leads. A new leader finds them again in the state."""

    def __init__(
        self,
        *,
        replica: Replica,
        settings: Settings,
        leadership: Leadership,
        commands: CommandLog,
        executions: ExecutionReader,
        definitions: DefinitionStore,
        operations: OperationHandler,
        deferred_starts: DeferredStarts,
    ) -> None:
        self._replica = replica
        self._settings = settings
        self._leadership = leadership
        self._commands = commands
        self._executions = executions
        self._definitions = definitions
        self._operations = operations
        self._deferred_starts = deferred_starts
        self._queue: deque[EndedChild] = deque()
        self._tasks: set[asyncio.Task[None]] = set()

    def on_leadership_change(self, is_leading: bool) -> None:
        """Start or stop the work when this node gains or loses the leadership."""
        self._queue.clear()
        for task in self._tasks:
            task.cancel()
        if is_leading:
            self.find_work()

    def find_work(self) -> None:
        """Queue the ended children that the state waits for."""
        state = self._replica.state
        self.add(
            EndedChild(x.id, link.step, link.path, link.execution_id)
            for x in state.executions.awake.values()
            if x.retry_state is not None
            for link in x.retry_state.children.values()
        )
        self.add(
            EndedChild(x.id, "", (), x.saga.waits_for)
            for x in state.executions.awake.values()
            if x.saga is not None and x.saga.running is not None and x.saga.waits_for
        )

    def add(self, children: Iterable[EndedChild]) -> None:
        """Queue those of the children that a step still waits for."""
        self._queue.extend(each for each in children if needs_record(self._replica.state, each))
        while self._queue and len(self._tasks) < _AT_ONCE_MAX:
            # The new context makes this the cluster's own work, whichever caller's command led to it.
            work = self._continue(self._queue.popleft())
            task = asyncio.create_task(work, name="coordinator.continue_child", context=detached_context())
            self._tasks.add(task)
            task.add_done_callback(self._start_next)

    def _start_next(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self.add(())

    async def _continue(self, child: EndedChild) -> None:
        state = self._replica.state
        if (parent := state.executions.get(child.parent_id)) and not state.tenant_homes.serves(parent.tenant):
            return
        try:
            # Nobody may retry the child between the read and the command, or the record would be outdated.
            with self._operations.holding_record(child.child_id):
                await self._propose(child)
        except Exception as error:
            level = logging.DEBUG if isinstance(error, ThaiyyalError) else logging.WARNING
            details = {"event": "coordinator.child_not_continued", "execution_id": child.child_id}
            log.log(level, "a child could not be continued yet", exc_info=True, extra=details)
            self._leadership.later(_RETRY_DELAY_S, lambda: self.add([child]))

    async def _propose(self, child: EndedChild) -> None:
        command, definition = c.ContinueChild(child), None
        if child.child_id not in self._replica.state.executions:
            try:
                ended, plan = await self._executions.ended(child.child_id)
                definition = await self._definitions.command_to_restore(ended, plan)
                command = c.ContinueChild(child, encode_execution(ended))
                parent = self._replica.state.executions.get(child.parent_id)
                # The step's request was authorized, but it may have named another workflow than the child's.
                if (
                    parent is not None
                    and ended.status != "completed"
                    and (parent.saga is None or parent.saga.waits_for != ended.id)
                    and (problem := self._deferred_starts.why_no_child(parent, ended.workflow_id))
                ):
                    command = c.ContinueChild(child, problem=problem)
            except NotFound:
                command = c.ContinueChild(child, problem="its record is no longer stored")
            except Conflict as error:
                command = c.ContinueChild(child, problem=error.message)
        if len(command.record) > self._settings.value_bytes_max:
            command = c.ContinueChild(child, problem="its record is too large (limit value_bytes_max)")
        size = len(command.record) + (len(definition.payload) + len(definition.control) if definition else 0)
        await self._commands.propose(command, size=size, first=definition)
