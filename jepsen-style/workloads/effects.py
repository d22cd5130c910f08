"""Checks that external effects respect the attempt limit, are never lost, and apply once per idempotency key."""

from __future__ import annotations

from collections import defaultdict

from workloads.base import Event, Run, ended_once, ends

ATTEMPTS_MAX = 20
"""A generous limit. A minute of leader changes can leave six attempts in doubt, rightly ending in
`outcome_unknown`.
"""
WAIT_S = 90.0


class Effects:
    """Makes payments, half of which allow one attempt and the others up to twenty."""

    name = "effects"
    clients = 4

    def __init__(self) -> None:
        self._accepted: dict[str, str] = {}

    async def client(self, run: Run, number: int) -> None:
        """Start payments in sequence. Each runs for up to 1 s, or for longer than the worker timeout.

        Half of the clients prefer a random node for each payment. Otherwise, one node has the capacity for all
        payments, and a fault on any other interrupts none.
        """
        rng = run.rng(self.name, number)
        count = 0
        while not run.stopping.is_set():
            count += 1
            once = rng.random() < 0.5
            key = f"{'once' if once else 'many'}{number}.{count}"
            data = {
                "url": run.ledger.url(key),
                "n": count,
                "before_s": round(rng.uniform(0, 0.5), 3),
                "after_s": round(rng.choice((rng.uniform(0, 0.5), rng.uniform(1.5, 3.5))), 3),
            }
            retry = {
                "max_attempts": 1 if once else ATTEMPTS_MAX,
                "initial_interval_s": 0.1,
                "max_interval_s": 1,
            }
            labels = {"labels": {"prefer:host": str(rng.choice(run.nodes))}} if number % 2 else {}
            step = {"id": "pay", "type": "lab_pay", "data": data, "policy": {"retry": retry, **labels}}
            body = {"workflow": {"language": 2, "nodes": [step], "edges": []}}
            accepted = await run.start(self.name, number, key, body, rng)
            if accepted is None:
                return
            self._accepted[key] = accepted
            await run.pause(rng.uniform(0.0, 0.2))

    async def finish(self, run: Run) -> None:
        """Record the final statuses, then the ledger's entries."""
        await run.note_ends(self.name, self._accepted, WAIT_S)
        for attempt in run.ledger.attempts:
            if attempt.name.startswith(("once", "many")):
                run.record.write(
                    self.name,
                    "effect",
                    key=attempt.name,
                    idempotency_key=attempt.key,
                    attempt=attempt.number,
                    first=attempt.is_first,
                    moment=round(attempt.at - run.record.began_monotonic, 4),
                    sender=attempt.sender,
                )

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Return the violations. `outcome_unknown` is a valid end for a payment that allows only one attempt."""
        wrong = ended_once(events, allowed=frozenset({"completed", "failed"}))
        effects: dict[str, list[Event]] = defaultdict(list)
        for event in events:
            if event["type"] == "effect":
                effects[event["key"]].append(event)
        for key, end in ends(events).items():
            attempts = effects.get(key, [])
            numbers = [attempt["attempt"] for attempt in attempts]
            most = 1 if key.startswith("once") else ATTEMPTS_MAX
            if len(numbers) > most or len(set(numbers)) < len(numbers) or any(n > most for n in numbers):
                wrong.append(f"{key}: attempts {numbers} reached the ledger, of at most {most}")
            if len({attempt["idempotency_key"] for attempt in attempts}) > 1:
                wrong.append(f"{key}: one step under several idempotency keys")
            if end["status"] == "completed" and numbers and end["value"]["attempt"] != max(numbers):
                taken = end["value"]["attempt"]
                wrong.append(
                    f"{key}: the result is that of attempt {taken}, after attempt {max(numbers)} had begun"
                )
            if end["status"] == "completed" and sum(attempt["first"] for attempt in attempts) != 1:
                wrong.append(f"{key}: {end['id']} is completed, and the ledger has no such payment")
            if end["status"] == "failed" and (most > 1 or end["error"] != "outcome_unknown"):
                wrong.append(f"{key}: {end['id']} failed with {end['error']}")
        return wrong

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        keys = [key for key, end in ends(events).items() if end["status"] == "completed"]
        once = sum(key.startswith("once") for key in keys)
        return {"payments that may be tried once": once, "payments that may be repeated": len(keys) - once}
