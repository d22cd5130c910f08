"""Shared code for workloads: the run context, starting executions, and waiting for them to end."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Protocol

from lab.api import Api, ApiFailed
from lab.nodes import Node
from lab.record import Recorder, Unknown
from lab.shims import Shim

from tests.support.servers.ledger import Ledger
from workloads.verdicts import Event, HistoryChecker

ENDS: Final = frozenset({"completed", "failed", "cancelled", "terminated"})
PATIENCE_S: Final = 60.0


@dataclass(slots=True)
class Run:
    """One run of all workloads."""

    api: Api
    record: Recorder
    nodes: list[int]  # hosts whose API the clients use
    ledger: Ledger
    seed: int
    voters: int  # the number of voters, which are on the first hosts
    shims: Mapping[int, Shim]  # by host, with the history of its clock faults
    stopping: asyncio.Event = field(default_factory=asyncio.Event)
    regions: Mapping[str, str] = field(default_factory=dict)  # by IP address; empty without regions
    working: Sequence[str] = ()  # the regions that run steps
    gone: Sequence[Node] = ()  # permanently lost; removed from `nodes` after the faults
    addresses: Sequence[str] = ()  # all node URLs, for the Python client; `token` is for the tenant "probe"
    token: str = ""
    package: Mapping[str, Any] = field(default_factory=dict)  # the deployed code of steps/
    stalls: Sequence[tuple[str, float]] = ()  # see `Field.stalls`
    down_until: float = 0.0  # when the last total outage ended; infinite during one

    @property
    def strong(self) -> dict[str, str]:
        """Query parameters that make the leader serve an execution read. They are needed only with regions."""
        return {"consistency": "strong"} if self.regions else {}

    def rng(self, *names: object) -> random.Random:
        """Return a separate random generator for these names, determined by the run's seed."""
        return random.Random(f"{self.seed}/{'/'.join(map(str, names))}")

    async def pause(self, seconds: float) -> None:
        """Sleep for `seconds`, or until the run stops."""
        try:
            async with asyncio.timeout(seconds):
                await self.stopping.wait()
        except TimeoutError:
            pass

    async def register(self, workflow_id: str, workflow: Mapping[str, Any], rng: random.Random) -> None:
        """Register a workflow, retrying until it succeeds or the run stops. Repeats create no new version."""
        body = {"id": workflow_id, "workflow": workflow}
        while not self.stopping.is_set():
            try:
                await self.api.call(rng.choice(self.nodes), "POST", "/v1/workflows", body)
                return
            except ApiFailed, Unknown:
                await self.pause(rng.uniform(0.02, 0.3))

    async def start(
        self, workload: str, client: int, key: str, body: Mapping[str, Any], rng: random.Random
    ) -> str | None:
        """Start an execution under `key`, retrying on random nodes until one accepts it.

        Return its id, or None if the run stopped first. Each try is recorded as an operation.
        """
        body = {**body, "idempotency_key": key, "tags": {"workload": workload, "key": key}}
        while True:
            node = rng.choice(self.nodes)
            try:
                with self.record.operation(workload, client, "start", key=key, node=node) as answer:
                    accepted = await self.api.call(node, "POST", "/v1/executions", body)
                    answer["value"] = accepted["id"]
                    return str(accepted["id"])
            except ApiFailed, Unknown:
                if self.stopping.is_set():
                    return None
            await self.pause(rng.uniform(0.02, 0.3))

    async def ask(
        self, method: str, path: str, body: Any = None, *, query: Mapping[str, str] | None = None
    ) -> Any:
        """Send a request, retrying for up to a minute while the nodes are busy. Reads go to the leader.

        Use this after the faults have ended, and for requests that are safe to repeat.
        """
        deadline = asyncio.get_running_loop().time() + PATIENCE_S
        nodes = itertools.cycle(self.nodes)
        while True:
            try:
                return await self.api.call(
                    next(nodes), method, path, body, query=query, timeout_s=30, is_strong=bool(self.regions)
                )
            except (ApiFailed, Unknown) as error:
                is_busy = isinstance(error, Unknown) or error.status in (0, 429, 503)
                if not is_busy or asyncio.get_running_loop().time() > deadline:
                    raise
            await asyncio.sleep(0.5)

    async def executions(self, **query: str) -> list[dict[str, Any]]:
        """Return all matching executions, across pages. Use this after the faults have ended."""
        found: list[dict[str, Any]] = []
        cursor: str | None = ""
        while cursor is not None:
            more = {"cursor": cursor} if cursor else {}
            page = await self.ask("GET", "/v1/executions", query={**query, "limit": "500", **more})
            found += page["executions"]
            cursor = page["cursor"]
        return found

    async def end_of(self, execution_id: str, timeout_s: float) -> dict[str, Any]:
        """Return the execution when it ends or the timeout expires. Use this after the faults have ended."""
        deadline = asyncio.get_running_loop().time() + timeout_s
        while True:
            left = deadline - asyncio.get_running_loop().time()
            wait_s = max(min(left, 10.0), 0.0)
            for node in self.nodes:
                try:
                    found: dict[str, Any] = await self.api.call(
                        node,
                        "GET",
                        f"/v1/executions/{execution_id}",
                        query={"wait_s": f"{wait_s:.2f}", "steps": "1", **self.strong},
                        timeout_s=wait_s + 10,
                    )
                except (ApiFailed, Unknown) as error:
                    if isinstance(error, ApiFailed) and error.code == "not_found":
                        return {"status": "gone"}
                    found = {"status": f"not readable: {error}"}
                    await asyncio.sleep(0.2)
                else:
                    break
            if found["status"] in ENDS or left <= 0:
                return found

    async def note_ends(self, workload: str, accepted: Mapping[str, str], timeout_s: float) -> None:
        """Record the final status of each execution in `accepted` (key to id), concurrently."""
        semaphore = asyncio.Semaphore(50)

        async def note(key: str, execution_id: str) -> None:
            async with semaphore:
                found = await self.end_of(execution_id, timeout_s)
            error = found.get("error") or {}
            self.record.write(
                workload,
                "end",
                key=key,
                id=execution_id,
                status=found["status"],
                value=found.get("final_output"),
                error=error.get("code"),
            )

        await asyncio.gather(*(note(key, id) for key, id in accepted.items()))


class Workload(HistoryChecker, Protocol):
    """The interface of the workloads in this package."""

    name: str
    clients: int

    async def client(self, run: Run, number: int) -> None:
        """Work until `run.stopping`."""
        ...

    async def finish(self, run: Run) -> None:
        """Wait for pending work after the faults, and record its outcome."""
        ...


def acknowledged(events: Iterable[Event]) -> dict[str, set[str]]:
    """Return the execution ids that `start` returned for each key."""
    found: dict[str, set[str]] = {}
    for event in events:
        if event["type"] == "ok" and event["f"] == "start":
            found.setdefault(event["key"], set()).add(event["value"])
    return found


def ends(events: Iterable[Event]) -> dict[str, Event]:
    """The `end` lines by key."""
    return {event["key"]: event for event in events if event["type"] == "end"}


def ended_once(events: list[Event], *, allowed: frozenset[str] = frozenset({"completed"})) -> list[str]:
    """Check that every acknowledged start created exactly one execution, which ended with an allowed status."""
    wrong = []
    found = ends(events)
    for key, ids in acknowledged(events).items():
        if len(ids) > 1:
            wrong.append(f"{key}: one key, {len(ids)} executions: {', '.join(sorted(ids))}")
        end = found.get(key)
        if end is None:
            wrong.append(f"{key}: accepted as {min(ids)}, and nobody looked at its end")
        elif end["status"] not in allowed:
            wrong.append(f"{key}: {end['id']} is {end['status']} ({end['error']})")
    return wrong
