"""Checks that histories are append-only: a read from any node is a prefix of every longer read.

A client that streams a history, and resumes on another node after its last event, sees every event exactly once.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from typing import Any

from lab.api import ApiFailed
from lab.record import Unknown

from workloads.base import Event, Run, ended_once

WAIT_S = 60.0
FIRST_EVENT_S = 5.0  # A busy cluster can take longer to open a stream than the stream is then read.


class History:
    """Executions of a dozen steps that are read while they run."""

    name = "history"
    clients = 3

    def __init__(self) -> None:
        self._accepted: dict[str, str] = {}

    async def client(self, run: Run, number: int) -> None:
        """Start an execution and read its history until it ends, then start the next."""
        rng = run.rng(self.name, number)
        count = 0
        while not run.stopping.is_set():
            count += 1
            key = f"h{number}.{count}"
            accepted = await run.start(self.name, number, key, {"workflow": workflow()}, rng)
            if accepted is None:
                return
            self._accepted[key] = accepted
            following = asyncio.create_task(self._follow(run, key, rng), name=f"follows {key}")
            for _ in range(8):
                await run.pause(rng.uniform(0.05, 0.4))
                try:
                    await self._read(run, key, rng.choice(run.nodes))
                except ApiFailed, Unknown:
                    continue
            await following

    async def _follow(self, run: Run, key: str, rng: random.Random) -> None:
        """Stream briefly from one random node after another, until the execution ends or the run stops."""
        path = f"/v1/executions/{self._accepted[key]}/events"
        heard: list[list[object]] = []
        parts = 0
        while not run.stopping.is_set() and not (heard and heard[-1][1] == "execution_completed"):
            parts += 1
            last = heard[-1][0] if heard else 0
            heard_before, read_s = len(heard), rng.uniform(0.1, 0.6)
            with contextlib.suppress(ApiFailed, Unknown, TimeoutError):
                async with (
                    asyncio.timeout(FIRST_EVENT_S) as timeout,
                    contextlib.aclosing(run.api.stream(rng.choice(run.nodes), path, after=last)) as events,
                ):
                    async for event in events:
                        if len(heard) == heard_before:
                            timeout.reschedule(asyncio.get_running_loop().time() + read_s)
                        heard.append(_stable_fields(event))
        run.record.write(self.name, "read", key=key, node=0, parts=parts, value=heard)

    async def _read(self, run: Run, key: str, node: int) -> None:
        path = f"/v1/executions/{self._accepted[key]}/history"
        answer = await run.api.call(node, "GET", path, query={"limit": "10000"})
        run.record.write(
            self.name, "read", key=key, node=node, value=[_stable_fields(e) for e in answer["events"]]
        )

    async def finish(self, run: Run) -> None:
        """Record the final statuses, and read some histories once more from every node."""
        await run.note_ends(self.name, self._accepted, WAIT_S)
        for key in sorted(self._accepted)[-20:]:
            for node in run.nodes:
                with contextlib.suppress(ApiFailed, Unknown):
                    await self._read(run, key, node)

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Check that no read has gaps, and that each is a prefix of the longer ones."""
        wrong = ended_once(events)
        longest: dict[str, list[object]] = {}
        for event in events:
            if event["type"] != "read":
                continue
            key, read = event["key"], event["value"]
            if [entry[0] for entry in read] != list(range(1, len(read) + 1)):
                who = f"node {event['node']}" if event["node"] else f"a stream in {event['parts']} parts"
                wrong.append(f"{key}: {who} has gaps or repetitions: {[e[0] for e in read]}")
            known = longest.get(key, [])
            shorter, longer = sorted((known, read), key=len)
            if longer[: len(shorter)] != shorter:
                place = next(i for i, (a, b) in enumerate(zip(shorter, longer, strict=False)) if a != b)
                wrong.append(f"{key}: event {place + 1} was {known[place]} and is {read[place]}")
            longest[key] = longer
        return wrong

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        reads = [event for event in events if event["type"] == "read" and event["value"]]
        taken_up = sum(event.get("parts", 1) > 1 for event in reads)
        return {"histories read": len(reads), "streams taken up again": taken_up}


def _stable_fields(event: dict[str, Any]) -> list[object]:
    """Return the fields of an event that must be identical in every read."""
    return [event["seq"], event["type"], event.get("step"), event.get("attempt")]


def workflow() -> dict[str, object]:
    """Steps that are tasks of their own, with short waits between them."""
    nodes: list[dict[str, object]] = []
    for index in range(6):
        nodes.append(
            {
                "id": f"a{index}",
                "type": "expression",
                "data": {"expression": "1"},
                "policy": {"effect": "read"},
            }
        )
        nodes.append({"id": f"b{index}", "type": "delay", "data": {"duration": 0.1}})
    edges = [{"source": a["id"], "target": b["id"]} for a, b in itertools.pairwise(nodes)]
    return {"language": 2, "nodes": nodes, "edges": edges}
