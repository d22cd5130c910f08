"""Nobody waits longer than 10 s for a decision, whichever region is lost, cut off or slow.

Twice a second somebody wants a start, whether or not the last one has his answer. He asks any node; after a refusal,
or a second without an answer, he asks the next one as well, under the same key. Measured is the time from his first
try to the first answer that says accepted, which a majority of the voters has on its disks. What he then reads of it
is not measured, nor when its step runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
from typing import Final

from lab.api import ApiFailed
from lab.availability import PROBE
from lab.record import Unknown

from workloads.base import Event, Run

LONGEST_S: Final = 10.0
EVERY_S: Final = 0.5
NEXT_NODE_S: Final = 1.0
AFTER_REFUSAL_S: Final = 0.1
STILL_S: Final = 60.0


class StandsStill(Exception):
    """Nothing is decided any more: the other clients would wait for ever."""


class Decisions:
    """See the module's docstring."""

    name = "decisions"
    clients = 1

    async def client(self, run: Run, number: int) -> None:
        """Those who wait when the run stops wait on. Raises StandsStill."""
        rng = run.rng(self.name)
        async with asyncio.TaskGroup() as waiting:
            for count in itertools.count():
                if run.stopping.is_set():
                    return
                nodes = rng.sample(run.nodes, len(run.nodes))
                waiting.create_task(self._want(run, f"d{count}", nodes), name="decision")
                await run.pause(EVERY_S)

    async def _want(self, run: Run, key: str, nodes: list[int]) -> None:
        began = run.record.now()
        tries: set[asyncio.Task[bool]] = set()
        try:
            for node in itertools.cycle(nodes):
                tries.add(asyncio.create_task(self._ask(run, node, key), name="decision"))
                ended, tries = await asyncio.wait(
                    tries, timeout=NEXT_NODE_S, return_when=asyncio.FIRST_COMPLETED
                )
                is_accepted = any(each.result() for each in ended)
                if is_accepted or run.record.now() - max(began, run.down_until) > STILL_S:
                    break
                if ended:
                    await asyncio.sleep(AFTER_REFUSAL_S)
        finally:
            for each in tries:
                each.cancel()
        run.record.write(
            self.name,
            "decided" if is_accepted else "undecided",
            key=key,
            began=round(began, 4),
            value=round(max(run.record.now() - max(began, run.down_until), 0.0), 3),
            load=round(os.getloadavg()[0], 1),
        )
        if not is_accepted:
            raise StandsStill

    async def _ask(self, run: Run, node: int, key: str) -> bool:
        body = {"workflow": PROBE, "idempotency_key": key}
        with contextlib.suppress(ApiFailed, Unknown):
            await run.api.call(node, "POST", "/v1/executions", body, timeout_s=LONGEST_S)
            return True
        return False

    async def finish(self, run: Run) -> None:
        """All have their answer by now."""

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """A sentence for the longest wait of each time in which they were too long."""
        late = sorted((event for event in events if event["value"] > LONGEST_S), key=lambda e: e["began"])
        worst: list[Event] = []
        for event in late:
            if not worst or event["began"] > worst[-1]["at"]:
                worst.append(event)
            elif event["value"] > worst[-1]["value"]:
                worst[-1] = event
        return [
            f"who asked at {event['began']:.1f} s waited {event['value']:.1f} s"
            f"{' in vain' if event['type'] == 'undecided' else ''}; {LONGEST_S:g} s is the bound "
            f"(the machine's load was {event['load']:g})"
            for event in worst
        ]

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        """See Judge."""
        waits = sorted(event["value"] for event in events if event["type"] == "decided")
        figures = (
            f", half within {waits[len(waits) // 2]:.2f} s, all within {waits[-1]:.2f} s" if waits else ""
        )
        return {f"starts decided{figures}": len(waits)}
