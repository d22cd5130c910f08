"""Delivers the outcomes of attempts that the leader has already declared lost (run/retries/late_results.py)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import Final
from weakref import WeakValueDictionary

import msgspec

from node.coordinator.leader.command_log import CommandLog
from node.coordinator.leader.operations.handler import OperationHandler
from node.coordinator.leader.proposer import Proposer
from node.coordinator.leader.reads.execution_reads import ExecutionReader
from node.coordinator.run import commands as c
from node.coordinator.run.retries.lost_writes import awaited_write, is_latest_in_doubt
from node.coordinator.state.executions.execution import AttemptKey, encode_execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import LostWrite, lost_key
from node.errors import Conflict, NotFound, Overloaded, ThaiyyalError, Unavailable
from node.language.messages import SegmentResult, StepError
from node.worker.agent import key_of_outcome
from node.worker.messages import TaskOutcome
from node.worker.task_errors import error_result

log = logging.getLogger(__name__)

_POLL_S: Final = 0.05
_RETRY_S: Final = 0.5
_NOT_SENT: Final = "the write was never sent, because its worker lost contact with the leader"


class LateResults:
    """Implements `LateOutcomes`. An ended execution is read from the history, so every method may wait."""

    def __init__(
        self,
        proposer: Proposer,
        commands: CommandLog,
        executions: ExecutionReader,
        operations: OperationHandler,
    ) -> None:
        self._proposer = proposer
        self._commands = commands
        self._executions = executions
        self._operations = operations
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        """The lock of each execution. A late result replaces the whole record of an ended one."""

    async def may_continue(self, keys: Sequence[AttemptKey]) -> set[AttemptKey]:
        """See `LateOutcomes`."""
        await self._until_committed(keys)
        found = set()
        for key in keys:
            try:
                x, plan = await self._executions.live_or_ended(key[0])
            except ThaiyyalError:
                continue
            write = awaited_write(x, lost := lost_key(*key[1:]))
            if (
                write is not None
                and write.may_continue
                and is_latest_in_doubt(x, Program(plan), key[1], lost)
            ):
                found.add(key)
        return found

    async def deliver(self, worker_id: str, outcomes: Sequence[TaskOutcome]) -> None:
        """See `LateOutcomes`."""
        await self._until_committed(list(map(key_of_outcome, outcomes)))
        await asyncio.gather(*[self._deliver(worker_id, each) for each in outcomes])

    async def _until_committed(self, keys: Sequence[AttemptKey]) -> None:
        """Wait for the commands that declare these attempts lost, if there are any."""
        while not self._proposer.pending_outcomes().isdisjoint(keys):  # noqa: ASYNC110 - this is rare
            await asyncio.sleep(_POLL_S)

    async def _deliver(self, worker_id: str, outcome: TaskOutcome) -> None:
        lock = self._locks.setdefault(outcome.execution_id, asyncio.Lock())
        while True:  # This task is cancelled if the node stops leading.
            try:
                async with lock:
                    return await self._propose(worker_id, outcome)
            except NotFound:
                return None
            except Conflict, Overloaded, Unavailable:
                await asyncio.sleep(_RETRY_S)
            except ThaiyyalError as error:
                details = {"event": "coordinator.late_result_dropped", "execution_id": outcome.execution_id}
                log.error(
                    "the late result of a write could not be stored", extra=details | {"error": error.message}
                )
                return None

    async def _propose(self, worker_id: str, outcome: TaskOutcome) -> None:
        key = key_of_outcome(outcome)
        x, _ = await self._executions.live_or_ended(key[0])
        write = awaited_write(x, lost_key(*key[1:]))
        if write is None or (result := _result_of(outcome, write, worker_id)) is None:
            return
        size = len(outcome.result or b"")
        if not x.status:
            await self._commands.propose(c.LateResult(x.tenant, *key, result), size=size)
            return
        with self._operations.holding_record(x.id):
            x, plan = await self._executions.ended(x.id)
            command = c.LateResult(x.tenant, *key, result, encode_execution(x))
            await self._operations.propose_with_definition(command, x, plan, size + len(command.record))


def _result_of(outcome: TaskOutcome, write: LostWrite, worker_id: str) -> SegmentResult | None:
    """Return what an outcome says about the write, or None if it says nothing."""
    if outcome.result is not None:
        try:
            return msgspec.msgpack.decode(outcome.result, type=SegmentResult)
        except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
            return None
    # A worker that returned the task unstarted does not know whether another one got it afterwards.
    if outcome.lost is None or outcome.lost.started or write.node not in (None, worker_id):
        return None
    return error_result(StepError("not_taken", _NOT_SENT, write.step, in_doubt=False))
