"""Reads of executions that are answered in the region where they are asked: they may be behind, but they are never
ahead of the truth, and they show what was acknowledged through the same node.

An execution here only moves on: by a step for each signal, and to cancelled. So two reads of it can be compared.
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

STEPS: Final = 4  # one more than signals are sent: it ends only by a cancel
WORKFLOW: Final = {
    "language": 2,
    "nodes": [{"id": f"w{n}", "type": "wait_signal", "data": {"name": "go"}} for n in range(STEPS)],
    "edges": [{"source": f"w{n}", "target": f"w{n + 1}"} for n in range(STEPS - 1)],
}
TIMEOUT_S: Final = 2.0  # soon enough at the next node to meet a fault in its beginning


class Reads:
    """Each change, whatever its answer, is followed by a read at its node, one at any node, and a strong one."""

    name = "reads"
    clients = 3

    def __init__(self) -> None:
        self._accepted: dict[str, str] = {}

    async def client(self, run: Run, number: int) -> None:
        """One execution after the other: started, signalled, cancelled."""
        rng = run.rng(self.name, number)
        for count in itertools.count():
            key, node = f"near{number}.{count}", rng.choice(run.nodes)
            await run.pause(rng.uniform(0.02, 0.3))
            if run.stopping.is_set():
                return
            try:
                answer = await self._change(run, number, key, node, "start", "", {"workflow": WORKFLOW})
            except (ApiFailed, Unknown):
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
        """The truth about each; then those that still wait are cancelled."""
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
        """A read has [steps done, cancelled], or None for "not found"."""
        by_key: dict[str, list[Event]] = defaultdict(list)
        for event in events:
            by_key[event["key"]].append(event)
        return [f"{key}: {wrong}" for key, each in by_key.items() for wrong in _violations(each)]

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        """See Judge."""
        kinds = [event["kind"] for event in events if event["type"] == "read"]
        return {"reads answered in their region": kinds.count("near"), "strong ones": kinds.count("strong")}


def _progress(found: dict[str, Any] | None) -> list[int] | None:
    """How far it has come."""
    if found is None:
        return None
    done = sum(step["status"] == "completed" for step in found["steps"])
    return [done, int(found["status"] in ("cancelling", "cancelled"))]


def _violations(events: list[Event]) -> list[str]:
    """Of one execution. Nothing is read before its start was acknowledged."""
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
