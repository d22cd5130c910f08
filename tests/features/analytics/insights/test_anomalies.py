"""Tests anomaly detection on real files, and its false alarm rate in steady weeks."""

from __future__ import annotations

import math
import os
import random

import pytest

from node.errors import TooLarge
from node.features.analytics.insights import anomalies, outlier_detection
from node.features.analytics.insights.analytics_queries import FindAnomalies
from node.features.analytics.insights.outlier_detection import (
    QUANTILES,
    WEEK_HOURS,
    HourlyStepStats,
    SuspectedRelease,
)
from node.features.analytics.schema import RowBatch
from tests.features.analytics.insights.synthetic_executions import MONDAY, add
from tests.features.analytics.rig import tables_with

HOUR_S, WEEK_S = 3600, 7 * 86_400


def test_an_anomaly_reports_its_statistics_slowest_executions_and_preceding_release(tmp_path, monkeypatch):
    rows, chance = RowBatch(), random.Random(8)
    for week in range(-3, 1):
        for hour in range(8, 16):
            for at in range(49 if (week, hour) == (0, 14) else 60):
                # The first hour is slow in every week.
                is_slow = hour == 8 or (week == 0 and hour in (11, 12, 14))
                fails = (week, hour) == (0, 9) and at % 3 == 0
                steps = [
                    (
                        "pay",
                        chance.uniform(0.8, 1.2) * (hour - 7 if is_slow else 1) * (9 if hour == 8 else 1),
                    ),
                    ("mail", 0.1 + at / 1000, {"status": "failed" if fails else "completed"}),
                ]
                ended_at = MONDAY + week * WEEK_S + hour * HOUR_S + at
                add(rows, ended_at, steps, version=4 if week == 0 and hour >= 10 else 3)
                if week == 0 and hour == 15:
                    add(rows, ended_at, [("pay", 99.0)] * 2, kind="trial")
                    add(rows, ended_at, [("new", 99.0)], workflow="other")
    query = FindAnomalies(None, MONDAY, MONDAY + 86_400)
    with tables_with(tmp_path, rows) as tables:
        found = query.answer(tables)
        of_version = FindAnomalies("order", MONDAY, MONDAY + 86_400, version=4).answer(tables)
        newest = FindAnomalies("order", MONDAY - 2 * WEEK_S, MONDAY + 86_400, limit=1).answer(tables)
        monkeypatch.setattr(anomalies, "hours_max", 47)
        with pytest.raises(TooLarge, match="hours_max"):
            query.answer(tables)
    slow, failing = found.anomalies
    assert (slow.step, slow.measure, slow.since, slow.until) == (
        "pay",
        "time",
        MONDAY + 11 * HOUR_S,
        MONDAY + 13 * HOUR_S,
    )
    assert (slow.worst.hour * HOUR_S, slow.worst.attempts) == (MONDAY + 12 * HOUR_S, 60)
    assert (slow.worst.value, slow.worst.usual) == pytest.approx((5, 1), rel=0.1)
    assert [slow.worst.hour - hour for hour, _, _ in slow.worst.before] == [504, 336, 168]
    of_hour = [r for r in rows.steps if r.step == "pay" and r.ended_at // 10**6 // HOUR_S == slow.worst.hour]
    assert slow.slowest == [(r.execution_id, r.ran_s) for r in sorted(of_hour, key=lambda r: -r.ran_s)[:5]]
    assert slow.release == SuspectedRelease(4, 3, MONDAY + 10 * HOUR_S)
    assert (failing.step, failing.measure, failing.worst.value, failing.release) == (
        "mail",
        "failures",
        1 / 3,
        None,
    )
    assert {id for id, _ in failing.slowest} < {r.execution_id for r in rows.steps if r.status == "failed"}
    assert (found.found, found.hours_judged, found.hours_without_past) == (2, 14, 1)
    assert (of_version.anomalies, newest.anomalies, newest.found) == ([slow], [slow], 2)
    assert query.period() == (MONDAY - 6 * WEEK_S, math.inf)


STEADY = {
    "narrow": (0.0, lambda chance: chance.gauss(1, 0.05)),
    "long tail": (0.0, lambda chance: chance.lognormvariate(0, 1.5)),
    "cached or not": (0.0, lambda chance: chance.choice((0.02, 2.0)) * chance.uniform(0.9, 1.1)),
    "hours differ by a quarter": (0.25, lambda chance: chance.lognormvariate(0, 0.5)),
}


def hour_of(chance, shape, failures, *, slower=1.0):
    swing, draw = STEADY[shape]
    factor = slower * chance.lognormvariate(0, swing)
    times = sorted(factor * draw(chance) for _ in range(50))
    return HourlyStepStats(
        50, [times[round(q * 49)] for q in QUANTILES], 50, sum(chance.random() < failures for _ in times)
    )


def alarms_in(hours, judged):
    swing = outlier_detection.weekly_variation(hours)
    weeks = {at: outlier_detection.weeks_before(at, hours) for at in judged}
    slow = sum(
        outlier_detection.detect_slowdown(at, hour, weeks[at], swing) is not None
        for at, hour in judged.items()
    )
    return slow, sum(
        outlier_detection.detect_failure_spike(at, hour, weeks[at]) is not None for at, hour in judged.items()
    )


@pytest.mark.parametrize(("shape", "failures"), list(zip(STEADY, (0.0, 0.01, 0.05, 0.3), strict=True)))
def test_steady_weeks_have_less_than_one_false_alarm_in_a_thousand_hours(shape, failures):
    """Uses the minimum number of attempts and weeks that the detection evaluates."""
    chance, weeks = random.Random(9), 120 if os.environ.get("THAIYYAL_SOAK") else 7
    hours = {at: hour_of(chance, shape, failures) for at in range((weeks + 3) * WEEK_HOURS)}
    alarms = 0
    for start in range(3 * WEEK_HOURS, len(hours), WEEK_HOURS):
        past = {at: hours[at] for at in range(start - 3 * WEEK_HOURS, start)}
        alarms += sum(alarms_in(past, {at: hours[at] for at in range(start, start + WEEK_HOURS)}))
    assert alarms < weeks * WEEK_HOURS / 1000


@pytest.mark.parametrize(
    ("shape", "slower"), [("narrow", 2), ("long tail", 10), ("hours differ by a quarter", 8)]
)
def test_nine_of_ten_bad_hours_are_found(shape, slower):
    chance = random.Random(10)
    past = {at: hour_of(chance, shape, 0.01) for at in range(-6 * WEEK_HOURS, 0)}
    found = alarms_in(past, {at: hour_of(chance, shape, 0.4, slower=slower) for at in range(WEEK_HOURS)})
    assert min(found) >= 0.9 * WEEK_HOURS


@pytest.mark.parametrize(
    ("versions", "release"),
    [
        ({9: {3: 90}, 10: {3: 40, 4: 50}}, (4, 3)),
        ({6: {3: 90}, 7: {4: 90}, 10: {4: 90}}, (4, 3)),
        ({5: {3: 90}, 6: {4: 90}, 10: {4: 90}}, None),
        ({1: {3: 90}, 8: {4: 90}, 9: {4: 90}, 10: {3: 90}}, (3, 4)),
        ({9: {4: 90}, 10: {4: 90, 3: 1}}, None),
        ({2: {3: 95, 4: 5}, 9: {3: 95, 4: 5}, 10: {4: 90}}, (4, 3)),
        ({9: {3: 40, 4: 60}, 10: {3: 90}}, (3, 4)),
        ({9: {3: 55, 4: 45}, 10: {3: 45, 4: 55}}, None),
        ({10: {4: 90}}, None),
        ({9: {3: 90}, 10: {3: 90}, 11: {4: 90}}, None),
        ({}, None),
    ],
)
def test_a_change_of_version_is_named_if_it_came_shortly_before(versions, release):
    hours = {hour: {version: (n, 0.0) for version, n in counts.items()} for hour, counts in versions.items()}
    assert outlier_detection.release_before(10, hours) == (release and SuspectedRelease(*release, 0.0))
