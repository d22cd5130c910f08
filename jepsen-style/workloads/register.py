"""Registers of `/v1/kv`: reads, writes and compare-and-set through any node must be linearizable."""

from __future__ import annotations

import contextlib
import json
import random
from collections import Counter
from typing import Any

from checker.history import parse_history
from checker.linearizability import Verdict, check
from checker.models import model_named
from lab.api import ApiFailed
from lab.record import Unknown

from workloads.base import Event, Run
from workloads.verdicts import Undecided

OPERATIONS_PER_KEY = 150  # keeps histories short, because the search grows with the unknown outcomes
KEYS_AT_ONCE = 4
_FIELDS = ("process", "type", "f", "key", "value", "error")


class Register:
    """Runs random reads, writes, and compare-and-sets on the key-value store."""

    name = "register"
    clients = 8

    def __init__(self) -> None:
        self._done = 0

    async def client(self, run: Run, number: int) -> None:
        """Run operations in sequence, each on one of the current keys."""
        rng = run.rng(self.name, number)
        while not run.stopping.is_set():
            generation = self._done // (OPERATIONS_PER_KEY * KEYS_AT_ONCE)
            key = f"r{generation}.{rng.randrange(KEYS_AT_ONCE)}"
            self._done += 1
            node = rng.choice(run.nodes)
            try:
                match rng.choice(("read", "write", "cas")):
                    case "read":
                        await self._read(run, number, node, key)
                    case "write":
                        await self._write(run, number, node, key, rng)
                    case "cas":
                        await self._cas(run, number, node, key, rng.randrange(1000))
            except ApiFailed, Unknown:
                await run.pause(rng.uniform(0.0, 0.1))
            await run.pause(rng.uniform(0.005, 0.04))

    async def _write(self, run: Run, number: int, node: int, key: str, rng: random.Random) -> None:
        """Write a value. One write in ten is resent later, as by a client or proxy that lost the response."""
        value, name = rng.randrange(1000), f"{key}/{number}/{self._done}"
        path, body = f"/v1/kv/{key}", {"value": value}
        with run.record.operation(self.name, number, "write", key, value, node=node):
            await run.api.call(node, "PUT", path, body, key=name)
        if rng.random() < 0.1:
            await run.pause(rng.uniform(0.0, 0.2))
            await run.api.call(rng.choice(run.nodes), "PUT", path, body, key=name)

    async def _read(self, run: Run, number: int, node: int, key: str) -> tuple[Any, int]:
        """Return the value and its revision, or (None, 0) if the key does not exist."""
        with run.record.operation(self.name, number, "read", key, node=node) as answer:
            try:
                found = await run.api.call(node, "GET", f"/v1/kv/{key}")
            except ApiFailed as error:
                if error.code != "not_found":
                    raise
                found = {"value": None, "revision": 0}
            answer["value"] = found["value"]
            return found["value"], found["revision"]

    async def _cas(self, run: Run, number: int, node: int, key: str, new: int) -> None:
        """Read, then write if the revision is unchanged. A revision identifies one value, so this is a cas on the
        value.
        """
        old, revision = await self._read(run, number, node, key)
        with run.record.operation(self.name, number, "cas", key, [old, new], node=node):
            await run.api.call(node, "PUT", f"/v1/kv/{key}", {"value": new, "if_revision": revision})

    async def finish(self, run: Run) -> None:
        """Read the most recent keys once more from every node."""
        generation = self._done // (OPERATIONS_PER_KEY * KEYS_AT_ONCE)
        for number in range(KEYS_AT_ONCE):
            for node in run.nodes:
                with contextlib.suppress(ApiFailed, Unknown):
                    await self._read(run, self.clients, node, f"r{generation}.{number}")

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Check each key for linearizability."""
        lines = []
        for event in events:
            fields = {name: event[name] for name in _FIELDS if name in event}
            lines.append(json.dumps({"order": len(lines), **fields}))
        outcome = check(parse_history(lines), model_named("cas-register", initial=None), time_limit_s=60.0)
        if outcome.verdict is Verdict.LINEARIZABLE:
            return []
        if outcome.verdict is Verdict.UNKNOWN:
            raise Undecided(f"not decided for key {outcome.key}: {outcome.reason}")
        return [f"key {outcome.key} is not linearizable: nothing gets past {outcome.blocked}"]

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        done = Counter(event["f"] for event in events if event["type"] == "ok")
        return {"reads": done["read"], "writes": done["write"], "compare-and-sets": done["cas"]}
