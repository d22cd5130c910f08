"""Registers that are workflow functions: queries and updates through any node must be linearizable."""

from __future__ import annotations

import contextlib
import random
from typing import Any, Final

from checker.history import MISMATCH
from lab.api import ApiFailed
from lab.record import Failed, Unknown

from workloads.base import Event, Run
from workloads.register import Register

WORKFLOW: Final = "lab-register"
"""The function in steps/lab_functions.py."""
OPERATIONS_PER_KEY: Final = 150
KEYS_AT_ONCE: Final = 2


class Handlers:
    """Reads with a query, and writes and compares-and-sets with updates, while the function keeps restarting."""

    name = "handlers"
    clients = 4

    def __init__(self) -> None:
        self._done = 0

    async def client(self, run: Run, number: int) -> None:
        """Run operations in sequence, each on one of the current keys."""
        rng = run.rng(self.name, number)
        definition = run.package["described"]["workflows"][WORKFLOW]["definition"]
        pins = {run.package["name"]: run.package["version"]}
        await run.register(WORKFLOW, definition | {"packages": pins}, rng)
        while not run.stopping.is_set():
            key = self._key(rng.randrange(KEYS_AT_ONCE))
            self._done += 1
            try:
                match rng.choice(("read", "write", "cas")):
                    case "read":
                        await self._read(run, number, rng.choice(run.nodes), key)
                    case "write":
                        await self._update(run, number, key, "write", rng.randrange(1000), rng)
                    case "cas":
                        old = await self._read(run, number, rng.choice(run.nodes), key)
                        await self._update(run, number, key, "cas", [old, rng.randrange(1000)], rng)
            except Failed, Unknown:
                await run.pause(rng.uniform(0.0, 0.1))
            await run.pause(rng.uniform(0.005, 0.04))

    def _key(self, number: int) -> str:
        return f"r{self._done // (OPERATIONS_PER_KEY * KEYS_AT_ONCE)}.{number}"

    async def _read(self, run: Run, number: int, node: int, key: str) -> Any:
        """Return the value, or None if no update has started the register."""
        with run.record.operation(self.name, number, "read", key, node=node) as answer:
            try:
                found = await run.api.call(node, "POST", f"/v1/executions/{WORKFLOW}/{key}/queries/read", {})
            except ApiFailed as error:
                if error.code != "not_found":
                    raise
                found = {"result": None}
            answer["value"] = found["result"]
            return found["result"]

    async def _update(
        self, run: Run, number: int, key: str, name: str, value: Any, rng: random.Random
    ) -> None:
        """Send an update, half of the time with `start`. One in ten is resent later, as after a lost response."""
        node, path = rng.choice(run.nodes), f"/v1/executions/{WORKFLOW}/{key}/updates/{name}"
        body = {"payload": value, "key": f"{number}/{self._done}", "wait_s": 4}
        if rng.random() < 0.5:
            body["start"] = {"inputs": {"name": key}}
        with run.record.operation(self.name, number, name, key, value, node=node) as answer:
            try:
                reply = await run.api.call(node, "POST", path, body)
            except ApiFailed as error:
                raise Failed(MISMATCH) if error.code == "update_rejected" else error from None
            if reply["status"] == "pending":
                raise Unknown("the update is pending")
            answer["execution"] = reply["execution_id"]
        if rng.random() < 0.1:
            await run.pause(rng.uniform(0.0, 0.2))
            await run.api.call(rng.choice(run.nodes), "POST", path, body)

    async def finish(self, run: Run) -> None:
        """Read the most recent keys once more from every node."""
        for number in range(KEYS_AT_ONCE):
            for node in run.nodes:
                with contextlib.suppress(ApiFailed, Unknown):
                    await self._read(run, self.clients, node, self._key(number))

    check = staticmethod(Register.check)

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        executions = {(event["key"], event["execution"]) for event in events if "execution" in event}
        return Register.seen(events) | {
            "rejections": sum(event.get("error") == MISMATCH for event in events),
            "restarts": len(executions) - len({key for key, _ in executions}),
        }
