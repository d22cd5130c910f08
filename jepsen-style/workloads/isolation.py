"""Checks that steps which time out, block, leak memory or crash never leave another step's payment in doubt.

The payments and the misbehaving steps (*disturbances*) are in one project and one tenant. A payment has one attempt,
and must complete. The loss of a node would rightly leave payments in doubt, so this workload runs without other faults.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from workloads.base import Event, Run, acknowledged, ended_once, ends

TIMEOUT_S: Final = 1.0
WAIT_S: Final = 60.0
PAYMENT_S: Final = (1.5, 5.0)
"""How long a payment continues after its effect. Many outlast the time that a stuck step gets to stop."""
PAYMENTS: Final = {"sync": "lab_pay_sync", "async": "lab_pay"}


class Disturbance(NamedTuple):
    """A misbehaving step. `error` is the code with which it must fail, or None if it may complete."""

    title: str
    step_type: str
    error: str | None
    data: dict[str, Any] = {}  # noqa: RUF012


DISTURBANCES: Final = {
    "sleeps": Disturbance("synchronous timeouts", "lab_sleeps", "timeout"),
    "awaits": Disturbance("async timeouts", "lab_awaits", "timeout"),
    "blocks": Disturbance("blocked event loops", "lab_blocks", "timeout"),
    "stubborn": Disturbance("ignored cancellations", "lab_stubborn", "timeout"),
    "leaks": Disturbance("leaks", "lab_leaks", None, {"blocks": 6}),
    "exhausts": Disturbance("exhausted runners", "lab_leaks", "out_of_memory", {"blocks": 100}),
    "crashes": Disturbance("crashes", "lab_crashes", "outcome_unknown"),
}


class Isolation:
    """Makes synchronous and async payments, while a third client starts one disturbance after another."""

    name = "isolation"
    clients = len(PAYMENTS) + 1

    def __init__(self) -> None:
        self._accepted: dict[str, str] = {}
        self._payment_s: dict[str, float] = {}

    async def client(self, run: Run, number: int) -> None:
        """Start one kind of payment, or all kinds of disturbances, until the run stops."""
        rng = run.rng(self.name, number)
        is_paying = number < len(PAYMENTS)
        kinds = [list(PAYMENTS)[number]] if is_paying else rng.sample(list(DISTURBANCES), len(DISTURBANCES))
        for count, kind in enumerate(itertools.cycle(kinds)):
            key = f"{kind}-{count}"
            data: dict[str, Any] = {"url": run.ledger.url(key)}
            policy: dict[str, Any] = {"retry": {"max_attempts": 1}}
            if is_paying:
                self._payment_s[key] = round(rng.uniform(*PAYMENT_S), 3)
                step_type, data = PAYMENTS[kind], data | {"n": count, "after_s": self._payment_s[key]}
            else:
                _, step_type, error, more = DISTURBANCES[kind]
                data |= more
                policy |= {"timeout_s": TIMEOUT_S} if error == "timeout" else {}
            step = {"id": kind, "type": step_type, "data": data, "policy": policy}
            accepted = await run.start(
                self.name, number, key, {"workflow": {"language": 2, "nodes": [step]}}, rng
            )
            if accepted is not None:
                self._accepted[key] = accepted
            await run.pause(rng.uniform(0.1, 0.3) if is_paying else rng.uniform(0.3, 0.9))
            if run.stopping.is_set():
                return

    async def finish(self, run: Run) -> None:
        """Record the final statuses, then when and on which node each step ran."""
        await run.note_ends(self.name, self._accepted, WAIT_S)
        for attempt in run.ledger.attempts:
            if attempt.name in self._accepted:
                run.record.write(
                    self.name,
                    "effect",
                    key=attempt.name,
                    moment=round(attempt.at - run.record.began_monotonic, 4),
                    lasts_s=self._payment_s.get(attempt.name, 0.0),
                    sender=attempt.sender,
                )

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Check that every payment has completed with one effect, and that every disturbance has ended."""
        payments = [event for event in events if _kind(event) in PAYMENTS]
        disturbances = [event for event in events if _kind(event) in DISTURBANCES]
        wrong = ended_once(payments) + ended_once(disturbances, allowed=frozenset({"completed", "failed"}))
        effects = Counter(event["key"] for event in events if event["type"] == "effect")
        return wrong + [
            f"{key}: the step reached the ledger {effects[key]} times"
            for key in acknowledged(events)
            if effects[key] != 1
        ]

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        """Count the payments, and the disturbances that occurred on a node while it ran both kinds of payment."""
        effects = [event for event in events if event["type"] == "effect"]
        found = ends(events)
        counts = Counter(_kind(effect) for effect in effects if _kind(effect) in PAYMENTS)
        for effect in effects:
            if (kind := _kind(effect)) in DISTURBANCES and effect["key"] in found:
                error = DISTURBANCES[kind].error
                moment = effect["moment"] + (TIMEOUT_S if error == "timeout" else 0.0)
                is_beside = PAYMENTS.keys() <= set(_running(effects, effect["sender"], moment))
                counts[kind] += is_beside and found[effect["key"]]["error"] == error
        return {f"{kind} payments": counts[kind] for kind in PAYMENTS} | {
            f"{each.title} beside payments": counts[kind] for kind, each in DISTURBANCES.items()
        }


def _kind(event: Event) -> str:
    return str(event.get("key")).partition("-")[0]


def _running(effects: list[Event], sender: str, moment: float) -> Iterator[str]:
    """Yield the kind of each payment that a node was running at this moment."""
    for each in effects:
        if each["sender"] == sender and each["moment"] < moment < each["moment"] + each["lasts_s"]:
            yield _kind(each)
