"""Checks that every accepted execution of a random graph (graphs.py) ends once, with its fault-free result."""

from __future__ import annotations

import json

from workloads.base import ENDS, Event, Run, acknowledged, ended_once, ends
from workloads.graphs import CHILD, CHILD_ID, random_graph, result_of, workflow_of

WAIT_S = 90.0


class Executions:
    """Starts executions of random graphs."""

    name = "executions"
    clients = 6

    def __init__(self) -> None:
        self._accepted: dict[str, str] = {}

    async def client(self, run: Run, number: int) -> None:
        """Start executions in sequence. Repeat some accepted starts, like a client that lost the response."""
        rng = run.rng(self.name, number)
        await run.register(CHILD_ID, CHILD, rng)
        count = 0
        while not run.stopping.is_set():
            count += 1
            key = f"x{number}.{count}"
            graph = random_graph(rng)
            body = {"workflow": workflow_of(graph), "inputs": {"n": count}}
            accepted = await run.start(self.name, number, key, body, rng)
            if accepted is None:
                return
            self._accepted[key] = accepted
            run.record.write(
                self.name, "expected", key=key, value=result_of(graph, count), graph=json.dumps(graph)
            )
            if rng.random() < 0.3:
                await run.start(self.name, number, key, body, rng)
            await run.pause(rng.uniform(0.0, 0.15))

    async def finish(self, run: Run) -> None:
        """Record each final status, and the number of executions per key."""
        await run.note_ends(self.name, self._accepted, WAIT_S)
        counts: dict[str, int] = {}
        for item in await run.executions(tag=f"workload:{self.name}"):
            if item["status"] not in ENDS:
                run.record.write(self.name, "stuck", key=item["tags"]["key"], id=item["id"])
            counts[item["tags"]["key"]] = counts.get(item["tags"]["key"], 0) + 1
        run.record.write(self.name, "counts", value=counts)

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Check that each key has exactly one execution, which ended with the expected result."""
        wrong = ended_once(events)
        found = ends(events)
        expected = {event["key"]: event["value"] for event in events if event["type"] == "expected"}
        for key, value in expected.items():
            if key in found and found[key]["status"] == "completed" and found[key]["value"] != value:
                wrong.append(f"{key}: {found[key]['id']} gave {found[key]['value']}, not {value}")
        for event in events:
            if event["type"] == "stuck":
                wrong.append(f"{event['key']}: {event['id']} has not ended")
            if event["type"] == "counts":
                counts = event["value"]
                wrong += [
                    f"{key}: there are {count} executions of it" for key, count in counts.items() if count > 1
                ]
                missing = acknowledged(events).keys() - counts.keys()
                wrong += [f"{key}: accepted, and not in the list" for key in sorted(missing)]
        return wrong

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        return {"executions": len(ends(events))}
