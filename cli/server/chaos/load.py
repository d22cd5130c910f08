"""Clients of a self-test, and the judgement on what they were told. `judge` and `disorder` are pure."""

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
# A client gives up on one node soon and asks another, as one behind a load balancer would.
FAILOVER_RETRY: Final = RetrySettings(
    attempts_max=20, delay_first_s=0.05, delay_max_s=0.5, total_max_s=60.0, answer_timeout_s=2.0
)


@dataclass(slots=True)
class RequestedExecution:
    """One execution that a client asked for. Times are monotonic; `execution_id` "" as long as nobody accepted it."""

    at: float
    answered_at: float = 0.0
    execution_id: str = ""
    status: str = ""


@dataclass(frozen=True, slots=True)
class RegisterOperation:
    """A read of the one value, or a change of it, that was answered with this revision."""

    began: float
    ended: float
    revision: int
    is_write: bool


@dataclass(slots=True)
class ChaosWorkload:
    """Runs until it is cancelled."""

    addresses: list[str]
    ledger: Path
    requested: list[RequestedExecution] = field(default_factory=list)
    operations: list[RegisterOperation] = field(default_factory=list)

    async def run(self) -> None:
        """Executions at a steady pace whatever becomes of those before, and two clients that change one value."""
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
                    revision = (await client.values.get(KEY)).revision
                except ApiError as error:
                    if error.code != "not_found":
                        raise
                else:
                    self.operations.append(RegisterOperation(began, time.monotonic(), revision, False))
                began = time.monotonic()
                changed = await client.values.put(KEY, began, if_revision=revision)
                self.operations.append(RegisterOperation(began, time.monotonic(), changed.revision, True))
            await asyncio.sleep(START_INTERVAL_S / 2)

    async def settle(self) -> None:
        """What was accepted and not followed to its end is asked for once more."""
        async with Client(self.addresses, retry=FAILOVER_RETRY) as client:
            for requested in self.requested:
                if requested.execution_id and not requested.status:
                    with suppress(ClientError):
                        requested.status = (
                            await client.wait(requested.execution_id, timeout_s=RESULT_TIMEOUT_S)
                        ).status


@dataclass(frozen=True, slots=True)
class ChaosOutcome:
    """Lost, doubled and missing must be empty. `in_doubt`: ended with an error, as a write whose node was lost."""

    accepted: int
    completed: int
    in_doubt: int
    lost: tuple[str, ...]  # accepted, and without an end
    doubled: tuple[str, ...]  # keys whose effect came more than once
    missing: tuple[str, ...]  # completed, and without their effect


def check_executions(requested: Iterable[RequestedExecution], effects: Iterable[str]) -> ChaosOutcome:
    """`effects`: the idempotency key of each, `<execution id>:<step>`."""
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
    """What contradicts that the operations took effect one after the other, each between its question and its answer;
    "" when nothing does.

    Every change has a revision of its own, and later ones have higher ones. So there is such an order iff no operation
    that began after another one had ended saw less than that one, and no two changes have the same revision.
    """
    writes = Counter(operation.revision for operation in operations if operation.is_write)
    twice = [revision for revision, count in writes.items() if count > 1]
    if twice:
        return f"two changes have revision {twice[0]}"
    ended = sorted(operations, key=lambda operation: operation.ended)
    newest, position = 0, 0
    for operation in sorted(operations, key=lambda operation: operation.began):
        while position < len(ended) and ended[position].ended < operation.began:
            newest = max(newest, ended[position].revision)
            position += 1
        if operation.revision < newest or (operation.is_write and operation.revision == newest):
            what = "a change got" if operation.is_write else "a read saw"
            return f"{what} revision {operation.revision} after revision {newest} was answered"
    return ""


def recovery_time_s(requested: Iterable[RequestedExecution], fault_at: float) -> float | None:
    """From the fault to the end of the first execution that was asked for after it; None: there was none."""
    ends = [each.answered_at for each in requested if each.at >= fault_at and each.answered_at]
    return min(ends) - fault_at if ends else None


def slowest_s(requested: Iterable[RequestedExecution], since: float, until: float) -> float:
    """The longest that a client waited for an execution that it asked for in this time."""
    return max(
        [each.answered_at - each.at for each in requested if since <= each.at < until and each.answered_at],
        default=0.0,
    )


def outcome_counts(outcome: ChaosOutcome) -> Mapping[str, int]:
    """As numbers."""
    return {
        "accepted": outcome.accepted,
        "completed": outcome.completed,
        "in_doubt": outcome.in_doubt,
        "lost": len(outcome.lost),
        "doubled": len(outcome.doubled),
        "missing": len(outcome.missing),
    }
