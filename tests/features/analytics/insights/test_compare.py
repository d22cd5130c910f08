"""Tests comparisons on real files, and their confidence intervals in simulations.

`THAIYYAL_SOAK=1` makes the simulations ten times as long.
"""

from __future__ import annotations

import math
import os
import random
from datetime import UTC, datetime

import pytest

from node.api.responses.problems import ApiError
from node.features.analytics.insights import confidence_intervals
from node.features.analytics.insights.analytics_queries import CompareScopes
from node.features.analytics.insights.confidence_intervals import ConfidenceInterval, SampleEstimate
from node.features.analytics.insights.decomposition import (
    GROUPS,
    ComparisonSide,
    StepSums,
    compare_steps,
    decompose_difference,
    decompose_step,
)
from node.features.analytics.insights.periods import parse_named_period
from node.features.analytics.insights.scope import InsightScope
from node.features.analytics.schema import RowBatch
from tests.features.analytics.insights.synthetic_executions import MONDAY, add
from tests.features.analytics.rig import tables_with

LONGER = 10 if os.environ.get("THAIYYAL_SOAK") else 1
DURATIONS = {
    "normal": lambda chance: chance.gauss(10, 2),
    "log-normal": lambda chance: chance.lognormvariate(0, 1.5),
    "pareto": lambda chance: chance.paretovariate(1.5),
    "timeouts": lambda chance: 30.0 if chance.random() < 0.02 else chance.expovariate(5),
}


@pytest.fixture(scope="module")
def compared(tmp_path_factory):
    """Comparisons of version 1 with other versions.

    Version 2 has more big orders, 3 has slower items, 4 is the same, 5 has few executions, and 6 has an extra step.
    """
    rows, chance = RowBatch(), random.Random(4)
    for version, count, big, pace in [
        (1, 400, 0.1, 1),
        (2, 400, 0.5, 1),
        (3, 400, 0.1, 1.5),
        (4, 400, 0.1, 1),
        (5, 29, 0.1, 9),
        (6, 99, 0.1, 1),
    ]:
        for at in range(count):
            items = [
                ("item", pace * chance.uniform(0.5, 1.5)) for _ in range(10 if chance.random() < big else 2)
            ]
            steps = [("check", chance.uniform(0.5, 1.5)), *items, *([("audit", 7.0)] if version == 6 else [])]
            add(
                rows,
                MONDAY + at,
                steps,
                version=version,
                status="failed" if version == 3 and at % 5 == 0 else "completed",
            )
    with tables_with(tmp_path_factory.mktemp("compared"), rows) as tables:
        return {
            version: CompareScopes(
                InsightScope("order", version=1), InsightScope("order", version=version)
            ).answer(tables)
            for version in range(2, 8)
        }


def test_more_big_orders_are_not_mistaken_for_a_slower_version(compared):
    found = compared[2]
    item = found.steps[0]
    assert (found.mean_s.verdict, item.step) == ("higher", "item")
    assert (item.time_per_attempt_s.verdict, item.attempts_per_execution.verdict) == (
        "no_difference",
        "higher",
    )
    assert (found.split.slower.verdict, found.split.mix.verdict) == ("no_difference", "higher")
    assert found.split.mix.low < 0.4 * 8 < found.split.mix.high


def test_a_slower_step_is_named_and_so_are_more_failures(compared):
    found = compared[3]
    assert [step.time_per_attempt_s.verdict for step in found.steps] == ["higher", "no_difference"]
    assert (found.split.slower.verdict, found.split.mix.verdict) == ("higher", "no_difference")
    assert found.split.slower.low < 0.5 * 2.8 < found.split.slower.high
    assert (found.median_s.verdict, found.failure_rate.verdict, found.failed) == ("higher", "higher", (0, 80))
    assert [kind.verdict == "higher" for kind in found.kinds] == [False, False, False, True, False]


def test_equal_versions_show_no_difference(compared):
    found = compared[4]
    told = [
        found.mean_s,
        found.median_s,
        found.failure_rate,
        *found.kinds,
        found.split.slower,
        found.split.mix,
    ]
    assert {each.verdict for each in told} == {"no_difference"}


def test_too_few_executions_give_statistics_but_no_verdict(compared):
    few, none = compared[5], compared[7]
    assert (few.mean_s.verdict, few.mean_s.low, few.split.slower.verdict) == ("too_few", None, "too_few")
    assert few.mean_s.difference > 10
    assert (none.executions, none.mean_s.b, none.split) == ((400, 0), None, None)
    assert {step.time_per_attempt_s.verdict for step in [*few.steps, *none.steps]} == {"too_few"}


def test_a_new_step_is_attributed_separately_and_the_contributions_add_up(compared):
    assert compared[6].split.other_steps_s == pytest.approx(7)
    assert [compared[version].split.outside_steps_s for version in range(2, 7)] == pytest.approx(
        [0] * 5, abs=1e-9
    )


@pytest.mark.parametrize(
    ("b", "parts"),
    [
        (StepSums(10, 10, 20, 20, 4), (2, 0)),  # Ten parallel items, each twice as slow.
        (StepSums(40, 40, 40, 40, 3), (0, 1)),  # More items, so the last one ends later.
        (StepSums(20, 10, 20, 30, 6), (4, 0)),  # Each item has two attempts.
        (StepSums(20, 20, 40, 40, 8), (3, 3)),
        (StepSums(10, 10, 0, 0, 0), (-2, 0)),
    ],
)
def test_the_change_of_a_step_is_split_into_its_pace_and_its_weight(b, parts):
    assert decompose_step(StepSums(10, 10, 10, 10, 2), 1, b, 1) == pytest.approx(parts)


def test_quantiles_and_intervals_match_textbook_values():
    assert [confidence_intervals.student_quantile(n) for n in (15, 29, 1000)] == pytest.approx(
        [2.131, 2.045, 1.962], abs=1e-3
    )
    assert confidence_intervals.student_quantile(20, comparisons=5) == pytest.approx(2.845, abs=2e-3)
    assert confidence_intervals.proportion_interval(81, 263) == pytest.approx(
        (0.2535, 81 / 263, 0.3682), abs=1e-4
    )
    assert confidence_intervals.proportion_interval(0, 20) == pytest.approx((0, 0, 0.2005), abs=1e-4)


def mean_of(values):
    n, mean = len(values), sum(values) / len(values)
    return SampleEstimate(mean, sum((value - mean) ** 2 for value in values) / (n - 1) / n, n)


def median_of(values):
    values = sorted(values)
    places = [q * (len(values) - 1) for q in confidence_intervals.median_interval_quantiles(len(values))]
    return ConfidenceInterval(
        *(values[int(at)] * (1 - at % 1) + values[math.ceil(at)] * (at % 1) for at in places)
    )


@pytest.mark.parametrize("sizes", [(30, 300), (100, 100)] if LONGER > 1 else [(30, 300)])
@pytest.mark.parametrize("shape", DURATIONS)
def test_intervals_of_mean_and_median_have_95_percent_coverage(shape, sizes):
    chance, rounds, held = random.Random(5), 400 * LONGER, [0, 0]
    for _ in range(rounds):
        a, b = (
            [DURATIONS[shape](chance) + shift for _ in range(n)]
            for n, shift in zip(sizes, (0, 0.5), strict=True)
        )
        both = (
            confidence_intervals.difference_of_means(mean_of(a), mean_of(b)),
            confidence_intervals.difference_of_intervals(median_of(a), median_of(b)),
        )
        held = [count + (each.low <= 0.5 <= each.high) for count, each in zip(held, both, strict=True)]
    assert min(held) / rounds >= 0.93
    assert shape != "normal" or max(held) / rounds <= 0.985, "they are not simply wide"


@pytest.mark.parametrize(("share", "sizes"), [(0.01, (30, 300)), (0.05, (100, 100)), (0.5, (30, 30))])
def test_equal_failure_rates_are_seldom_called_different(share, sizes):
    chance, rounds, alarms = random.Random(6), 400 * LONGER, 0
    for _ in range(rounds):
        sides = [
            confidence_intervals.proportion_interval(sum(chance.random() < share for _ in range(n)), n)
            for n in sizes
        ]
        alarms += confidence_intervals.difference_of_intervals(*sides).verdict != "no_difference"
    assert alarms / rounds <= 0.06


def side_of(chance, executions):
    """Return one side of a comparison: five steps with long-tailed durations.

    Within an execution, a step has one or ten attempts, which all take the same time.
    """
    counts, steps = [0] * GROUPS, {step: {} for step in "abcde"}
    for _ in range(executions):
        group = chance.randrange(GROUPS)
        counts[group] += 1
        for sums in steps.values():
            n = chance.choice((1, 1, 1, 10))
            seconds, was = n * chance.lognormvariate(0, 1), sums.get(group, StepSums())
            sums[group] = StepSums(was.attempts + n, was.begun + n, *[was.took_s + seconds] * 3)
    return ComparisonSide(counts, steps)


@pytest.mark.parametrize("sizes", [(100, 100), (40, 300)])
def test_comparing_many_equal_steps_rarely_gives_a_false_positive(sizes):
    chance, rounds, alarms = random.Random(7), 500 if LONGER > 1 else 20, [0, 0, 0]
    for _ in range(rounds):
        a, b = (side_of(chance, n) for n in sizes)
        steps = [d for s in compare_steps(a, b) for d in (s.time_per_attempt_s, s.attempts_per_execution)]
        parts = decompose_difference(a, b, 0.0)
        for at, family in enumerate((steps, [parts.slower], [parts.mix])):
            alarms[at] += any(each.verdict != "no_difference" for each in family)
    assert max(alarms) / rounds <= 0.05 + 2 * math.sqrt(0.05 * 0.95 / rounds)


@pytest.mark.parametrize(
    ("text", "since", "until"),
    [
        ("2026-12", "2026-12-01", "2027-01-01"),
        ("2028-02", "2028-02-01", "2028-03-01"),
        ("2026-W53", "2026-12-28", "2027-01-04"),
        (" 2026-11-30", "2026-11-30", "2026-12-01"),
        ("2026-10..2026-11-07", "2026-10-01", "2026-11-08"),
        ("2026-11-01T08:00+01:00..2026-11-01T09:00Z", "2026-11-01T07:00", "2026-11-01T09:00"),
    ],
)
def test_periods_have_names(text, since, until):
    expected = tuple(datetime.fromisoformat(each).replace(tzinfo=UTC).timestamp() for each in (since, until))
    assert parse_named_period("periods", text) == expected


@pytest.mark.parametrize(
    "text", ["", "2026", "2026-13", "2025-W53", "9999-12", "0000-01", "2026-12..2026-11", "2026-11..", "a..b"]
)
def test_an_invalid_period_is_rejected(text):
    with pytest.raises(ApiError):
        parse_named_period("periods", text)
