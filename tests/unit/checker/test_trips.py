"""Tests the checker of the `trips` workload with forged histories."""

from __future__ import annotations

import pytest
from workloads.base import Event
from workloads.trips import Trips
from workloads.verdicts import judge, word

BOOKED = "charge flight inn motel undo_motel close"
REFUNDED = "charge flight inn undo_inn undo_flight undo_charge close"


def effects(steps: str, key: str = "trip1", customer: str = "ann") -> list[Event]:
    return [{"type": "effect", "step": step, "trip": key, "customer": customer} for step in steps.split()]


def end(status: str, key: str = "trip1", *signals: str) -> Event:
    return {"type": "end", "key": key, "id": f"id of {key}", "status": status, "signals": signals}


def trip(status: str, steps: str, key: str = "trip1") -> list[Event]:
    return [*effects(steps, key), end(status, key)]


def ok(f: str, key: str, value: object) -> Event:
    return {"type": "ok", "f": f, "key": key, "value": value}


def account(*points: int, status: str = "completed") -> list[Event]:
    """Return an account for which two signals were acknowledged."""
    closed = {"type": "account", "key": "account1", "status": status, "points": list(points)}
    return [ok("points", "account1", 0), ok("points", "account1", 1), closed]


def overlapping(customer: str) -> list[Event]:
    return [
        *effects("charge undo_charge"),
        *effects("charge", "trip2", customer),
        *trip("failed", "close"),
        *effects("undo_charge close", "trip2", customer),
        end("cancelled", "trip2"),
    ]


CONFIRM = ok("confirm", "ann", "id of trip1")
VALID = {
    "two trips in turn": [*trip("completed", BOOKED), *trip("failed", REFUNDED, "trip2")],
    "trips of two customers at once": overlapping("bob"),
    "a trip that is replaced before it starts": [end("cancelled")],
    "a start that uses an existing trip": [ok("start", "trip2", "id of trip1"), end("cancelled")],
    "a signal that is not read": [CONFIRM, end("cancelled", "trip1", "confirm")],
    "all points": account(0, 1),
    "points that were not acknowledged": account(0, 1, 2),
}
INVALID = {
    "a lost refund": (trip("failed", "charge close"), "failed with the bookings ['charge']"),
    "a second refund": (trip("failed", "charge undo_charge undo_charge close"), "took effect 2 times"),
    "a refund without a charge": (trip("cancelled", "undo_charge close"), "never booked"),
    "two hotels": (trip("completed", "charge flight inn motel close"), "completed with the bookings"),
    "no hotel": (trip("completed", "charge flight inn undo_inn close"), "completed with the bookings"),
    "a wrong order": (trip("failed", "charge flight undo_charge undo_flight close"), "undone before"),
    "an early finally step": (trip("failed", "charge close undo_charge"), "finally step"),
    "a trip that never ends": (trip("waiting", "charge"), "it is waiting"),
    "a charge without a trip": (effects("charge"), "has no execution"),
    "a lost start": ([ok("start", "trip1", "id of trip1")], "does not exist"),
    "a start with two executions": ([end("cancelled"), end("cancelled")], "2 executions"),
    "a key with two holders": (overlapping("ann"), "both held the key ann"),
    "a lost answer": ([CONFIRM, end("cancelled")], "lost an acknowledged signal"),
    "lost points": (account(0), "but it received"),
    "repeated points": (account(0, 1, 1), "but it received"),
    "reordered points": (account(1, 0), "but it received"),
    "a failed account": (account(status="failed"), "it is failed"),
    "a lost account": (account()[:-1], "it is missing"),
}


@pytest.mark.parametrize("name", VALID)
def test_a_valid_history_is_accepted(name: str) -> None:
    assert Trips.check(VALID[name]) == []


@pytest.mark.parametrize("name", INVALID)
def test_a_violation_is_reported_once(name: str) -> None:
    history, reason = INVALID[name]
    [found] = Trips.check(history)
    assert reason in found


def test_a_run_passes_only_with_a_completed_trip_a_refund_and_points() -> None:
    parts = [trip("completed", BOOKED), trip("failed", REFUNDED, "trip2"), account(0, 1)]
    assert word(judge(Trips, [event for part in parts for event in part])) == "held"
    for missing in parts:
        history = [event for part in parts if part is not missing for event in part]
        assert word(judge(Trips, history)) == "UNKNOWN"
