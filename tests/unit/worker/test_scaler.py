"""Tests for when the scaler changes its target count."""

from __future__ import annotations

import pytest

from node.worker.autoscaling.scaler import Scaler, ScalingCapacity, ScalingLimits
from tests.transcripts import transcribed


def scaler(number: int, *, least: int = 1, most: int = 8) -> Scaler:
    return Scaler(ScalingLimits(least=least, most=most, grow_after_s=2.0, shrink_after_s=10.0), number)


@pytest.mark.parametrize(("load", "number"), [(0.0, 0), (0.1, 1), (0.7, 1), (0.71, 2), (2.1, 3), (7.0, 10)])
def test_the_count_targets_70_percent_utilization(load, number):
    assert ScalingCapacity().number_for(load) == number


def test_base_capacity_and_runners_per_node_are_taken_into_account():
    nodes = ScalingCapacity(each=4, base=6)
    assert [nodes.number_for(load) for load in (0.0, 4.2, 4.3, 7.0, 7.1)] == [0, 0, 1, 1, 2]
    of = scaler(1, least=0)
    assert [of.update(now, 8.9, nodes) for now in (0.0, 5.0)] == [1, 1]
    assert [of.update(now, 9.1, nodes) for now in (6.0, 8.0)] == [1, 2]


def test_it_scales_up_after_sustained_load():
    of = scaler(2)
    assert [of.update(now, 3.0) for now in (0.0, 1.0, 1.9)] == [2, 2, 2]
    assert of.update(2.0, 3.0) == 5


def test_a_brief_spike_changes_nothing():
    of = scaler(2)
    assert [of.update(now, load) for now, load in ((0.0, 9.0), (1.0, 1.5), (2.0, 9.0), (3.9, 9.0))] == [2] * 4


def test_it_scales_up_for_the_lowest_load_of_the_window():
    of = scaler(2)
    assert [of.update(now, load) for now, load in ((0.0, 100.0), (1.0, 2.0), (2.0, 100.0))] == [2, 2, 3]


def test_it_scales_down_later_and_for_the_highest_load_of_the_window():
    of = scaler(8)
    assert [of.update(now, load) for now, load in ((0.0, 0.1), (5.0, 2.0), (9.9, 0.1))] == [8, 8, 8]
    assert of.update(10.0, 0.1) == 3


def test_there_is_a_cooldown_between_changes():
    of = scaler(1)
    assert [of.update(float(now), 100.0) for now in range(7)] == [1, 1, 8, 8, 8, 8, 8]
    of = scaler(1, most=1000)
    assert [of.update(float(now), 1.0 + now) for now in range(6)] == [1, 1, 2, 2, 2, 6]


def test_an_unknown_load_changes_nothing_and_resets_the_window():
    of = scaler(2)
    assert [of.update(now, load) for now, load in ((0.0, 9.0), (1.0, None), (2.0, 9.0), (3.9, 9.0))] == [
        2
    ] * 4
    assert of.update(4.0, 9.0) == 8


def test_it_scales_to_zero_if_allowed():
    of = scaler(1, least=0)
    assert [of.update(now, 0.0) for now in (0.0, 10.0)] == [1, 0]
    assert [of.update(now, 0.01) for now in (11.0, 13.0)] == [0, 1]


def test_the_initial_count_is_clamped():
    assert scaler(0).number == 1
    assert scaler(50).number == 8


def test_a_minimum_above_the_maximum_is_rejected():
    with pytest.raises(ValueError, check=transcribed()):
        ScalingLimits(least=3, most=2, grow_after_s=1.0, shrink_after_s=1.0)
