"""Runs random definitions with failures before and after each change that auto mode may apply."""

from __future__ import annotations

import json
import os
import random
from collections import Counter

import pytest

from node.coordinator.compiler import language_compiler
from node.features.analytics.row_builders.rows import add_rows
from node.features.analytics.row_builders.timeline import PlanLookup
from node.features.optimizer.outline import WorkflowOutline
from node.features.optimizer.patches import apply_edits, set_field
from node.features.optimizer.rules import KINDS
from node.features.optimizer.safety import manual_review_reason
from tests.features.optimizer.random_workflows import CURED_BY, SLOWEST_S, random_workflow, run
from tests.features.optimizer.rig import History
from tests.seeds import fresh_seed

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
RECORDED = range(600)
LATER = range(600, 700)

pytestmark = [pytest.mark.shard("long-features"), pytest.mark.timeout(3000 if IS_SOAK else 300)]


def results(payload, numbers):
    return [each.result for each in run(payload, numbers)]


def edits_for(payload, rng):
    """Yield every edit that a history of these services could justify."""
    for step in json.loads(payload)["nodes"]:
        id, shorter_s = step["id"], SLOWEST_S + rng.randint(1, 5)
        if step["type"] == "http":
            yield set_field(id, "data.timeout", f"{shorter_s:g}s")
            yield set_field(id, "policy.timeout_s", shorter_s)
        if "retry" in step.get("policy", {}):
            yield set_field(id, "policy.retry.max_attempts", CURED_BY)
            yield set_field(id, "policy.retry.non_retryable", ["http_bad_json"])
            yield set_field(id, "policy.retry.initial_interval_s", rng.choice([0.05, 4]))
        if step["type"] == "retry":
            yield set_field(id, "data.max_attempts", CURED_BY)
        if step["type"] == "timeout":
            yield set_field(id, "data.timeout", f"{shorter_s:g}s")
        if step["type"] == "for_each":
            yield set_field(id, "data.max_concurrency", step["data"]["max_concurrency"] % 3 + 1)


def test_edits_that_need_no_review_never_change_a_result():
    first, seen = fresh_seed(), Counter()
    for seed in range(first, first + 2000):
        payload, rng = random_workflow(seed), random.Random(seed)
        outline, numbers = WorkflowOutline(payload), range(20)
        taken = [edit for edit in edits_for(payload, rng) if not manual_review_reason(outline, [edit])]
        before = results(payload, numbers) if taken else []
        seen.update(status for status, _, _ in before)
        for edits in [[edit] for edit in rng.sample(taken, min(len(taken), 3))] + [taken] * (len(taken) > 1):
            assert results(apply_edits(payload, edits), numbers) == before, (seed, edits)
            seen["changes"] += 1
        if seen["failed"] and seen["changes"] >= (600 if IS_SOAK else 15):
            print(dict(seen))
            return
    pytest.fail(f"too little is left to `auto`: {seen}")


def test_edits_that_need_review_do_change_results():
    """This proves that the random definitions contain the cases that auto mode must avoid."""
    wanted = {"max_concurrency", "max_attempts", "timeout"}
    for seed in range(200):
        payload = random_workflow(seed)
        edits = [each for each in edits_for(payload, random.Random(seed)) if each.path[-1] in wanted]
        before = results(payload, range(20)) if edits else []
        for edit in edits:
            if results(apply_edits(payload, [edit]), range(20)) != before:
                assert manual_review_reason(WorkflowOutline(payload), [edit]), (seed, edit)
                wanted.discard(edit.path[-1])
        if not wanted:
            return
    pytest.fail(f"no change of {wanted} made a difference")


def suggested(payload):
    """Run the definition, and return the suggestions of all rules for its history."""
    control, history = language_compiler()(payload).control, History()
    layout = PlanLookup(control)
    for number, (execution, *_) in enumerate(run(payload, RECORDED), 1):
        execution.workflow_id, execution.workflow_version, execution.number = history.workflow, 1, number
        add_rows(history.rows, execution, layout)
    # Steps are timed by the real clock, so virtual time is recorded as queue time.
    for row in history.rows.steps:
        row.ran_s, row.queued_s = row.ran_s + row.queued_s, 0.0
    return [found for kind in KINDS for found in history.found(kind, payload, control=control)]


def test_suggestions_for_auto_mode_do_not_change_results_of_later_executions():
    kinds = Counter()
    for seed in range(40) if IS_SOAK else [1]:
        payload = random_workflow(seed)
        taken = [found for found in suggested(payload) if not found.needs_person]
        before = results(payload, LATER) if taken else []
        for found in taken:
            assert results(apply_edits(payload, found.edits), LATER) == before, (seed, found.title)
            kinds[found.kind] += 1
    print(dict(kinds))
    assert kinds.keys() >= ({"timeouts", "retries"} if IS_SOAK else {"retries"})
