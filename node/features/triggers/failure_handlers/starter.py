"""Starts the handlers of pending failures on the leader. A new leader continues from the replicated state."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from node.api.shared.notifications import notification_request, start_notification
from node.authorization.caller import Caller, acting_as
from node.cluster.interfaces import ExecutionStarter
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.errors import ThaiyyalError
from node.features.triggers.failure_handlers import state as tables
from node.features.triggers.failure_handlers.state import HANDLER_SETTINGS, PENDING_FAILURES, PendingFailure
from node.language import codec

_CONCURRENT_STARTS: Final = 50  # Their commands are batched into shared log entries.
_RETRY_S_MIN, _RETRY_S_MAX = 1.0, 300.0


class FailureHandlerStarter:
    """Starts each handler under the ID that its failure has reserved, and retries with a growing delay."""

    def __init__(self, leader: Coordinator, start: ExecutionStarter) -> None:
        self._leader = leader
        self._start = start
        self._wake = asyncio.Event()
        self._retry_at: dict[tuple[str, str], float] = {}
        leader.leader.timers.listeners[PENDING_FAILURES.name] = lambda _: self._wake.set()
        leader.leader.on_leadership_change.append(lambda _: self._wake.set())

    async def run(self) -> None:
        """Start handlers until cancelled."""
        leader = self._leader
        while True:
            self._wake.clear()
            with suppress(ThaiyyalError):  # The next round or the next leader retries.
                await self._start_due()
            has_work = leader.is_leading and PENDING_FAILURES.of(leader.state)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._wake.wait(), _RETRY_S_MIN if has_work else None)

    async def _start_due(self) -> None:
        leader = self._leader
        if not leader.is_leading:
            return
        rows, now = PENDING_FAILURES.of(leader.state), leader.cluster_clock.now()
        self._retry_at = {key: at for key, at in self._retry_at.items() if at > now}
        due = [
            key async for key in scan_in_chunks(rows) if key not in self._retry_at and leader.serves(key[0])
        ]
        for first in range(0, len(due), _CONCURRENT_STARTS):
            batch = [(key, rows[key]) for key in due[first : first + _CONCURRENT_STARTS] if key in rows]
            problems = await asyncio.gather(*[self._start_one(key, row) for key, row in batch])
            attempts = [
                (*key, problem)
                for (key, row), problem in zip(batch, problems, strict=True)
                if problem is not None
                and (not problem or problem != row.problem or now - row.at >= tables.handler_retry_s_max)
            ]
            if attempts:
                size = sum(len(problem) + 64 for _, _, problem in attempts)
                await leader.commands.propose(tables.RecordHandlerStarts(attempts), size=size)

    async def _start_one(self, key: tuple[str, str], row: PendingFailure) -> str | None:
        """Return "" if the handler has started, why it has not, or None if that is unknown."""
        (tenant, id), leader = key, self._leader
        now = leader.cluster_clock.now()
        self._retry_at[key] = now + min(max((now - row.at) / 4, _RETRY_S_MIN), _RETRY_S_MAX)
        if id in leader.state.executions:
            return ""
        try:
            by = Caller(f"failure:{row.execution_id}", tenant, "", "failure")
            request = notification_request(
                row.handler, await self._inputs_of(tenant, row), f"failure/{id}", by
            )
        except ThaiyyalError as error:
            return f"the error message cannot be decrypted: {error.message}"
        with suppress(ThaiyyalError):
            tags = {"failed_execution": row.execution_id}
            request = replace(request, execution_id=id, tags=tags, is_failure_handler=True, is_literal=True)
            return (await start_notification(self._start, request, row.owner))[1]
        return None

    async def _inputs_of(self, tenant: str, row: PendingFailure) -> dict[str, Any]:
        """Return the inputs with a decrypted error message. The start encrypts them again."""
        inputs: dict[str, Any] = codec.decode(row.inputs)
        if (encryption := self._leader.signal_cipher.encryption) is not None:
            with acting_as(None):
                [inputs["reason"]] = await encryption.texts([inputs["reason"]], tenant)
            inputs["error"]["message"] = inputs["reason"]
        return inputs

    def metric_values(self) -> dict[str, int]:
        """Return the metrics, which only the leader reports."""
        state = self._leader.state
        if not self._leader.is_leading:
            return {}
        given_up = sum(row.given_up for row in HANDLER_SETTINGS.of(state).values())
        return {"failures_pending": len(PENDING_FAILURES.of(state)), "failures_given_up_total": given_up}
