"""Checks that per-key concurrency limits hold, no dead letter is lost, and higher priorities run first.

Some dead letters are redriven during the faults. Each of those steps must take effect exactly once.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter, defaultdict

from lab.api import ApiFailed
from lab.record import Unknown

from workloads.base import ENDS, Event, Run, ended_once, ends

SLOTS = 3
WAIT_S = 90.0
ORDERED = 120
OVERTAKEN_MAX = 12
"""The tolerated priority inversions per worker, which runs eight tasks per slot concurrently (ADR 0013)."""

REDRIVE = ("/v1/dead-letters:redrive", {"code": "curable", "all": True, "resend_unknown": True})


class Queue:
    """Runs steps that share three concurrency slots, and steps that fail and become dead letters."""

    name = "queue"
    clients = 4

    def __init__(self) -> None:
        self._held: dict[str, str] = {}
        self._poison: dict[str, str] = {}
        self._curable: dict[str, str] = {}

    async def client(self, run: Run, number: int) -> None:
        """Start executions. Half take a slot, and the others fail either always or until they are redriven."""
        rng = run.rng(self.name, number)
        count = 0
        while not run.stopping.is_set():
            count += 1
            kind = rng.choice(("slot", "slot", "poison", "curable"))
            key = f"{kind}{number}.{count}"
            if kind == "curable":
                retry = {"max_attempts": 20, "initial_interval_s": 0.05, "max_interval_s": 1}
                step = {
                    "id": "a",
                    "type": "lab_cured",
                    "data": {"url": run.ledger.url(key), "n": count},
                    "policy": {"on_exhausted": "dead_letter", "retry": retry},
                }
            elif kind == "poison":
                policy = {
                    "on_exhausted": "dead_letter",
                    "retry": {"max_attempts": 2, "initial_interval_s": 0.05},
                }
                step = {
                    "id": "a",
                    "type": "fail",
                    "data": {"message": key, "code": "poison"},
                    "policy": policy,
                }
            else:
                data = {"url": run.ledger.url("slot"), "n": number * 100_000 + count, "seconds": 0.1}
                policy = {
                    "concurrency": {"key": "'lab'", "max": SLOTS},
                    "retry": {"max_attempts": 20, "initial_interval_s": 0.05, "max_interval_s": 1},
                }
                step = {"id": "a", "type": "lab_hold", "data": data, "policy": policy}
            body = {"workflow": {"language": 2, "nodes": [step], "edges": []}}
            accepted = await run.start(self.name, number, key, body, rng)
            if accepted is None:
                return
            {"slot": self._held, "poison": self._poison, "curable": self._curable}[kind][key] = accepted
            if rng.random() < 0.2:
                with contextlib.suppress(ApiFailed, Unknown):
                    await run.api.call(rng.choice(run.nodes), "POST", *REDRIVE)
            await run.pause(rng.uniform(0.0, 0.3))

    async def finish(self, run: Run) -> None:
        """Finish the slot steps, resolve and purge the dead letters, then test priority order through the ledger."""
        await run.note_ends(self.name, self._held, WAIT_S)
        await self._cure(run)
        letters = await self._letters(run)
        run.record.write(self.name, "letters", value=letters)
        await run.ask("POST", "/v1/dead-letters:purge", {"code": "poison", "all": True})
        await run.note_ends(self.name, self._poison, WAIT_S)
        run.record.write(self.name, "letters_left", value=await self._letters(run))
        for attempt in run.ledger.attempts:
            if attempt.name in ("slot-enter", "slot-leave"):
                run.record.write(
                    self.name,
                    attempt.name.removeprefix("slot-"),
                    value=attempt.body["n"],
                    moment=attempt.at - run.record.began_monotonic,
                )
        await self._order(run)

    async def _cure(self, run: Run) -> None:
        """Redrive the remaining curable dead letters, and record their ledger entries."""
        deadline = asyncio.get_running_loop().time() + WAIT_S
        left = dict(self._curable)
        while left and asyncio.get_running_loop().time() < deadline:
            await run.ask("POST", *REDRIVE)
            found = await asyncio.gather(*(run.end_of(id, 0.5) for id in left.values()))
            left = {key: left[key] for key, end in zip(left, found, strict=True) if end["status"] not in ENDS}
        await run.note_ends(self.name, self._curable, 0.0)
        for attempt in run.ledger.attempts:
            if attempt.name in self._curable and attempt.is_first:
                run.record.write(self.name, "cured", key=attempt.name, value=attempt.key)

    async def _letters(self, run: Run) -> list[str]:
        """Return the ids of the executions that have a poison dead letter."""
        found: list[str] = []
        cursor: str | None = None
        while True:
            query = {"code": "poison", "limit": "500"} | ({"cursor": cursor} if cursor else {})
            page = await run.ask("GET", "/v1/dead-letters", query=query)
            found += [letter["execution_id"] for letter in page["dead_letters"]]
            cursor = page["cursor"]
            if cursor is None:
                return found

    async def _order(self, run: Run) -> None:
        """Pause a queue, fill it with random priorities, resume it, and record the order of execution."""
        rng = run.rng(self.name, "order")
        await run.ask("POST", "/v1/queues/ordered/pause", {})
        accepted = {}
        # not writes, of which a queue grants 64 in arrival order (ADR 0005)
        policy = {
            "queue": "ordered",
            "effect": "read",
        }
        for count in range(ORDERED):
            priority = rng.randrange(10)
            data = {"url": run.ledger.url("ordered"), "n": priority}
            step = {"id": "a", "type": "lab_pay", "data": data, "policy": policy}
            body = {"workflow": {"language": 2, "nodes": [step], "edges": []}, "priority": priority}
            answer = await run.ask("POST", "/v1/executions", {**body, "idempotency_key": f"ordered{count}"})
            accepted[f"ordered{count}"] = answer["id"]
        await run.ask("POST", "/v1/queues/ordered/resume", {})
        await run.note_ends(self.name, accepted, WAIT_S)
        came = [[a.sender, a.body["n"]] for a in run.ledger.attempts if a.name == "ordered"]
        run.record.write(self.name, "ordered", value=came)

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Return the violations of the concurrency limit, the dead-letter guarantees, and priority order."""
        poison = [event for event in events if str(event.get("key")).startswith("poison")]
        others = [event for event in events if str(event.get("key")).startswith(("slot", "curable"))]
        wrong = ended_once(others) + ended_once(poison, allowed=frozenset({"failed"}))
        wrong += _check_concurrency(events)
        cured = Counter(event["key"] for event in events if event["type"] == "cured")
        for key, end in ends(events).items():
            if key.startswith("curable") and end["status"] == "completed" and cured[key] != 1:
                wrong.append(f"{key}: {end['id']} was driven again and took effect {cured[key]} times")
        made = {end["id"] for end in ends(poison).values()}
        for event in events:
            if event["type"] == "letters":
                counts = Counter(event["value"])
                wrong += [f"{id} has {n} letters" for id, n in counts.items() if n > 1]
                wrong += [f"{id} failed for good and has no letter" for id in sorted(made - counts.keys())]
                wrong += [f"{id} has a letter, and is no poison" for id in sorted(counts.keys() - made)]
            if event["type"] == "letters_left" and event["value"]:
                wrong.append(f"{len(event['value'])} letters are there after they were purged")
            if event["type"] == "ordered":
                wrong += _check_priorities(event["value"])
        return wrong

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        return {
            "steps with a slot": sum(event["type"] == "enter" for event in events),
            "letters": sum(len(event["value"]) for event in events if event["type"] == "letters"),
            "letters driven again": sum(event["type"] == "cured" for event in events),
            "tasks in order": sum(len(event["value"]) for event in events if event["type"] == "ordered"),
        }


def _check_concurrency(events: list[Event]) -> list[str]:
    """Check that no more steps ran at once than there are slots.

    A `read` is dispatched again if its worker seems lost, and may keep running there without its slot. Steps that ran
    more than once are ignored, because the history does not show which run held the slot.
    """
    runs: dict[float, list[tuple[float, int]]] = defaultdict(list)
    for event in events:
        if event["type"] in ("enter", "leave"):
            runs[event["value"]].append((event["moment"], 1 if event["type"] == "enter" else -1))
    changes = [change for run in runs.values() if len(run) == 2 for change in run]
    at_once = 0
    for moment, change in sorted(changes):
        at_once += change
        if at_once > SLOTS:
            return [f"{at_once} steps had one of {SLOTS} slots at {moment:.3f} s"]
    return []


def _check_priorities(came: list[tuple[str, int]]) -> list[str]:
    """Check how many lower-priority tasks ran before each task. Compare per worker, because workers differ
    in speed.
    """
    for position, (worker, priority) in enumerate(came):
        before = sum(w == worker and other < priority for w, other in came[:position])
        if before > OVERTAKEN_MAX:
            return [f"{before} tasks of lower priority ran before one of priority {priority} at {worker}"]
    return [] if len(came) >= ORDERED else [f"only {len(came)} of {ORDERED} ordered tasks ran"]
