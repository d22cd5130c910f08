"""Tests for the duration and failure statistics of steps."""

import math
import random

import msgspec
import pytest

from node.coordinator.prediction.proportions import Z_90, wilson
from node.coordinator.prediction.quantiles import quantiles
from node.coordinator.prediction.step_stats import (
    AttemptSample,
    StepStatistics,
    attempts_max,
    compute_step_statistics,
    groups_max,
    times_of,
)


def some(count, took_s, step="quote", bytes_in=100, failed=False):
    return [AttemptSample(step, "http", bytes_in, took_s, failed)] * count


def test_a_range_from_twenty_samples_has_the_stated_coverage():
    chance, within = random.Random(1), 0
    for _ in range(3000):
        low, high = quantiles([(chance.expovariate(1), 1.0) for _ in range(20)], (0.1, 0.9))
        within += low <= chance.expovariate(1) <= high
    assert 0.78 < within / 3000 < 0.83


def test_a_value_counts_by_its_weight():
    values = [(float(value), 1.0 if value < 500 else 3.0) for value in range(1000)]
    assert quantiles(values, (0.25, 0.625)) == pytest.approx([500, 750], abs=2)


def test_durations_fall_back_from_input_size_to_step_to_type():
    steps = compute_step_statistics(
        some(20, 1.0) + some(30, 9.0, bytes_in=9000) + some(19, 9.5, bytes_in=10**6) + some(19, 0.1, "rare")
    )
    estimates = [
        steps.times(step, "http", size)
        for step, size in (
            ("quote", 120),
            ("quote", 10_000),
            ("quote", 10**6),
            ("quote", None),
            ("rare", 100),
        )
    ]
    assert [(times.basis, times.count) for times in estimates] == [
        ("size", 20),
        ("size", 30),
        ("step", 69),
        ("step", 69),
        ("type", 88),
    ]
    assert [times.quantile_s(0.5) for times in estimates[:2]] == [1.0, 9.0]
    assert steps.times("rare", "sql") is None
    assert steps.failure("rare", "sql") is None


def test_attempts_of_other_workflows_count_only_for_their_step_type():
    steps = compute_step_statistics(some(20, 2.0, step=""))
    assert (steps.by_step, steps.by_size, steps.times("any", "http").basis) == ({}, {}, "type")


def test_newer_attempts_outweigh_more_older_ones():
    times = times_of([1.0] * 150 + [5.0] * 350)
    assert times.quantile_s(0.5) == 1.0
    assert times.mean_s < 2.5
    assert times_of([1.0] * attempts_max + [5.0] * 1000).quantile_s(1.0) == 1.0


def test_the_99th_percentile_needs_enough_samples_and_a_strictly_longer_time():
    assert times_of([float(n) for n in range(98)]).longer_than(1000) < 0.99
    assert times_of([float(n % 50) for n in range(200)]).longer_than(1000) >= 0.99
    assert times_of([float(n % 50) for n in range(200)]).longer_than(25) == pytest.approx(0.5, abs=0.06)
    assert times_of([3.0] * 200).longer_than(3.0) == 0


def test_failed_attempts_count_as_failures_and_not_as_times():
    steps = compute_step_statistics((some(9, 0.2) + some(1, 30.0, failed=True)) * 10)
    failure = steps.failure("quote")
    assert steps.times("quote").quantile_s(1.0) == 0.2
    assert failure.share == pytest.approx(0.1, abs=0.01)
    assert 0.05 < failure.low < failure.share < failure.high < 0.17


def test_a_step_that_always_fails_has_a_probability_and_no_times():
    steps = compute_step_statistics(some(20, 1.0, failed=True))
    assert (steps.times("quote", "http"), steps.failure("quote").high) == (None, 1.0)


def test_the_failure_interval_has_90_percent_coverage():
    chance, covered = random.Random(2), 0
    for _ in range(300):
        attempts = [AttemptSample("quote", "", None, 1.0, chance.random() < 0.1) for _ in range(400)]
        failure = compute_step_statistics(attempts).failure("quote")
        covered += failure.low <= 0.1 <= failure.high
    assert 0.86 < covered / 300 < 0.94


def test_lower_confidence_narrows_the_interval_and_no_data_gives_the_full_range():
    assert wilson(81, 263, Z_90) == pytest.approx((0.2633, 0.3566), abs=1e-4)
    assert wilson(0, 0) == wilson(0, 0, corrected=True) == (0.0, 1.0)


def test_invalid_durations_are_ignored():
    assert (
        compute_step_statistics(some(19, 1.0) + some(5, math.nan) + some(5, -1.0) + some(5, math.inf))
        == StepStatistics()
    )


def test_statistics_are_bounded_and_serializable():
    steps = compute_step_statistics(
        attempt for step in range(300) for attempt in some(20, 1.0, f"step{step}")
    )
    assert len(steps.by_step) == 300
    assert len(steps.by_type) + len(steps.by_step) + len(steps.by_size) == groups_max
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(steps), type=StepStatistics) == steps
