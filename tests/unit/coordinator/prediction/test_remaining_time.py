"""Tests for predicting the remaining time of an execution."""

import math
import os
import random

import msgspec
import pytest

from node.coordinator.prediction.run_sample import FinishedRun, RunSample, TimedStepVisit, sample_runs
from node.features.optimizer.estimates.remaining_time import OpenStep, time_left
from tests.unit.coordinator.prediction import synthetic_workflows
from tests.unit.coordinator.prediction.synthetic_workflows import DAY_S, ended, in_sequence

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))


def seen(world, count=400):
    chance = random.Random(3)
    return sample_runs(world(chance).run for _ in range(count))


@pytest.mark.parametrize("world", synthetic_workflows.WORLDS)
def test_80_percent_of_executions_end_within_the_predicted_range(world):
    seeds, history, looks, off = (8, 2000, 120, 0.05) if IS_SOAK else (6, 100, 50, 0.08)
    history = 2000 if world is synthetic_workflows.rare_person else history
    predictions = [
        each
        for seed in range(seeds)
        for each in synthetic_workflows.sample_predictions(world, seed, history, looks)
    ]
    within = [left.low_s <= left_s <= left.high_s for left, left_s in predictions if left is not None]
    assert len(within) > 0.7 * len(predictions)
    assert sum(within) / len(within) == pytest.approx(0.8, abs=off)


def test_no_prediction_for_too_few_runs_an_unknown_step_or_an_overdue_execution():
    runs = seen(synthetic_workflows.chain)
    assert time_left(seen(synthetic_workflows.chain, 19), 0.0) is None
    assert time_left(seen(synthetic_workflows.chain, 20), 0.0) is not None
    assert time_left(runs, 1.0, [OpenStep("added", 1.0)]) is None
    assert time_left(runs, 500.0, [OpenStep("b", 499.0)]) is None
    assert time_left(runs, 500.0) is None


def test_a_slightly_late_step_does_not_hide_a_long_downstream_wait():
    runs = seen(
        lambda chance: ended(in_sequence(("ask", 0.1), ("approve", synthetic_workflows.about(chance, DAY_S))))
    )
    assert time_left(runs, 30.0, [OpenStep("ask", 30.0)]).median_s == pytest.approx(DAY_S, rel=0.1)


def test_an_execution_that_outlasts_the_fast_runs_is_predicted_from_the_slow_ones():
    runs = seen(lambda chance: ended(in_sequence(("answer", 60.0 if chance.random() < 0.7 else DAY_S))))
    assert time_left(runs, 10.0, [OpenStep("answer", 10.0)]).median_s == 50
    assert time_left(runs, 100.0, [OpenStep("answer", 100.0)]).low_s == DAY_S - 100


def test_a_rare_wait_is_predicted_from_nearly_all_runs_that_have_it():
    quick, slow = (
        ended(in_sequence(("pay", 1.0))).run,
        ended(in_sequence(("approve", DAY_S), ("pay", 1.0))).run,
    )
    runs = sample_runs(([quick] * 49 + [slow]) * 40)
    assert time_left(runs, 0.0, [OpenStep("approve", 0.0)]).runs >= 35


def test_oversampling_long_executions_does_not_increase_their_weight():
    runs = sample_runs(([FinishedRun(1.0, [])] * 15 + [FinishedRun(DAY_S, [])]) * 125)
    assert time_left(runs, 0.0).high_s == 1.0


def test_completed_steps_predict_the_remaining_path():
    runs = seen(synthetic_workflows.branches)
    home, abroad = (time_left(runs, 2.0, [OpenStep("pay", 1.0)], [way]) for way in ("home", "abroad"))
    assert home.high_s < abroad.low_s


def test_a_completed_parallel_step_adds_no_time():
    def world(chance):
        return ended(
            [
                TimedStepVisit("quick", 0, synthetic_workflows.about(chance, 2)),
                TimedStepVisit("slow", 0, 100),
                TimedStepVisit("join", 100, 101),
            ]
        )

    runs = seen(world)
    assert time_left(runs, 1.0, [OpenStep("quick", 1.0)], ["slow"]).high_s < 6
    assert time_left(runs, 1.0, [OpenStep("quick", 1.0), OpenStep("slow", 1.0)], []).low_s == 100


def test_a_bigger_input_takes_longer_also_beyond_those_seen():
    runs = seen(synthetic_workflows.sized)
    small, big, huge = (
        time_left(runs, 0.0, [OpenStep("convert", 0.0, size)]) for size in (2000, 40_000, 10**6)
    )
    assert small.low_s < 2.5 < small.high_s < 5
    assert 30 < big.low_s < 50 < big.high_s
    assert huge.low_s < 1000 < huge.high_s


def test_an_unusually_long_loop_has_no_prediction_until_its_pace_is_known():
    runs = seen(
        lambda chance: ended([TimedStepVisit("each", 0.0, synthetic_workflows.about(chance, 10, 0.1), 10)])
    )
    assert time_left(runs, 1.0, [OpenStep("each", 1.0, 1000, 1)]) is None
    assert time_left(runs, 100.0, [OpenStep("each", 100.0, 1000, 100)]).median_s == pytest.approx(
        900, rel=0.05
    )


def test_a_loop_goes_on_at_its_own_pace():
    runs = seen(synthetic_workflows.loop)
    left = time_left(runs, 500.0, [OpenStep("each", 500.0, 100, 50, synthetic_workflows.AT_ONCE)])
    assert 400 < left.low_s < 500 < left.high_s < 600


def test_a_timer_ends_when_it_is_due_whatever_earlier_ones_took():
    runs = seen(lambda chance: ended(in_sequence(("sleep", chance.uniform(1, 9)), ("send", 2.0))))
    assert time_left(runs, 60.0, [OpenStep("sleep", 60.0, due_s=DAY_S)])[:3] == pytest.approx([DAY_S + 2] * 3)


def test_newer_executions_outweigh_more_older_ones():
    runs = sample_runs([FinishedRun(1.0, [])] * 600 + [FinishedRun(9.0, [])] * 1400)
    assert time_left(runs, 0.0).median_s == 1.0


def test_the_sample_of_a_large_workflow_is_small_and_serializable():
    runs = sample_runs([ended(in_sequence(*((f"step{n}", 1.0 + n) for n in range(300)))).run] * 100)
    sent = msgspec.msgpack.encode(runs)
    assert len(sent) < 100_000
    assert msgspec.msgpack.decode(sent, type=RunSample) == runs
    whole_s = 300 * 301 / 2
    assert time_left(runs, 0.5, [OpenStep("step0", 0.5)], []).median_s == whole_s - 0.5
    assert time_left(runs, whole_s - 100, [OpenStep("step299", 200.0)]).median_s == 100


def test_invalid_durations_are_harmless():
    odd = [
        FinishedRun(math.nan, []),
        FinishedRun(-1.0, []),
        FinishedRun(0.0, [TimedStepVisit("a", 5.0, -3.0, -1), TimedStepVisit("a", math.nan, 1.0)]),
    ]
    runs = sample_runs(odd * 30)
    assert time_left(runs, -1.0, [OpenStep("a", -1.0, -5, -1, 0)], ["gone"])[:3] == (0, 0, 0)
    assert time_left(RunSample(), 0.0) is None
