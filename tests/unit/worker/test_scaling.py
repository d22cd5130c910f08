"""When a number changes, and when it stays."""

from __future__ import annotations

import pytest

from node.worker.autoscaling.scaler import Scaler, ScalingCapacity, ScalingLimits
from tests.transcripts import transcribed


def scaler(number: int, *, least: int = 1, most: int = 8) -> Scaler:
    return Scaler(ScalingLimits(least=least, most=most, grow_after_s=2.0, shrink_after_s=10.0), number)


@pytest.mark.parametrize(("load", "number"), [(0.0, 0), (0.1, 1), (0.7, 1), (0.71, 2), (2.1, 3), (7.0, 10)])
def test_a_number_is_made_for_seven_tenths_of_what_it_can_do(load, number):
    assert ScalingCapacity().number_for(load) == number


def test_what_is_there_anyway_takes_its_share_and_each_counts_with_its_runners():
    nodes = ScalingCapacity(each=4, base=6)
    assert [nodes.number_for(load) for load in (0.0, 4.2, 4.3, 7.0, 7.1)] == [0, 0, 1, 1, 2]
    of = scaler(1, least=0)
    assert [of.update(now, 8.9, nodes) for now in (0.0, 5.0)] == [1, 1]
    assert [of.update(now, 9.1, nodes) for now in (6.0, 8.0)] == [1, 2]


def test_too_few_grow_when_that_has_lasted():
    of = scaler(2)
    assert [of.update(now, 3.0) for now in (0.0, 1.0, 1.9)] == [2, 2, 2]
    assert of.update(2.0, 3.0) == 5


def test_a_load_that_peaks_for_a_moment_changes_nothing():
    of = scaler(2)
    assert [of.update(now, load) for now, load in ((0.0, 9.0), (1.0, 1.5), (2.0, 9.0), (3.9, 9.0))] == [2] * 4


def test_it_grows_for_the_least_load_that_has_lasted():
    of = scaler(2)
    assert [of.update(now, load) for now, load in ((0.0, 100.0), (1.0, 2.0), (2.0, 100.0))] == [2, 2, 3]


def test_too_many_shrink_later_and_for_the_highest_load_of_that_time():
    of = scaler(8)
    assert [of.update(now, load) for now, load in ((0.0, 0.1), (5.0, 2.0), (9.9, 0.1))] == [8, 8, 8]
    assert of.update(10.0, 0.1) == 3


def test_a_change_has_time_to_show_before_the_next_one():
    of = scaler(1)
    assert [of.update(float(now), 100.0) for now in range(7)] == [1, 1, 8, 8, 8, 8, 8]
    of = scaler(1, most=1000)
    assert [of.update(float(now), 1.0 + now) for now in range(6)] == [1, 1, 2, 2, 2, 6]


def test_a_load_that_is_not_known_changes_nothing_and_ends_what_lasted():
    of = scaler(2)
    assert [of.update(now, load) for now, load in ((0.0, 9.0), (1.0, None), (2.0, 9.0), (3.9, 9.0))] == [
        2
    ] * 4
    assert of.update(4.0, 9.0) == 8


def test_none_at_all_is_a_number_where_it_is_allowed():
    of = scaler(1, least=0)
    assert [of.update(now, 0.0) for now in (0.0, 10.0)] == [1, 0]
    assert [of.update(now, 0.01) for now in (11.0, 13.0)] == [0, 1]


def test_the_number_that_there_is_is_brought_into_the_bounds_at_once():
    assert scaler(0).number == 1
    assert scaler(50).number == 8


def test_bounds_that_leave_no_number_are_refused():
    with pytest.raises(ValueError, check=transcribed()):
        ScalingLimits(least=3, most=2, grow_after_s=1.0, shrink_after_s=1.0)
