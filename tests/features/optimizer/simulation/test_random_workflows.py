"""Compares simulations with real runs of random, faulty definitions before and after a change, in virtual time."""

from __future__ import annotations

import json
import os
import random
import statistics

import pytest

from node.coordinator.compiler import language_compiler
from node.features.analytics.row_builders.rows import add_rows
from node.features.analytics.row_builders.timeline import PlanLookup
from node.features.analytics.schema import RowBatch
from node.features.optimizer.patches import apply_edits, set_field
from node.features.optimizer.simulation.messages import SimulationMember
from tests.features.optimizer.random_workflows import random_workflow, run
from tests.features.optimizer.simulation.rig import simulator_for

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))

pytestmark = pytest.mark.timeout(3000 if IS_SOAK else 300)


def rows_of(payload):
    rows, layout = RowBatch(), PlanLookup(language_compiler()(payload).control)
    for number, ran in enumerate(run(payload, range(40)), 1):
        add_rows(rows, ran.execution, layout).number = number
    for row in (*rows.executions, *rows.steps, *rows.waits):
        row.workflow, row.version = "order", 1
    for row in rows.steps:  # Steps are timed by the real clock, so virtual time is recorded as queue time.
        row.ran_s, row.queued_s, row.node = row.ran_s + row.queued_s, 0.0, "n1"
    return rows


def edits_of(payload, chance):
    """Yield the edits whose effect can be derived from the recorded history."""
    for step in json.loads(payload)["nodes"]:
        if step["type"] == "http":
            yield set_field(step["id"], "data.timeout", "5s")
        if "retry" in step.get("policy", {}):
            yield set_field(step["id"], "policy.retry.max_attempts", 2)
            yield set_field(step["id"], "policy.retry.initial_interval_s", chance.choice([0.05, 4]))
        if step["type"] == "for_each":
            yield set_field(step["id"], "data.max_concurrency", 1)


@pytest.mark.parametrize("seed", range(40) if IS_SOAK else (1,))
def test_a_simulation_matches_the_times_and_failures_of_a_real_run_of_the_changed_definition(seed):
    payload = random_workflow(seed)
    changed = apply_edits(payload, list(edits_of(payload, random.Random(seed))))
    with simulator_for(
        rows_of(payload), payload, since=0, until=2**32, nodes=[SimulationMember("n1", 8)]
    ) as what_if:
        outcome = what_if(definition=changed, beyond=10)
    assert outcome.prediction is not None, outcome.text
    assert outcome.replayed.failed == outcome.recorded.failed
    assert outcome.replayed.mean_s == pytest.approx(outcome.recorded.mean_s, rel=0.02, abs=0.03)
    really = rows_of(changed).executions
    assert outcome.prediction.figures.failed == pytest.approx(
        statistics.fmean(x.status == "failed" for x in really), abs=0.051
    )
    assert outcome.prediction.mean_s.likely == pytest.approx(
        statistics.fmean(x.duration_s for x in really), rel=0.1
    )
