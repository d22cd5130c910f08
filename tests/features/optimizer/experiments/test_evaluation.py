"""Tests how a predicted gain is verified by comparing both versions over the same period."""

import random
from collections import Counter

import pytest

from node.features.analytics.schema import WaitRow
from node.features.optimizer.experiments.analytics_queries import CanaryPeriod, CompareVersions, CountTraffic
from node.features.optimizer.experiments.evaluation import compare_samples, evaluate_prediction
from node.features.optimizer.suggestion import PredictedImprovement
from tests.features.optimizer.rig import SINCE, UNTIL, History

HALVED = PredictedImprovement("mean_s", "", 1.0, 0.4, 0.6, 1.0, "")


def outcome(promise, old, new, kind="timeouts", share=0.25):
    return evaluate_prediction(
        kind, promise, compare_samples(promise.measure, old, new), least=30, share=share
    ).outcome


def times(rng, count, factor=1.0):
    return [factor * rng.lognormvariate(0, 0.5) for _ in range(count)]


@pytest.mark.parametrize("measure", ["mean_s", "p95_s"])
@pytest.mark.parametrize(("factor", "wanted"), [(0.5, "kept"), (1.0, "broken"), (1.8, "worse")])
def test_noisy_durations_mostly_get_the_right_verdict_and_never_a_wrong_one(measure, factor, wanted):
    rng, promise = random.Random(1), PredictedImprovement(measure, "", 2.0, 0.8, 1.2, 1.0, "")
    found = Counter(outcome(promise, times(rng, 2400), times(rng, 800, factor)) for _ in range(20))
    assert found[wanted] >= 15
    assert found.keys() <= {wanted, ""}


def test_a_rare_gain_stays_undecided_until_the_new_version_has_enough_samples():
    promise, old = PredictedImprovement("mean_s", "", 0.32, 0.2, 0.23, 0.004, ""), ([0.2] * 249 + [30.0]) * 24
    assert outcome(promise, old, [0.2] * 200) == ""
    assert outcome(promise, [0.2] * 600, [0.2] * 200) == ""
    assert outcome(promise, old, ([0.2] * 249 + [4.0]) * 6) == "kept"


def test_the_traffic_share_grows_only_without_contrary_evidence():
    def may_grow(new):
        return evaluate_prediction(
            "", HALVED, compare_samples("mean_s", [0.9, 1.1] * 100, new), least=30, share=0.05
        ).may_grow

    assert [may_grow(new) for new in ([1.0] * 30, [1.0] * 3, [0.5] * 29 + [30.0])] == [True, False, False]


def test_a_prediction_is_compared_with_the_current_performance_of_the_old_version():
    assert outcome(HALVED, [0.1] * 90, [0.05] * 30) == "kept", "less than was promised, of a smaller whole"
    assert outcome(HALVED, [9.0] * 90, [8.5] * 30) == "kept", "as many seconds, of a larger one"
    assert outcome(HALVED, [1.0] * 90, [0.9] * 30) == "broken"
    assert outcome(HALVED, [1.0] * 90, [0.9] * 30, "cache") == "kept", (
        "a quarter of the starts has fewer hits"
    )


def test_a_change_that_predicts_no_gain_is_accepted_if_it_does_no_harm():
    promise = PredictedImprovement("mean_s", "", 1.0, 0.9, 1.2, 1.0, "")
    assert [outcome(promise, [1.0] * 90, [each] * 30) for each in (1.1, 1.5)] == ["kept", "worse"]


def test_a_slow_night_in_the_first_step_is_not_held_against_the_old_version():
    history = History()
    for began, took_s, new in ((0, 10.0, 20), (5000, 1.0, 200)):
        for place in range(400):
            history.add(("a", took_s), at=began + place + 1, version=1 + (place < new), label="live")
    stretches = [CanaryPeriod(SINCE, SINCE + 5000, 0.05), CanaryPeriod(SINCE + 5000, UNTIL, 0.5)]
    with history.tables() as tables:
        [found] = CompareVersions("order", 1, 2, stretches, [("mean_s", "")]).answer(tables)
    assert found.low < 0 < found.high
    assert (found.new_executions, found.old) == (220, pytest.approx(found.new, abs=0.5))


def test_times_leave_out_waiting_for_a_person_also_in_a_sub_workflow():
    history = History()

    def wait(x, step, what, seconds, name=None, critical=True):
        about = (x.id, x.tenant, x.workflow, x.version, x.kind, x.ended_at, 1, step, what, name)
        history.rows.waits.append(WaitRow(*about, x.accepted_at, x.ended_at, seconds, critical))

    old = history.add(("a", 1.0), ("b", 1.0, {"waited_s": 5.0}), label="live")
    wait(old, "b", "timer", 5.0)
    new = history.add(
        ("a", 1.0, {"waited_s": 600.0}), ("b", 1.0, {"waited_s": 903.0}), version=2, label="live"
    )
    child, grandchild = history.add(("c", 903.0)), history.add(("d", 902.0))
    wait(new, "a", "signal", 600.0)
    wait(new, "parallel", "signal", 50.0, critical=False)
    wait(new, "b", "child", 903.0, child.id)
    wait(child, "c", "child", 902.0, grandchild.id)
    wait(grandchild, "d", "breakpoint", 900.0)
    measures = [("p50_s", ""), ("mean_s", "a"), ("p95_s", "b")]
    with history.tables() as tables:
        found = CompareVersions("order", 1, 2, [CanaryPeriod(SINCE, UNTIL, 0.5)], measures).answer(tables)
    assert [(each.old, each.new) for each in found] == [(7, 5), (1, 1), (6, 4)]


def test_every_measure_covers_only_executions_started_through_the_live_label():
    history, used = History(), {"calls": 1, "occupied": {"cpu": 2.0, "memory": 3.0}}
    history.add(
        ("a", 1.0, {"status": "retried", "retried_s": 4.0, **used}),
        ("a", 1.0, used),
        ("b", 2.0),
        label="live",
        calls=2,
    )
    history.add(("b", 3.0, {"status": "failed", "cpu_us": 500_000}), version=2, label="live")
    history.add(("a", 99.0), version=2, label="")
    history.add(("a", 99.0), version=2, label="live", kind="trial")
    history.add(("a", 99.0), version=2, label="live", status="cancelled")
    wanted = {
        ("mean_s", ""): (8, 3),
        ("p95_s", "a"): (6, 0),
        ("attempts", ""): (3, 1),
        ("attempts", "a"): (2, 0),
        ("calls", ""): (2, 0),
        ("cpu_s", ""): (4, 0.5),
        ("memory_gib_s", "a"): (6, 0),
        ("failed", "a"): (0, 1),
    }
    with history.tables() as tables:
        found = CompareVersions("order", 1, 2, [CanaryPeriod(SINCE, UNTIL, 0.5)], list(wanted)).answer(tables)
        assert CountTraffic("order", 2, SINCE).answer(tables).executions == 3
    assert dict(zip(wanted, [(each.old, each.new) for each in found], strict=True)) == wanted
