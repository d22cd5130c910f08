"""Receives batches of task outcomes from workers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from node.coordinator.leader.leader import Leader
from node.coordinator.leader.proposer import CommitReceipt
from node.coordinator.leader.workers.departures import Departures
from node.coordinator.leader.workers.sessions import SessionTable
from node.worker.messages import TaskOutcome
from node.worker.task_protocol import Outcomes, OutcomesTaken, TaskPort


class OutcomeReceiver:
    """Passes outcomes to reports.py, and acknowledges each batch once it is committed."""

    def __init__(
        self,
        leader: Leader,
        port: TaskPort,
        table: SessionTable,
        departures: Departures,
        spawn: Callable[[Coroutine[Any, Any, None], str], None],
    ) -> None:
        self._spawn = spawn
        self._leader = leader
        self._port = port
        self._table = table
        self._departures = departures
        self._loop = asyncio.get_running_loop()
        self._pending_acks: dict[str, list[int]] = {}

    def reset(self) -> None:
        """Drop the unsent acknowledgements when this node stops leading."""
        self._pending_acks.clear()

    def on_outcomes(self, peer: str, message: Outcomes) -> None:
        remote = self._table.sessions.get(peer)
        number = message.number
        if remote is not None:
            if remote.ended:  # Never adopt an attempt whose outcome has arrived: nothing would free its slot.
                received = {
                    (end.execution_id, end.segment, end.path, end.attempt) for end in message.outcomes
                }
                remote.ended = [key for key in remote.ended if key not in received]
            if number in remote.pending_batches:
                return
            remote.pending_batches.add(number)
        term = self._table.term

        def taken() -> None:
            if remote is not None:
                remote.pending_batches.discard(number)
            if self._table.term == term:
                if not self._pending_acks:
                    self._loop.call_soon(self._acknowledge_outcomes)
                self._pending_acks.setdefault(peer, []).append(number)

        receipt = CommitReceipt(taken)
        if remote is not None and remote.is_attached and self._departures.left_s(remote) is not None:
            self._departures.deadlines.take_outcomes(
                self._leader.scheduler.workers[peer], message.outcomes, receipt
            )
        if unassigned := self._leader.reports.handle_outcomes(peer, message.outcomes, receipt):
            self._spawn(self._deliver_late(peer, unassigned, receipt), f"late results of {peer}")
        else:
            receipt.settle()

    async def _deliver_late(self, peer: str, outcomes: list[TaskOutcome], receipt: CommitReceipt) -> None:
        if self._leader.late_outcomes is not None:
            await self._leader.late_outcomes.deliver(peer, outcomes)
        receipt.settle()

    def _acknowledge_outcomes(self) -> None:
        taken, self._pending_acks = self._pending_acks, {}
        for peer, numbers in taken.items():
            self._port.send(peer, OutcomesTaken(self._table.term, numbers))

    def not_sent(self, peer: str, outcomes: list[TaskOutcome]) -> None:
        if self._table.term:
            self._leader.reports.handle_outcomes(peer, outcomes)
