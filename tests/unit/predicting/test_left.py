"""The time that an execution has left."""

import math
import os
import random

import msgspec
import pytest

from node.coordinator.prediction.remaining_time import OpenStep, time_left
from node.coordinator.prediction.run_sample import FinishedRun, RunSample, TimedStepVisit, sample_runs
from tests.unit.predicting import worlds
from tests.unit.predicting.worlds import DAY_S, ended, in_turn

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))


def seen(world, count=400):
    chance = random.Random(3)
    return sample_runs(world(chance).run for _ in range(count))


@pytest.mark.parametrize("world", worlds.WORLDS)
def test_80_of_100_end_within_the_range_whenever_somebody_looks(world):
    seeds, history, looks, off = (8, 2000, 120, 0.05) if IS_SOAK else (6, 100, 50, 0.08)
    history = 2000 if world is worlds.rare_person else history
    told = [each for seed in range(seeds) for each in worlds.looked_at(world, seed, history, looks)]
    within = [left.low_s <= left_s <= left.high_s for left, left_s in told if left is not None]
    assert len(within) > 0.7 * len(told)
    assert sum(within) / len(within) == pytest.approx(0.8, abs=off)


def test_nothing_is_told_of_too_few_of_a_step_never_seen_or_later_than_all():
    runs = seen(worlds.chain)
    assert time_left(seen(worlds.chain, 19), 0.0) is None
    assert time_left(seen(worlds.chain, 20), 0.0) is not None
    assert time_left(runs, 1.0, [OpenStep("added", 1.0)]) is None
    assert time_left(runs, 500.0, [OpenStep("b", 499.0)]) is None
    assert time_left(runs, 500.0) is None


def test_a_step_that_is_late_by_seconds_does_not_hide_the_wait_of_days_behind_it():
    runs = seen(lambda chance: ended(in_turn(("ask", 0.1), ("approve", worlds.about(chance, DAY_S)))))
    assert time_left(runs, 30.0, [OpenStep("ask", 30.0)]).median_s == pytest.approx(DAY_S, rel=0.1)


def test_who_has_outlasted_the_quick_ones_is_told_the_time_of_the_slow_ones():
    runs = seen(lambda chance: ended(in_turn(("answer", 60.0 if chance.random() < 0.7 else DAY_S))))
    assert time_left(runs, 10.0, [OpenStep("answer", 10.0)]).median_s == 50
    assert time_left(runs, 100.0, [OpenStep("answer", 100.0)]).low_s == DAY_S - 100


def test_a_wait_that_2_of_100_have_is_known_by_all_of_them():
    quick, slow = ended(in_turn(("pay", 1.0))).run, ended(in_turn(("approve", DAY_S), ("pay", 1.0))).run
    runs = sample_runs(([quick] * 49 + [slow]) * 40)
    assert time_left(runs, 0.0, [OpenStep("approve", 0.0)]).runs >= 35


def test_long_executions_count_no_more_for_being_kept_rather_than_others():
    runs = sample_runs(([FinishedRun(1.0, [])] * 15 + [FinishedRun(DAY_S, [])]) * 125)
    assert time_left(runs, 0.0).high_s == 1.0


def test_what_is_done_tells_which_way_follows():
    runs = seen(worlds.branches)
    home, abroad = (time_left(runs, 2.0, [OpenStep("pay", 1.0)], [way]) for way in ("home", "abroad"))
    assert home.high_s < abroad.low_s


def test_a_step_beside_that_is_done_is_not_waited_for():
    def world(chance):
        return ended(
            [
                TimedStepVisit("quick", 0, worlds.about(chance, 2)),
                TimedStepVisit("slow", 0, 100),
                TimedStepVisit("join", 100, 101),
            ]
        )

    runs = seen(world)
    assert time_left(runs, 1.0, [OpenStep("quick", 1.0)], ["slow"]).high_s < 6
    assert time_left(runs, 1.0, [OpenStep("quick", 1.0), OpenStep("slow", 1.0)], []).low_s == 100


def test_a_bigger_input_takes_longer_also_beyond_those_seen():
    runs = seen(worlds.sized)
    small, big, huge = (
        time_left(runs, 0.0, [OpenStep("convert", 0.0, size)]) for size in (2000, 40_000, 10**6)
    )
    assert small.low_s < 2.5 < small.high_s < 5
    assert 30 < big.low_s < 50 < big.high_s
    assert huge.low_s < 1000 < huge.high_s


def test_nothing_is_told_of_a_loop_far_longer_than_all_until_it_has_a_pace():
    runs = seen(lambda chance: ended([TimedStepVisit("each", 0.0, worlds.about(chance, 10, 0.1), 10)]))
    assert time_left(runs, 1.0, [OpenStep("each", 1.0, 1000, 1)]) is None
    assert time_left(runs, 100.0, [OpenStep("each", 100.0, 1000, 100)]).median_s == pytest.approx(
        900, rel=0.05
    )


def test_a_loop_goes_on_at_its_own_pace():
    runs = seen(worlds.loop)
    left = time_left(runs, 500.0, [OpenStep("each", 500.0, 100, 50, worlds.AT_ONCE)])
    assert 400 < left.low_s < 500 < left.high_s < 600


def test_a_timer_ends_when_it_is_due_whatever_earlier_ones_took():
    runs = seen(lambda chance: ended(in_turn(("sleep", chance.uniform(1, 9)), ("send", 2.0))))
    assert time_left(runs, 60.0, [OpenStep("sleep", 60.0, due_s=DAY_S)])[:3] == pytest.approx([DAY_S + 2] * 3)


def test_newer_executions_outweigh_more_older_ones():
    runs = sample_runs([FinishedRun(1.0, [])] * 600 + [FinishedRun(9.0, [])] * 1400)
    assert time_left(runs, 0.0).median_s == 1.0


def test_a_big_workflow_is_kept_small_and_can_be_sent():
    runs = sample_runs([ended(in_turn(*((f"step{n}", 1.0 + n) for n in range(300)))).run] * 100)
    sent = msgspec.msgpack.encode(runs)
    assert len(sent) < 100_000
    assert msgspec.msgpack.decode(sent, type=RunSample) == runs
    whole_s = 300 * 301 / 2
    assert time_left(runs, 0.5, [OpenStep("step0", 0.5)], []).median_s == whole_s - 0.5
    assert time_left(runs, whole_s - 100, [OpenStep("step299", 200.0)]).median_s == 100


def test_times_that_cannot_be_do_no_harm():
    odd = [
        FinishedRun(math.nan, []),
        FinishedRun(-1.0, []),
        FinishedRun(0.0, [TimedStepVisit("a", 5.0, -3.0, -1), TimedStepVisit("a", math.nan, 1.0)]),
    ]
    runs = sample_runs(odd * 30)
    assert time_left(runs, -1.0, [OpenStep("a", -1.0, -5, -1, 0)], ["gone"])[:3] == (0, 0, 0)
    assert time_left(RunSample(), 0.0) is None
