"""Tests the checker of the `isolation` workload with short histories."""

from __future__ import annotations

import pytest
from workloads.isolation import DISTURBANCES, Isolation
from workloads.verdicts import judge, word


def step(key, *, moment, error=None, lasts_s=0.0, sender="node1", effects=1):
    """Return the events of an execution that was accepted, reached the ledger, and ended."""
    effect = {"type": "effect", "key": key, "moment": moment, "lasts_s": lasts_s, "sender": sender}
    return [
        {"type": "ok", "f": "start", "key": key, "value": key},
        *[effect] * effects,
        {"type": "end", "key": key, "id": key, "status": "failed" if error else "completed", "error": error},
    ]


def history(changed="", **changes):
    """Return two payments, during which every disturbance occurs. `changes` apply to the kind `changed`."""
    steps = {kind: {"moment": 0.0, "lasts_s": 5.0} for kind in ("sync", "async")}
    steps |= {kind: {"moment": 1.0, "error": each.error} for kind, each in DISTURBANCES.items()}
    return [
        event
        for kind, fields in steps.items()
        for event in step(f"{kind}-0", **(fields | changes if kind == changed else fields))
    ]


def test_completed_payments_beside_every_disturbance_pass():
    assert judge(Isolation, history()) == []


@pytest.mark.parametrize("kind", ["sync", "async"])
@pytest.mark.parametrize("changes", [{"error": "outcome_unknown"}, {"effects": 0}, {"effects": 2}])
def test_a_payment_that_is_in_doubt_lost_or_repeated_is_a_violation(kind, changes):
    assert word(judge(Isolation, history(kind, **changes))) == "BROKEN"


@pytest.mark.parametrize("kind", DISTURBANCES)
@pytest.mark.parametrize("changes", [{"error": "step_failed"}, {"moment": 6.0}, {"sender": "node2"}])
def test_a_disturbance_counts_only_if_it_had_its_effect_on_a_node_with_payments(kind, changes):
    assert word(judge(Isolation, history(kind, **changes))) == "UNKNOWN"
