"""Checks the region placement of steps, and that the attempts of a write never overlap.

A step that requires a region runs nowhere else, and one that only prefers regions may run anywhere. No attempt of a
write starts while an earlier one is running, even in a partitioned region that still reaches the ledger.
"""

from __future__ import annotations

import contextlib
from collections import defaultdict
from typing import Any, Final

from lab.api import ApiFailed

from workloads.base import Event, Run, ended_once, ends

WAIT_S: Final = 90.0
SHORT_S: Final = (0.0, 0.5, 2.0)
LONG_S: Final = 14.0  # longer than a lease plus an election, so the next attempt could overlap
RETRY: Final = {"max_attempts": 20, "initial_interval_s": 0.1, "max_interval_s": 1}


class Placed:
    """Runs write steps that report to the ledger continually while they run."""

    name = "placed"
    clients = 1

    def __init__(self) -> None:
        self._accepted: dict[str, str] = {}
        self._requires: dict[str, str] = {}

    async def client(self, run: Run, number: int) -> None:
        """Start steps that require one region, or that prefer one or two. Most of the latter run for a long time."""
        rng = run.rng(self.name, number)
        count = 0
        while not run.stopping.is_set():
            count += 1
            key = f"placed{number}.{count}"
            regions = rng.sample(run.working, min(rng.randint(1, 2), len(run.working)))
            where: dict[str, Any] = {"region": regions[0]} if rng.random() < 0.4 else {"prefer": regions}
            is_long = "prefer" in where and rng.random() < 0.7
            data = {"url": run.ledger.url(key), "seconds": LONG_S if is_long else rng.choice(SHORT_S)}
            step = {"id": "work", "type": "lab_works", "data": data, "policy": {"retry": RETRY, **where}}
            self._requires[key] = where.get("region", "")
            run.record.write(self.name, "asked", key=key, value=where)
            body = {"workflow": {"language": 2, "nodes": [step], "edges": []}}
            accepted = await run.start(self.name, number, key, body, rng)
            if accepted is None:
                return
            self._accepted[key] = accepted
            await run.pause(rng.uniform(0.3, 1.2))

    async def finish(self, run: Run) -> None:
        """Record the outcomes. First cancel executions that require a lost region, which would wait forever."""
        gone = {node.region for node in run.gone}
        for key, id in self._accepted.items():
            if self._requires[key] in gone:
                run.record.write(self.name, "stranded", key=key)
                with contextlib.suppress(ApiFailed):  # it has ended
                    await run.ask("POST", f"/v1/executions/{id}/cancel")
        await run.note_ends(self.name, self._accepted, WAIT_S)
        moments: dict[tuple[str, int, str], list[float]] = defaultdict(list)
        for report in run.ledger.attempts:
            if report.name in self._requires:
                moments[report.name, report.number, report.sender].append(
                    report.body["n"] - run.record.began_monotonic
                )
        for (key, attempt, sender), each in moments.items():
            during = [round(min(each), 4), round(max(each), 4)]
            run.record.write(
                self.name, "worked", key=key, attempt=attempt, region=run.regions[sender], value=during
            )

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Return the violations. Steps report times from the monotonic clock that all hosts share."""
        stranded = {event["key"] for event in events if event["type"] == "stranded"}
        wrong = ended_once([event for event in events if event["key"] not in stranded])
        wrong += ended_once(
            [event for event in events if event["key"] in stranded],
            allowed=frozenset({"completed", "cancelled"}),
        )
        placements = {event["key"]: event["value"] for event in events if event["type"] == "asked"}
        worked: dict[str, list[Event]] = defaultdict(list)
        for event in sorted((e for e in events if e["type"] == "worked"), key=lambda e: e["attempt"]):
            key, attempt, region = event["key"], event["attempt"], event["region"]
            if placements[key].get("region", region) != region:
                wrong.append(
                    f"{key}: requires {placements[key]['region']}, and attempt {attempt} ran in {region}"
                )
            for earlier in worked[key]:
                if earlier["attempt"] == attempt:
                    wrong.append(f"{key}: attempt {attempt} ran on two nodes")
                elif (both_s := earlier["value"][1] - event["value"][0]) > 0:
                    wrong.append(
                        f"{key}: attempt {earlier['attempt']} went on in {earlier['region']} for {both_s:.2f} s "
                        f"after attempt {attempt} had begun in {region}"
                    )
            worked[key].append(event)
        return wrong + [
            f"{key}: {end['id']} is completed, and never ran"
            for key, end in ends(events).items()
            if end["status"] == "completed" and not worked[key]
        ]

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        ran = {event["key"] for event in events if event["type"] == "worked"}
        required = sum(e["type"] == "asked" and e["key"] in ran and "region" in e["value"] for e in events)
        again = sum(event["type"] == "worked" for event in events) - len(ran)
        return {
            "steps that require a region": required,
            f"that prefer some, {again} attempts after another": len(ran) - required,
        }
