"""The client workload of the self-test, and pure functions that check its results."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path
from typing import Final

from thaiyyal.client import ApiError, Client, ClientError, RetrySettings

START_INTERVAL_S: Final = 0.05
RESULT_TIMEOUT_S: Final = 30.0
KEY: Final = "chaos/counter"
# Fail over to another node quickly, as a client behind a load balancer would.
FAILOVER_RETRY: Final = RetrySettings(
    attempts_max=20, delay_first_s=0.05, delay_max_s=0.5, total_max_s=60.0, response_timeout_s=2.0
)


@dataclass(slots=True)
class RequestedExecution:
    """An execution that a client requested. Times are monotonic, and `execution_id` is "" until it is accepted."""

    at: float
    answered_at: float = 0.0
    execution_id: str = ""
    status: str = ""


@dataclass(frozen=True, slots=True)
class RegisterOperation:
    """A completed read or write of the shared key, with the revision that it returned."""

    began: float
    ended: float
    revision: int
    is_write: bool


@dataclass(slots=True)
class ChaosWorkload:
    """The clients of the self-test, and a record of what they observed."""

    addresses: list[str]
    ledger: Path
    requested: list[RequestedExecution] = field(default_factory=list)
    operations: list[RegisterOperation] = field(default_factory=list)

    async def run(self) -> None:
        """Start executions at a fixed rate, regardless of earlier outcomes, until cancelled.

        Meanwhile, two clients update one key.
        """
        async with AsyncExitStack() as opened:
            clients = [
                await opened.enter_async_context(
                    Client(self.addresses[n:] + self.addresses[:n], retry=FAILOVER_RETRY)
                )
                for n in range(len(self.addresses))
            ]
            async with asyncio.TaskGroup() as work:
                for client in clients[:2]:
                    work.create_task(self._change_value(client))
                for client in cycle(clients):
                    work.create_task(self._start(client))
                    await asyncio.sleep(START_INTERVAL_S)

    async def _start(self, client: Client) -> None:
        workflow = {
            "language": 2,
            "nodes": [{"id": "effect", "type": "chaos_effect", "data": {"path": str(self.ledger)}}],
            "edges": [],
        }
        requested = RequestedExecution(time.monotonic())
        self.requested.append(requested)
        with suppress(ClientError):
            execution = await client.start(workflow)
            requested.execution_id = execution.id
            execution = await client.wait(execution.id, timeout_s=RESULT_TIMEOUT_S)
            requested.status = execution.status
            requested.answered_at = time.monotonic()

    async def _change_value(self, client: Client) -> None:
        while True:
            began = time.monotonic()
            revision = 0
            with suppress(ClientError):
                try:
                    revision = (await client.kv.get(KEY)).revision
                except ApiError as error:
                    if error.code != "not_found":
                        raise
                else:
                    self.operations.append(RegisterOperation(began, time.monotonic(), revision, False))
                began = time.monotonic()
                changed = await client.kv.put(KEY, began, if_revision=revision)
                self.operations.append(RegisterOperation(began, time.monotonic(), changed.revision, True))
            await asyncio.sleep(START_INTERVAL_S / 2)

    async def settle(self) -> None:
        """Fetch the final status of the accepted executions whose end was not observed."""
        async with Client(self.addresses, retry=FAILOVER_RETRY) as client:
            for requested in self.requested:
                if requested.execution_id and not requested.status:
                    with suppress(ClientError):
                        requested.status = (
                            await client.wait(requested.execution_id, timeout_s=RESULT_TIMEOUT_S)
                        ).status


@dataclass(frozen=True, slots=True)
class ChaosOutcome:
    """The results of the executions. `lost`, `doubled` and `missing` must be empty.

    `in_doubt` counts the executions that failed, as they do when a node is lost during a write.
    """

    accepted: int
    completed: int
    in_doubt: int
    lost: tuple[str, ...]  # Accepted, but never ended.
    doubled: tuple[str, ...]  # Idempotency keys whose effect happened more than once.
    missing: tuple[str, ...]  # Completed, but the effect did not happen.


def check_executions(requested: Iterable[RequestedExecution], effects: Iterable[str]) -> ChaosOutcome:
    """Compare executions with their `effects`, which are idempotency keys of the form `<execution id>:<step>`."""
    accepted = {each.execution_id: each.status for each in requested if each.execution_id}
    counts = Counter(effects)
    had = {key.partition(":")[0] for key in counts}
    completed = [id for id, status in accepted.items() if status == "completed"]
    return ChaosOutcome(
        accepted=len(accepted),
        completed=len(completed),
        in_doubt=sum(status == "failed" for status in accepted.values()),
        lost=tuple(id for id, status in accepted.items() if not status),
        doubled=tuple(key for key, count in counts.items() if count > 1),
        missing=tuple(id for id in completed if id not in had),
    )


def linearizability_violation(operations: Sequence[RegisterOperation]) -> str:
    """Describe a linearizability violation in the operations, or return "" if there is none.

    Every write gets a unique, increasing revision. The history is therefore linearizable exactly if no two writes share
    a revision, and no operation saw a lower revision than one that ended before it started.
    """
    writes = Counter(operation.revision for operation in operations if operation.is_write)
    twice = [revision for revision, count in writes.items() if count > 1]
    if twice:
        return f"two writes have revision {twice[0]}"
    ended = sorted(operations, key=lambda operation: operation.ended)
    newest, position = 0, 0
    for operation in sorted(operations, key=lambda operation: operation.began):
        while position < len(ended) and ended[position].ended < operation.began:
            newest = max(newest, ended[position].revision)
            position += 1
        if operation.revision < newest or (operation.is_write and operation.revision == newest):
            what = "a write got" if operation.is_write else "a read saw"
            return f"{what} revision {operation.revision} after revision {newest} was returned"
    return ""


def recovery_time_s(requested: Iterable[RequestedExecution], fault_at: float) -> float | None:
    """Return the time from the fault until an execution requested after it ended, or None if none did."""
    ends = [each.answered_at for each in requested if each.at >= fault_at and each.answered_at]
    return min(ends) - fault_at if ends else None


def slowest_s(requested: Iterable[RequestedExecution], since: float, until: float) -> float:
    """Return the longest client wait among the executions that were requested in this period."""
    return max(
        [each.answered_at - each.at for each in requested if since <= each.at < until and each.answered_at],
        default=0.0,
    )


def outcome_counts(outcome: ChaosOutcome) -> Mapping[str, int]:
    """Reduce the outcome to counts."""
    return {
        "accepted": outcome.accepted,
        "completed": outcome.completed,
        "in_doubt": outcome.in_doubt,
        "lost": len(outcome.lost),
        "doubled": len(outcome.doubled),
        "missing": len(outcome.missing),
    }
