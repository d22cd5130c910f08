"""Checks that each sender's signals arrive exactly once and in order, across leader changes."""

from __future__ import annotations

import asyncio
import itertools
import random

from lab.api import ApiFailed
from lab.record import Unknown

from workloads.base import Event, Run, ended_once, ends

SENDERS = 2
EACH = 6
WAIT_S = 60.0
REFUSED = ("conflict", "not_found", "not_waiting", "signal_unknown")


class Signals:
    """Runs executions that each receive twelve signals from two senders."""

    name = "signals"
    clients = 3

    def __init__(self) -> None:
        self._accepted: dict[str, str] = {}

    async def client(self, run: Run, number: int) -> None:
        """One execution at a time, fed by two senders at once."""
        rng = run.rng(self.name, number)
        count = 0
        while not run.stopping.is_set():
            count += 1
            key = f"g{number}.{count}"
            accepted = await run.start(self.name, number, key, {"workflow": workflow()}, rng)
            if accepted is None:
                return
            self._accepted[key] = accepted
            senders = (self._send(run, accepted, f"{key}/{sender}", sender, rng) for sender in range(SENDERS))
            await asyncio.gather(*senders)

    async def _send(self, run: Run, execution_id: str, name: str, sender: int, rng: random.Random) -> None:
        """Retry each signal until it is acknowledged, even after the run stops, because the execution waits
        for all.
        """
        for position in range(EACH):
            body = {"payload": [sender, position], "key": f"{name}/{position}"}
            while True:
                try:
                    node = rng.choice(run.nodes)
                    await run.api.call(node, "POST", f"/v1/executions/{execution_id}/signals/go", body)
                    break
                except (ApiFailed, Unknown) as error:
                    if isinstance(error, ApiFailed) and error.code in REFUSED:
                        run.record.write(self.name, "refused", key=name, value=position, error=str(error))
                        return
                    await asyncio.sleep(rng.uniform(0.02, 0.3))
            await run.pause(rng.uniform(0.0, 0.3))

    async def finish(self, run: Run) -> None:
        """Record the signals that each execution received."""
        await run.note_ends(self.name, self._accepted, WAIT_S)

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Check that all signals arrived, in each sender's order."""
        wrong = ended_once(events)
        wrong += [
            f"{e['key']}: signal {e['value']} was refused: {e['error']}"
            for e in events
            if e["type"] == "refused"
        ]
        for key, end in ends(events).items():
            if end["status"] != "completed":
                continue
            for sender in range(SENDERS):
                heard = [position for who, position in end["value"] if who == sender]
                if heard != list(range(EACH)):
                    wrong.append(f"{key}: {end['id']} heard {heard} of sender {sender}")
        return wrong

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        return {"executions with 12 signals each": len(ends(events))}


def workflow() -> dict[str, object]:
    """Return a chain of waits for one signal name, whose result lists the received payloads."""
    names = [f"w{index}" for index in range(SENDERS * EACH)]
    nodes: list[dict[str, object]] = [
        {"id": name, "type": "wait_signal", "data": {"name": "go"}} for name in names
    ]
    heard = ", ".join(f"node.{name}.payload" for name in names)
    nodes.append({"id": "heard", "type": "expression", "data": {"expression": f"[{heard}]"}})
    chain = [*names, "heard"]
    edges = [{"source": a, "target": b} for a, b in itertools.pairwise(chain)]
    return {"language": 2, "nodes": nodes, "edges": edges}
