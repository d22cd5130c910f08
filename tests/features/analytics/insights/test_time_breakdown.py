"""Tests the time breakdown on real files."""

from __future__ import annotations

import math
import random
import statistics

import pytest

from node.features.analytics.insights import time_spent
from node.features.analytics.insights.analytics_queries import GetTimeBreakdown
from node.features.analytics.insights.sampling import buckets_max, sample_by_size, split_into_buckets
from node.features.analytics.insights.scope import InsightScope
from node.features.analytics.schema import EXECUTIONS, STEPS, RowBatch, WaitRow
from tests.features.analytics.insights.synthetic_executions import MONDAY, add
from tests.features.analytics.rig import tables_with

DAY = InsightScope("order", MONDAY, MONDAY + 86_400)


def test_critical_steps_and_execution_waits_add_up_to_the_five_time_categories(tmp_path):
    rows = RowBatch()
    tried = ("pay", 1.0, {"status": "retried", "queued_s": 0.5, "retried_s": 2.0})
    beside = ("mail", 3.0, {"critical": False})
    x = add(rows, MONDAY + 10, [tried, ("pay", 2.0, {"attempt": 2, "limited_s": 1.0}), beside])
    x.limited_s, x.duration_s = x.limited_s + 4, x.duration_s + 4
    rows.waits.append(
        WaitRow(x.id, "default", "order", 1, "run", x.ended_at, None, None, "gate", None, 0, 0, 4.0, True)
    )
    add(rows, MONDAY + 7200, [("pay", 1.5, {"status": "failed", "waited_s": 6.0})], status="failed")
    with tables_with(tmp_path, rows, now=MONDAY + 10**6) as tables:
        found = GetTimeBreakdown(DAY).answer(tables)
    assert (found.executions, found.failed, found.median_s) == (2, 1, 9.0)
    assert found.kinds == [0.0, 2.5, 3.0, 1.75, 1.75]
    assert found.outside_steps == [0.0, 2.0, 0.0, 0.0, 0.0]
    assert found.steps == [
        time_spent.StepTimeBreakdown("pay", 3, 3, 2, [0.0, 0.5, 3.0, 1.75, 1.75]),
        time_spent.StepTimeBreakdown("mail", 1, 0, 0, [0.0] * 5),
    ]
    assert [(p.since - MONDAY, p.failed, p.p95_s) for p in found.series if p.executions] == [
        (0, 0, 10.5),
        (7200, 1, 7.5),
    ]
    assert (found.part_s, len(found.series)) == (900, 96)
    assert [(each.id, each.duration_s) for each in found.slowest] == [("x000000", 10.5), ("x000001", 7.5)]


def test_the_totals_of_a_version_leave_out_migrated_executions(tmp_path):
    rows = RowBatch()
    add(rows, MONDAY, [("a", 1.0)])
    add(rows, MONDAY, [("a", 50.0), ("a", 4.0)], version=2)
    rows.steps[1].version = rows.executions[1].migrated_from = 1
    add(rows, MONDAY, [("a", 2.0)], version=2)
    with tables_with(tmp_path, rows, now=MONDAY + 60) as tables:
        for version, seconds in [(1, 1.0), (2, 2.0), (None, 57.0)]:
            for table in (EXECUTIONS, STEPS):
                source = InsightScope("order", DAY.since, DAY.until, version).from_clause(table)
                assert tables.rows(f"SELECT sum(ran_s) FROM {source}", "order") == [(seconds,)]


def test_only_runs_of_the_workflow_the_version_and_the_period_count(tmp_path):
    rows = RowBatch()
    for at, more in [
        (0, {}),
        (5, {"version": 2}),
        (5, {"kind": "trial"}),
        (5, {"workflow": "it's"}),
        (-1, {}),
    ]:
        add(rows, MONDAY + at, [("a", 1.0)], **more)
    add(rows, DAY.until, [("a", 1.0)])
    add(rows, -86_400 * 900, [("a", 1.0)], workflow="log/old", kind="imported", version=None)
    add(rows, MONDAY * 2, [("a", 1.0)], workflow="log/old", kind="imported", version=None)
    with tables_with(tmp_path, rows, now=MONDAY + 60) as tables:
        for scope, count in [
            (DAY, 2),
            (InsightScope("order", DAY.since, DAY.until, 2), 1),
            (InsightScope("order", MONDAY), 3),
            (InsightScope("order", MONDAY * 2), 0),
            (InsightScope("it's"), 1),
            (InsightScope("log/old"), 2),
            (InsightScope("none"), 0),
        ]:
            found = GetTimeBreakdown(scope).answer(tables)
            counts = (
                found.executions,
                sum(s.attempts for s in found.steps),
                sum(p.executions for p in found.series),
            )
            assert counts == (count, count, count), scope


def test_a_sampled_result_is_labelled_and_finds_the_step_that_was_slow_for_15_minutes(tmp_path, monkeypatch):
    rows, chance = RowBatch(), random.Random(1)
    for at in range(0, 86_400, 15):
        is_bad = 36_000 <= at < 36_900
        add(
            rows,
            MONDAY + at,
            [("a", chance.uniform(1, 3)), ("b", 200.0 if is_bad else chance.uniform(0.5, 1.5))],
        )
    with tables_with(tmp_path, rows, now=DAY.until) as tables:
        exact = GetTimeBreakdown(DAY).answer(tables)
        monkeypatch.setattr(time_spent, "executions_exact_max", 5759)
        monkeypatch.setattr(time_spent, "attempts_exact_max", 4000)
        found = GetTimeBreakdown(DAY).answer(tables)
    assert (exact.quantiles_of, exact.steps_of, found.quantiles_of) == (1, 1, 1 / 32)
    assert exact.median_s == pytest.approx(statistics.median(x.duration_s for x in rows.executions))
    assert [x.id for x in exact.slowest] == [
        x.id for x in sorted(rows.executions, key=lambda x: -x.duration_s)[:10]
    ]
    assert 0.05 < found.steps_of < 0.2
    assert (found.kinds, found.slowest) == (exact.kinds, exact.slowest)
    assert found.median_s == pytest.approx(exact.median_s, rel=0.1)
    assert sum(sum(step.kinds) for step in found.steps) == pytest.approx(sum(exact.kinds))
    for estimated, true in zip(found.steps, exact.steps, strict=True):
        assert (estimated.step, estimated.attempts) == (true.step, true.attempts)
        assert estimated.kinds == pytest.approx(true.kinds, rel=0.05)


@pytest.mark.parametrize(
    ("since", "until", "parts"),
    [
        (0, 0, (0, 60, 1)),
        (70, 7500, (60, 60, 124)),
        (0, 7501, (0, 300, 26)),
        (0, 30 * 86_400, (0, 21_600, 120)),
    ],
)
def test_time_buckets_start_at_round_times(since, until, parts):
    assert split_into_buckets(since, until) == parts


def test_time_buckets_cover_any_period_and_are_limited_in_number():
    chance = random.Random(2)
    for _ in range(2000):
        since = chance.uniform(-6e10, 2e9)
        until = since + math.exp(chance.uniform(0, 26))
        first, width_s, count = split_into_buckets(since, until)
        assert first <= since <= until <= first + width_s * count
        assert count <= buckets_max


@pytest.mark.parametrize(
    ("sizes", "count", "weights"),
    [
        ([1] * 9, 3, {1: 3, 4: 3, 7: 3}),
        ([1, 1, 1, 50, 0], 2, {1: 3, 3: 1}),
        ([1, 0, 2], 5, {0: 1, 2: 1}),
        ([0, 0], 1, {}),
    ],
)
def test_sampling_includes_outliers_individually_and_weights_the_rest(sizes, count, weights):
    assert sample_by_size(sizes, count) == weights
