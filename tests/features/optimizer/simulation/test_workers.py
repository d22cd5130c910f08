"""Tests what-if simulations of other workers and arrival rates against an independent queue model."""

from __future__ import annotations

import random
from itertools import pairwise
from types import SimpleNamespace

import msgspec
import pytest

from node.errors import RequestInvalid
from node.features.analytics.schema import WaitRow
from node.features.optimizer.simulation import background_work
from node.features.optimizer.simulation.arrivals import scale_arrivals
from node.features.optimizer.simulation.messages import SimulationMember, WhatIfScenario
from node.features.optimizer.simulation.runners import SimulatedRunnerPool
from node.language.messages import ResourceSize
from node.schema.resource_offer import ResourceOffer
from tests.features.optimizer.rig import SINCE, History, flow, step
from tests.features.optimizer.simulation.rig import (
    WAY_S,
    async_columns,
    at_random,
    p95,
    p95_on,
    queued,
    served,
    simulator_for,
    slot_columns,
    task,
)
from tests.transcripts import transcribed

pytestmark = pytest.mark.shard("long-features")

WORK = flow(task("work"))


def jobs_of(count, in_10_s, seed=1):
    """Return jobs of about one second, long enough for a node's runners to act as a single queue."""
    chance = random.Random(seed)
    return [(at, chance.uniform(0.5, 1.5)) for at in at_random(count, in_10_s / 10, seed)]


def bursts(count, size, every_s, ran_s=0.2):
    return [(at // size * every_s, ran_s) for at in range(count)]


def likely(outcome):
    assert outcome.prediction is not None, outcome.text
    return outcome.prediction.p95_s.likely


@pytest.mark.parametrize("had", [2, 8])
def test_each_number_of_slots_is_predicted_from_the_recording_of_another(had):
    jobs = jobs_of(500, 17)
    with simulator_for(queued(jobs, {"n1": had}), WORK, nodes=[SimulationMember("n1", had)]) as what_if:
        for slots in (2, 4, 8):
            outcome, real_s = what_if(slots=slots), p95_on(jobs, slots)
            assert likely(outcome) == pytest.approx(real_s, rel=0.1)
            assert outcome.prediction.p95_s.low <= real_s <= outcome.prediction.p95_s.high
            assert (outcome.workers, outcome.slots, outcome.executions) == (1, had, 500)
            assert (outcome.prediction.p95_gain_s.low > 0) == (had == 2 < slots)


def test_added_workers_get_the_slot_count_observed_on_saturated_workers():
    jobs = bursts(240, 24, 5.0)
    with simulator_for(queued(jobs, {"a": 3, "b": 3}), WORK) as what_if:
        for workers in (1, 4):
            outcome = what_if(workers=workers)
            assert likely(outcome) == pytest.approx(p95_on(jobs, 3 * workers), rel=0.05)
        assert (outcome.workers, outcome.slots) == (2, 6)
        assert what_if(workers=4) == outcome, "the same for the same rows"


def test_the_simulation_uses_the_slots_and_nodes_of_the_recorded_period():
    nodes = [
        SimulationMember("n1", 16),
        SimulationMember("later", 16, joined_at=SINCE + 3600),
        SimulationMember("down", 4, takes_work=False),
    ]
    with simulator_for(queued(bursts(100, 20, 5.0), {"n1": 2}), WORK, nodes=nodes) as what_if:
        assert (what_if().verdict, what_if().workers, what_if().slots) == ("answered", 1, 2)


def test_an_idle_worker_counts_but_one_that_was_absent_while_tasks_waited_does_not():
    nodes = [SimulationMember("n1", 2), SimulationMember("n2", 2)]
    with simulator_for(queued(bursts(40, 1, 1.0), {"n1": 2}), WORK, nodes=nodes) as what_if:
        assert what_if().workers == 2
    with simulator_for(queued(bursts(40, 20, 5.0), {"n1": 2}), WORK, nodes=nodes) as what_if:
        assert (what_if().workers, what_if().verdict) == (1, "answered")


def test_worker_and_slot_changes_within_the_period_are_replayed_at_their_times():
    history = queued(bursts(400, 20, 5.0), {"n1": 2})
    queued([(at + 100, ran_s) for at, ran_s in bursts(400, 20, 5.0)], {"n1": 4}, history)
    queued([(at + 200, ran_s) for at, ran_s in bursts(400, 40, 5.0)], {"n1": 4, "n2": 4}, history)
    with simulator_for(history, WORK) as what_if:
        outcome = what_if()
    assert (outcome.workers, outcome.slots) == (2, 8)
    assert outcome.replayed.mean_s == pytest.approx(outcome.recorded.mean_s, rel=0.03)


@pytest.mark.parametrize("seen", [None, [("default", "order")]])
def test_other_work_occupies_its_slots_and_is_never_named(seen):
    jobs = jobs_of(600, 34)
    is_ours = [at % 3 == 0 for at in range(len(jobs))]
    history = queued(jobs, {"n1": 4}, workflows=["order" if own else "merger" for own in is_ours])
    with simulator_for(history, WORK, seen=seen) as what_if:
        outcome = what_if(slots=3)
    assert (outcome.executions, outcome.executions_all, outcome.slots) == (200, 200, 4)
    assert likely(outcome) == pytest.approx(p95_on(jobs, 3, is_ours), rel=0.1)
    assert likely(outcome) > 3 * p95_on(jobs[::3], 3), "which it would take alone"
    assert b"merger" not in msgspec.json.encode(outcome)


def test_unexplained_waits_are_reported_and_prevent_a_prediction():
    history = History()
    for at in range(40):
        history.add(("work", 0.1, slot_columns(0.1, 3.0 if at % 4 == 0 else WAY_S)))
    with simulator_for(history, WORK) as what_if:
        outcome = what_if(slots=8)
    assert (outcome.verdict, outcome.prediction) == ("unlike", None)
    assert outcome.text == transcribed("0.102 s", "3.1 s", "97 %")


def test_a_higher_priority_overtakes_other_work_as_in_the_scheduler():
    jobs = [(at + number % 20 * 0.001, ran_s) for number, (at, ran_s) in enumerate(bursts(400, 20, 5.0))]
    history = queued(jobs, {"n1": 1}, workflows=["order" if at % 20 == 19 else "bulk" for at in range(400)])
    with simulator_for(history, WORK) as what_if:
        outcome = what_if(definition=flow(task("work", priority=9)))
    assert outcome.recorded.p95_s == pytest.approx(4.0, rel=0.02)
    assert likely(outcome) < 1.0


def test_a_child_is_replayed_with_its_parent_which_waits_as_long_as_it_takes():
    history, jobs = History(), [(at + WAY_S, ran_s) for at, ran_s in bursts(60, 12, 50.0, 2.0)]
    for (at, ran_s), (queued_s, _) in zip(jobs, served(jobs, {"n1": 2}), strict=True):
        history.workflow = "order"
        parent = history.add(
            ("sub", 0.0, slot_columns(0.0, 2 * WAY_S, waited_s=queued_s + ran_s)), at=at - WAY_S
        )
        history.workflow = "part"
        child = history.add(("work", ran_s, slot_columns(ran_s, queued_s)), at=at, parent=parent.id)
        times = child.accepted_at, child.ended_at, child.duration_s
        history.rows.waits.append(
            WaitRow(
                parent.id,
                "default",
                "order",
                1,
                "run",
                parent.ended_at,
                1,
                "sub",
                "child",
                child.id,
                *times,
                True,
            )
        )
    with simulator_for(history, flow(step("sub", "sub_workflow", workflow_id="part"))) as what_if:
        assert likely(what_if()) == pytest.approx(12, rel=0.03)
        assert likely(what_if(slots=6)) == pytest.approx(4, rel=0.03)


def test_steps_that_await_need_no_slot():
    history = History()
    for at, ran_s in bursts(60, 30, 20.0):
        history.add(("call", ran_s, async_columns(ran_s)), at=at)
    with simulator_for(history, flow(task("call", "read")), nodes=[SimulationMember("n1", 8)]) as what_if:
        assert likely(what_if(slots=1)) < 0.25 * 30 / 4


def test_steps_with_resources_are_limited_by_node_capacity_instead_of_slots():
    jobs, history = bursts(48, 8, 10.0, 1.0), History()
    for (at, ran_s), (queued_s, _) in zip(jobs, served(jobs, {"n1": 2}), strict=True):
        history.add(("work", ran_s, slot_columns(ran_s, queued_s, occupied={"cpu": 2.0})), at=at)
    payload = flow(task("work", resources={"cpu": 2}))
    for nodes in ([SimulationMember("n1", 1, offer=ResourceOffer(ResourceSize(4000, 2**33)))], []):
        with simulator_for(history, payload, nodes=nodes) as what_if:
            assert [round(likely(what_if(**change))) for change in ({"slots": 8}, {"workers": 2})] == [4, 2]
            assert what_if(definition=flow(task("work", resources={"cpu": 6}))).text == transcribed("work")


def test_a_queue_without_a_worker_gets_no_prediction():
    with simulator_for(
        queued(jobs_of(30, 1), {"n1": 2}), WORK, nodes=[SimulationMember("n1", 2, ("default",))]
    ) as what_if:
        outcome = what_if(definition=flow(task("work", queue="gpu")))
    assert (outcome.verdict, outcome.prediction) == ("unknown", None)
    assert outcome.text == transcribed("work")


def test_a_doubled_rate_matches_doubled_arrivals_and_overload_is_reported():
    with simulator_for(
        queued(jobs_of(800, 7), {"n1": 2}), WORK, nodes=[SimulationMember("n1", 2)]
    ) as what_if:
        twice, too_high = what_if(rate=2), what_if(rate=4)
    real_s = p95_on([(at / 2, ran_s) for at, ran_s in jobs_of(800, 7)], 2)
    assert twice.prediction.p95_s.low <= real_s <= twice.prediction.p95_s.high
    assert real_s > 1.2 * twice.recorded.p95_s
    assert [twice.text, too_high.text] == [transcribed()] * 2


def test_scaling_arrivals_preserves_bursts_and_even_spacing():
    doubled = scale_arrivals([float(at // 50 * 3600) for at in range(200)], 2)
    assert (len(doubled), {at for at, _ in doubled}) == (400, {0.0, 3600.0, 7200.0, 10800.0})
    even = [at for at, _ in scale_arrivals([float(at) for at in range(96)], 2)]
    assert {later - at for at, later in pairwise(even)} == {0.5}
    assert [len(scale_arrivals(at_random(1000, 1), rate)) for rate in (0.1, 1, 2.5)] == [100, 1000, 2500]


def test_above_the_limit_only_the_latest_executions_are_simulated_with_a_note():
    jobs = jobs_of(200, 5)
    for bound in ({"executions_max": 50}, {"attempts_max": 50}):
        with simulator_for(queued(jobs, {"n1": 2}), WORK, **bound) as what_if:
            outcome = what_if()
        assert outcome.text == transcribed(50, 200)
        assert (outcome.since, outcome.until) == pytest.approx(
            (SINCE + jobs[150][0], SINCE + jobs[-1][0]), abs=1e-5
        )


def test_too_much_other_work_is_cut_to_nearby_work_and_then_to_fewer_executions(monkeypatch):
    jobs = [(at * 1.0, 0.1) for at in range(1200)]
    history = queued(jobs, {"n1": 1}, workflows=["other" if at % 20 else "order" for at in range(1200)])
    for most, least, executions in ((1000, 60, 60), (500, 20, 50)):
        monkeypatch.setattr(background_work, "attempts_beside_max", most)
        with simulator_for(history, WORK) as what_if:
            assert least <= what_if().executions <= executions
            assert what_if().verdict == "answered"


def test_the_minimum_sample_excludes_cancelled_executions_other_versions_and_test_runs():
    history = queued(jobs_of(19, 1), {"n1": 1})
    for columns in ({"status": "cancelled"}, {"version": 2}, {"kind": "trial"}, {"retries": 1}):
        history.add(("work", 0.1, slot_columns(0.1)), **columns)
    with simulator_for(history, WORK) as what_if:
        assert (what_if().verdict, what_if().executions) == ("too_few", 19)
    with simulator_for(History(), WORK) as what_if:
        assert what_if().text == transcribed("0", "20")
        with pytest.raises(RequestInvalid, match=r"JSON|json|parse"):
            what_if(definition=b"{")


@pytest.mark.parametrize("change", [{"workers": 0}, {"slots": 10**6}, {"rate": 0.0}, {"rate": float("nan")}])
def test_numbers_out_of_range_are_refused_with_their_limit(change):
    with pytest.raises(RequestInvalid, check=transcribed()):
        WhatIfScenario(**change).check()


def test_the_recorded_p95_is_that_of_the_tables():
    history = queued(jobs_of(90, 17), {"n1": 2})
    with simulator_for(history, WORK) as what_if:
        assert what_if().recorded.p95_s == pytest.approx(p95([x.duration_s for x in history.rows.executions]))


def test_a_task_queued_after_a_slow_one_waits_until_the_pool_notices_an_idle_runner():
    alarms, begun = [], []
    runners = SimulatedRunnerPool(2, begun.append, lambda *alarm: alarms.append(alarm))
    slow, quick, third = (SimpleNamespace(cost_s=cost_s, is_over=False, runner=None) for cost_s in (1, 2, 3))
    for work in (slow, quick, third):
        runners.add(work, 0.001)
    runners.ended(quick, 0.005)
    assert begun == [slow, quick]
    [(at, look, argument)] = alarms
    look(argument)
    assert (at, begun) == (pytest.approx(0.04), [slow, quick, third])
