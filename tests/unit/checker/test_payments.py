"""Tests the checker of the `payments` workload with forged histories."""

from __future__ import annotations

from typing import Any

import pytest
from workloads.base import Event
from workloads.payments import Payments
from workloads.stalls import Stalls
from workloads.verdicts import judge, word

START = {"type": "ok", "f": "start", "key": "order1", "value": "parent"}
STEPS = [["charge", "child"], ["ship", "child"], *([f"page:{index}", "parent"] for index in range(3))]


def request(write: str, key: str, *, applied: bool = True) -> Event:
    return {"type": "request", "key": "order1", "write": write, "idempotency_key": key, "applied": applied}


def end(status: str, **fields: Any) -> Event:
    defaults = {"abandoned": True, "children": {"child": "failed"}, "completed": [], "in_doubt": []}
    return (
        {"type": "end", "key": "order1", "id": "parent", "status": status, "error": None} | defaults | fields
    )


EFFECTS = [request(write, f"{sender}:{write}") for write, sender in STEPS]
CHARGE = EFFECTS[0]
CHARGE_IN_DOUBT = [["charge", "child:charge"]]
COMPLETED = end("completed", completed=STEPS, children={"child": "completed"})

VALID = {
    "a completed order": [*EFFECTS, COMPLETED],
    "a repeat under the same key": [*EFFECTS, request("charge", "child:charge", applied=False), COMPLETED],
    "a refusal under another key": [request("charge", "child:charge:g1", applied=False), *EFFECTS, COMPLETED],
    "an effect in doubt": [CHARGE, end("failed", in_doubt=CHARGE_IN_DOUBT)],
    "a write in doubt without an effect": [end("failed", in_doubt=CHARGE_IN_DOUBT)],
    "a cancellation after the charge": [CHARGE, end("cancelled", completed=STEPS[:1], abandoned=False)],
}
INVALID = {
    "a second charge under a new key": [*EFFECTS, request("charge", "child:charge:g1"), COMPLETED],
    "a page that is sent again": [*EFFECTS, request("page:0", "parent:page:0:g1"), COMPLETED],
    "a completed order that skipped a page": [*EFFECTS[:-1], COMPLETED | {"completed": STEPS[:-1]}],
    "a completed order in doubt": [*EFFECTS, COMPLETED | {"in_doubt": CHARGE_IN_DOUBT}],
    "a completed step without an effect": [end("failed", completed=STEPS[:1])],
    "a forgotten effect": [CHARGE, end("cancelled")],
    "an effect in doubt under another key": [CHARGE, end("failed", in_doubt=[["charge", "child:charge:g1"]])],
    "an effect of another execution": [request("charge", "other:charge"), end("failed", completed=STEPS[:1])],
    "a second child": [end("failed", children={"child": "failed", "other": "failed"})],
    "a child that never ends": [end("cancelled", children={"child": "running"})],
    "an order that retries cannot complete": [end("failed", abandoned=False)],
    "an order that never ends": [end("running")],
    "an order that cannot be read": [end("unreadable")],
}


@pytest.mark.parametrize("name", VALID)
def test_a_valid_history_is_accepted(name: str) -> None:
    assert Payments.check([START, *VALID[name]]) == []


@pytest.mark.parametrize("name", INVALID)
def test_a_violation_is_reported_once(name: str) -> None:
    assert len(Payments.check([START, *INVALID[name]])) == 1


@pytest.mark.parametrize(
    ("outcome", "action", "verdict"),
    [
        ("ok", "retry-child", "held"),
        ("ok", "retry-child-through-parent", "held"),
        ("ok", "retry-parent", "UNKNOWN"),
        ("fail", "retry-child", "UNKNOWN"),
        ("info", "retry-child", "UNKNOWN"),
    ],
)
def test_a_run_passes_only_if_a_child_was_retried(outcome: str, action: str, verdict: str) -> None:
    history = [START, {"type": outcome, "f": action, "key": "order1"}, *EFFECTS, COMPLETED]
    assert word(judge(Payments, history)) == verdict


def test_a_run_without_a_completed_order_does_not_pass() -> None:
    history = [START, {"type": "ok", "f": "retry-child", "key": "order1"}, end("failed")]
    assert word(judge(Payments, history)) == "UNKNOWN"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ([*EFFECTS, COMPLETED, {"type": "stalled"}], "held"),
        ([*EFFECTS, COMPLETED], "UNKNOWN"),
        (VALID["an effect in doubt"], "BROKEN"),
        (VALID["a write in doubt without an effect"], "BROKEN"),
        (INVALID["a completed order in doubt"], "BROKEN"),
        (INVALID["a second charge under a new key"], "BROKEN"),
    ],
)
def test_under_stalls_no_write_may_be_in_doubt(events: list[Event], verdict: str) -> None:
    assert word(judge(Stalls, [START, *events])) == verdict
