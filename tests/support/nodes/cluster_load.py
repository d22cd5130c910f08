"""Starts executions on a cluster while a test injects faults, and reports the outcome of each.

with Load(cluster, make=payment) as load:
    load.wait_started(200)
    cluster.leader().kill()
    views = load.finish()
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import json
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Coroutine
from dataclasses import dataclass
from types import TracebackType
from typing import Any

from node.features.audit.log.verification.export_verifier import read_authorities, verify
from tests.support.nodes.cluster_process import Cluster
from tests.waiting import eventually
from thaiyyal.client import Client, ClientError, Execution, RetrySettings, Start, Unreachable

PATIENT = RetrySettings(attempts_max=100, total_max_s=90.0, delay_max_s=0.5, cooldown_s=1.0)
FINALS = frozenset({"execution_completed", "execution_failed", "execution_cancelled", "execution_terminated"})


@dataclass(frozen=True, slots=True)
class Call:
    """One call of the API, as its client saw it."""

    at: float  # The end time, from `time.monotonic()`.
    took_s: float
    error: str  # Empty if the call succeeded.


class Load:
    """Starts batches of executions from a background thread until it is stopped. They are numbered from `first`."""

    def __init__(
        self,
        cluster: Cluster,
        make: Callable[[int], Start],
        *,
        executions: int,
        first: int = 0,
        batch: int = 10,
        clients: int = 4,
        pause_s: float = 0.0,
        retry: RetrySettings = PATIENT,
        addresses: list[str] | None = None,
    ) -> None:
        self._make = make
        self._batch = batch
        self._clients = clients
        self._pause_s = pause_s
        self._retry = retry
        self._addresses = addresses or [node.address for node in cluster.nodes.values()]
        self._numbers = iter(range(first, first + executions))
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="load", daemon=True)
        self._stopped = False
        self._tasks: list[concurrent.futures.Future[None]] = []
        self.acknowledged: dict[str, int] = {}
        self.refused: list[str] = []
        self.calls: list[Call] = []

    def __enter__(self) -> Load:
        self._thread.start()
        self._client = self._run(self._open())
        self._tasks = [
            asyncio.run_coroutine_threadsafe(self._start_all(), self._loop) for _ in range(self._clients)
        ]
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stopped = True
        self._run(self._end())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _run[T](self, work: Coroutine[Any, Any, T], timeout_s: float = 600.0) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(timeout_s)

    async def _open(self) -> Client:
        return Client(self._addresses, retry=self._retry)

    async def _end(self) -> None:
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        if others:
            await asyncio.wait(others)
        await self._client.close()

    async def _start_all(self) -> None:
        while not self._stopped:
            numbers = [number for _, number in zip(range(self._batch), self._numbers, strict=False)]
            if not numbers:
                return
            starts = [self._make(number) for number in numbers]
            assert all(start.idempotency_key for start in starts), "so that a repeat is the same execution"
            while not self._stopped:
                began = time.monotonic()
                try:
                    answers = await self._client.batch(starts)
                except (ClientError, OSError) as error:
                    self._note(began, repr(error))
                    if not isinstance(error, Unreachable):
                        self.refused.append(repr(error))
                    continue
                self._note(began, "")
                again = []
                for start, number, answer in zip(starts, numbers, answers, strict=True):
                    if isinstance(answer, Execution):
                        self.acknowledged[answer.id] = number
                    elif answer.status in (429, 503):
                        again.append((start, number))
                    else:
                        self.refused.append(repr(answer))
                if not again:
                    break
                starts, numbers = [start for start, _ in again], [number for _, number in again]
                await asyncio.sleep(0.1)
            await asyncio.sleep(self._pause_s)

    def _note(self, began: float, error: str) -> None:
        now = time.monotonic()
        self.calls.append(Call(now, now - began, error))

    # ---- Methods for tests ---------------------------------------------------------------------------------

    def wait_started(self, count: int, timeout_s: float = 60.0) -> None:
        """Wait until `count` starts are acknowledged."""
        eventually(lambda: len(self.acknowledged) >= count, timeout_s=timeout_s, what=f"{count} started")

    def stop(self) -> None:
        """Stop sending batches. Responses to requests in flight are still recorded."""
        self._stopped = True

    def wait_all_started(self, timeout_s: float = 120.0) -> None:
        """Wait until every start is acknowledged."""
        for task in self._tasks:
            task.result(timeout_s)

    def finish(self, timeout_s: float = 120.0) -> dict[int, Execution]:
        """Wait for all executions to end, and return them by number. Assert that retries created no duplicates."""
        self.wait_all_started(timeout_s)
        views = self._run(self._ends(timeout_s), timeout_s + 30)
        assert not self.refused, self.refused[:5]
        by_number: dict[int, Execution] = {}
        for execution_id, number in self.acknowledged.items():
            assert number not in by_number, f"{number} was started twice under one key"
            by_number[number] = views[execution_id]
        return by_number

    async def _ends(self, timeout_s: float) -> dict[str, Execution]:
        gate = asyncio.Semaphore(64)

        async def end(execution_id: str) -> Execution:
            async with gate:
                return await self._client.wait(execution_id, timeout_s=timeout_s)

        ids = list(self.acknowledged)
        return dict(zip(ids, await asyncio.gather(*map(end, ids)), strict=True))

    def histories(self, ids: list[str]) -> dict[str, list[Any]]:
        """Return all events of the given executions."""

        async def read() -> dict[str, list[Any]]:
            gate = asyncio.Semaphore(32)

            async def one(execution_id: str) -> list[Any]:
                async with gate:
                    return list(await self._client.history(execution_id))

            return dict(zip(ids, await asyncio.gather(*map(one, ids)), strict=True))

        return self._run(read())

    def check_ended_once(self) -> None:
        """Assert that each history has exactly one final event and no gaps."""
        for execution_id, events in self.histories(list(self.acknowledged)).items():
            assert [event.seq for event in events] == list(range(1, len(events) + 1)), execution_id
            finals = [event.type for event in events if event.type in FINALS]
            assert len(finals) == 1, (execution_id, finals)
            assert events[-1].type in FINALS, (execution_id, events[-1])

    def gap_s(self, moment: float) -> float:
        """Return the time from `moment` to the next API response. If there has been none, send a request now."""
        ends = [call.at for call in self.calls if not call.error and call.at > moment]
        if not ends:
            self._run(self._client.list(limit=1))
            ends.append(time.monotonic())
        return min(ends) - moment


def check_engines(cluster: Cluster) -> None:
    """Assert that no running node reports a stuck execution or a rescued attempt."""
    for node in cluster.alive():
        engine = node.request("GET", "/v1/status")["engine"]
        name = node.data_dir.name
        assert engine.get("executions_without_next_step", 0) == 0, (name, engine)
        assert engine.get("attempts_rescued_total", 0) == 0, (name, engine)


def check_audit(cluster: Cluster, started: Collection[str]) -> None:
    """Assert that all voters have the same audit chain, and that its export verifies and records each start once."""

    def heads() -> bool:
        found = [node.request("GET", "/v1/status")["engine"].get("audit") for node in cluster.alive()]
        return len({head["head"] for head in found if head is not None}) == 1

    eventually(heads, what="one head of the audit log on all voters")
    with cluster.client() as client:
        lines = b"".join(client.audit.export()).splitlines(keepends=True)
    verify(lines, read_authorities((cluster.nodes["v0"].data_dir / "security" / "ca.crt").read_bytes()))
    records = [json.loads(line).get("record", {}) for line in lines]
    done = Counter(
        record["target"]
        for record in records
        if record.get("action") == "startExecution" and "outcome" not in record
    )
    assert {execution: done[execution] for execution in started} == dict.fromkeys(started, 1)


def check_logs(cluster: Cluster) -> None:
    """Assert that no node has logged a traceback, before or after a restart."""
    for node in cluster.nodes.values():
        if node.log_path.exists():
            text = node.log_path.read_text(errors="replace")
            place = text.find("Traceback (most recent call last)")
            assert place < 0, f"{node.data_dir.name}: …{text[max(0, place - 1000) : place + 3000]}"


def restart(cluster: Cluster, *names: str, timeout_s: float = 60.0) -> None:
    """Restart the named nodes at the same time, and wait until all are ready."""
    for name in names:
        cluster.nodes[name].launch()
    for name in names:
        cluster.nodes[name].wait_event("node.ready")


def kill(cluster: Cluster, *names: str) -> None:
    """Send SIGKILL to the named nodes at the same time."""
    for name in names:
        process = cluster.nodes[name].process
        assert process is not None
        with contextlib.suppress(ProcessLookupError):
            process.kill()
    for name in names:
        process = cluster.nodes[name].process
        assert process is not None
        process.wait()
