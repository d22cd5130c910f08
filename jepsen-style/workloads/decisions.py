"""Checks that every start is accepted within 10 s, whichever region is lost, partitioned, or slow.

Two clients each request a start every second, without waiting for earlier ones. The first tries a random node, and adds
the next node after a rejection or a second of silence. The second is the Python client with default settings and all
node addresses, which is called again if it gives up. Both retry with the same idempotency key.

The wait lasts from the first try until the start is accepted, which means that a majority of voters has it on disk. It
does not include running the step, or time in which a fault keeps all nodes down.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
from collections.abc import Coroutine
from typing import Any, Final

from lab.api import ApiFailed
from lab.availability import PROBE
from lab.record import Unknown

from thaiyyal import ApiError, Client, Unreachable
from workloads.base import Event, Run

LONGEST_S: Final = 10.0
EVERY_S: Final = 1.0
NEXT_NODE_S: Final = 1.0
AFTER_REFUSAL_S: Final = 0.1
STILL_S: Final = 60.0
WAYS: Final = ("at one node after the other", "through the Python client")


class StandsStill(Exception):
    """The cluster no longer accepts starts, so the other clients would wait forever."""


class Decisions:
    """Measures how long starts wait to be accepted."""

    name = "decisions"
    clients = 2

    async def client(self, run: Run, number: int) -> None:
        """Request starts until the run stops, then wait for the pending ones. Raises `StandsStill`."""
        rng = run.rng(self.name)
        async with (
            Client(run.addresses, token=run.token, tenant="probe") as library,
            asyncio.TaskGroup() as waiting,
        ):
            for count in itertools.count():
                if run.stopping.is_set():
                    return
                key = f"d{run.seed}.{number}.{count}"
                nodes = rng.sample(run.nodes, len(run.nodes))
                asking = self._through(library, key) if number else self._round(run, nodes, key)
                waiting.create_task(self._measure(run, number, key, asking), name="decision")
                await run.pause(EVERY_S)

    async def _measure(self, run: Run, number: int, key: str, asking: Coroutine[Any, Any, None]) -> None:
        began, task = run.record.now(), asyncio.create_task(asking, name="decision")

        def waited_s() -> float:
            return max(run.record.now() - max(began, run.down_until), 0.0)

        try:
            while not task.done() and waited_s() < STILL_S:
                await asyncio.wait([task], timeout=1.0)
            run.record.write(
                self.name,
                "decided" if task.done() else "undecided",
                key=key,
                client=number,
                began=round(began, 4),
                value=round(waited_s(), 3),
                load=round(os.getloadavg()[0], 1),
            )
            if not task.done():
                raise StandsStill
            task.result()
        finally:
            task.cancel()

    async def _through(self, library: Client, key: str) -> None:
        while True:
            with contextlib.suppress(ApiError, Unreachable):
                await library.start(PROBE, idempotency_key=key)
                return
            await asyncio.sleep(AFTER_REFUSAL_S)

    async def _round(self, run: Run, nodes: list[int], key: str) -> None:
        tries: set[asyncio.Task[bool]] = set()
        try:
            for node in itertools.cycle(nodes):
                tries.add(asyncio.create_task(self._ask(run, node, key), name="decision"))
                ended, tries = await asyncio.wait(
                    tries, timeout=NEXT_NODE_S, return_when=asyncio.FIRST_COMPLETED
                )
                if any(each.result() for each in ended):
                    return
                if ended:
                    await asyncio.sleep(AFTER_REFUSAL_S)
        finally:
            for each in tries:
                each.cancel()

    async def _ask(self, run: Run, node: int, key: str) -> bool:
        body = {"workflow": PROBE, "idempotency_key": key}
        with contextlib.suppress(ApiFailed, Unknown):
            await run.api.call(node, "POST", "/v1/executions", body, timeout_s=LONGEST_S)
            return True
        return False

    async def finish(self, run: Run) -> None:
        """Do nothing, because every request has completed by now."""

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Report the longest wait of each period in which waits exceeded the limit."""
        late = sorted(
            (event for event in events if event["value"] > LONGEST_S), key=lambda e: (e["client"], e["began"])
        )
        worst: list[Event] = []
        for event in late:
            if not worst or event["began"] > worst[-1]["at"] or event["client"] != worst[-1]["client"]:
                worst.append(event)
            elif event["value"] > worst[-1]["value"]:
                worst[-1] = event
        return [
            f"who asked at {event['began']:.1f} s {WAYS[event['client']]} waited {event['value']:.1f} s"
            f"{' in vain' if event['type'] == 'undecided' else ''}; {LONGEST_S:g} s is the bound "
            f"(the machine's load was {event['load']:g})"
            for event in worst
        ]

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        found = {}
        for client, way in enumerate(WAYS):
            waits = sorted(e["value"] for e in events if e["type"] == "decided" and e["client"] == client)
            figures = (
                f", half within {waits[len(waits) // 2]:.2f} s, all within {waits[-1]:.2f} s" if waits else ""
            )
            found[f"starts {way}{figures}"] = len(waits)
        return found
