"""Checks region-local reads of executions.

Such reads may be stale. They must never be ahead of the true state, and must reflect everything that was acknowledged
through the same node.

These executions only move forward, by one step per signal and finally to cancelled, so any two reads are comparable.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from collections import defaultdict
from typing import Any, Final

from lab.api import ApiFailed
from lab.record import Unknown

from workloads.base import Event, Run

STEPS: Final = 4  # more than the signals sent, so only a cancel ends the execution
WORKFLOW: Final = {
    "language": 2,
    "nodes": [{"id": f"w{n}", "type": "wait_signal", "data": {"name": "go"}} for n in range(STEPS)],
    "edges": [{"source": f"w{n}", "target": f"w{n + 1}"} for n in range(STEPS - 1)],
}
TIMEOUT_S: Final = 2.0  # short, so that the client reaches the next node early in a fault


class Reads:
    """Follows each change, successful or not, with a read on the same node, one on a random node, and a
    strong read.
    """

    name = "reads"
    clients = 3

    def __init__(self) -> None:
        self._accepted: dict[str, str] = {}

    async def client(self, run: Run, number: int) -> None:
        """Start, signal, and cancel one execution after another."""
        rng = run.rng(self.name, number)
        for count in itertools.count():
            key, node = f"near{number}.{count}", rng.choice(run.nodes)
            await run.pause(rng.uniform(0.02, 0.3))
            if run.stopping.is_set():
                return
            try:
                answer = await self._change(run, number, key, node, "start", "", {"workflow": WORKFLOW})
            except ApiFailed, Unknown:
                continue
            id = self._accepted[key] = answer["id"]
            await self._read(run, key, node)
            changes = [("signal", f"/{id}/signals/go", {"payload": n}) for n in range(rng.randrange(STEPS))]
            for change in [*changes, ("cancel", f"/{id}/cancel", None)]:
                node = rng.choice(run.nodes)
                with contextlib.suppress(ApiFailed, Unknown):
                    await self._change(run, number, key, node, *change)
                await self._look(run, key, node, rng)

    async def _change(self, run: Run, number: int, key: str, node: int, f: str, path: str, body: Any) -> Any:
        with run.record.operation(self.name, number, f, key, node=node) as noted:
            noted["node"] = node
            return await run.api.call(node, "POST", f"/v1/executions{path}", body, timeout_s=TIMEOUT_S)

    async def _look(self, run: Run, key: str, node: int, rng: random.Random) -> None:
        await self._read(run, key, node)
        await self._read(run, key, rng.choice(run.nodes))
        await self._read(run, key, rng.choice(run.nodes), **run.strong)

    async def _read(self, run: Run, key: str, node: int, **query: str) -> None:
        began, headers = run.record.now(), {}
        path = f"/v1/executions/{self._accepted[key]}"
        try:
            found = await run.api.call(
                node, "GET", path, query={"steps": "1", **query}, timeout_s=TIMEOUT_S, answer_headers=headers
            )
        except (ApiFailed, Unknown) as error:
            if not (isinstance(error, ApiFailed) and error.status == 404):
                return
            found = None
        kind = "strong" if query else "near" if "x-applied-index" in headers else "far"
        run.record.write(
            self.name, "read", key=key, node=node, began=round(began, 4), kind=kind, value=_progress(found)
        )

    async def finish(self, run: Run) -> None:
        """Record a strong read of each execution, then cancel those that still wait."""
        semaphore = asyncio.Semaphore(20)

        async def look(key: str, id: str) -> None:
            async with semaphore:
                began, found = round(run.record.now(), 4), None
                with contextlib.suppress(ApiFailed):
                    found = await run.ask("GET", f"/v1/executions/{id}", query={"steps": "1"})
                run.record.write(
                    self.name, "read", key=key, node=0, began=began, kind="strong", value=_progress(found)
                )
                if found and found["status"] != "cancelled":
                    with contextlib.suppress(ApiFailed):  # it has ended meanwhile
                        await run.ask("POST", f"/v1/executions/{id}/cancel")

        await asyncio.gather(*itertools.starmap(look, self._accepted.items()))

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Return the violations. The value of a read is [steps done, cancelled], or None for "not found"."""
        by_key: dict[str, list[Event]] = defaultdict(list)
        for event in events:
            by_key[event["key"]].append(event)
        return [f"{key}: {wrong}" for key, each in by_key.items() for wrong in _violations(each)]

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        kinds = [event["kind"] for event in events if event["type"] == "read"]
        return {"reads answered in their region": kinds.count("near"), "strong ones": kinds.count("strong")}


def _progress(found: dict[str, Any] | None) -> list[int] | None:
    """Return [steps done, cancelled], or None if the execution was not found."""
    if found is None:
        return None
    done = sum(step["status"] == "completed" for step in found["steps"])
    return [done, int(found["status"] in ("cancelling", "cancelled"))]


def _violations(events: list[Event]) -> list[str]:
    """Return the violations for one execution. All of its reads come after its start was acknowledged."""
    wrong = []
    reads = [event for event in events if event["type"] == "read"]
    for read in reads:
        who = f"a {read['kind']} read at {read['at']:.2f} s at node {read['node']}"
        if read["value"] is None:
            wrong.append(f"it was acknowledged, and {who} does not find it")
            continue
        steps, is_cancelled = read["value"]
        sent = [e["f"] for e in events if e["type"] == "invoke" and e["at"] <= read["at"]]
        if steps > sent.count("signal") or is_cancelled > sent.count("cancel"):
            wrong.append(f"{who} shows {read['value']} after {', '.join(sent)}")
        for cancel in (
            e for e in events if e["type"] == "ok" and e["f"] == "cancel" and e["at"] <= read["began"]
        ):
            if not is_cancelled and (read["kind"] == "strong" or cancel["node"] == read["node"]):
                wrong.append(f"node {cancel['node']} acknowledged the cancel, and {who} does not show it")
        later = (
            e["value"] for e in reads if e["kind"] == "strong" and e["began"] >= read["at"] and e["value"]
        )
        if truth := next((value for value in later if value[0] < steps or value[1] < is_cancelled), None):
            wrong.append(f"{who} shows {read['value']}, and a strong one after it only {truth}")
    return wrong
