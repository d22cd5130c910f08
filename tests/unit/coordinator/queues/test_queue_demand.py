"""Estimating the number of runners that a queue needs."""

from __future__ import annotations

import asyncio

import pytest

from node.coordinator.leader.scheduling.queue_demand import DispatchRate, runners_for_backlog
from node.features.queues.queries import GetQueueDemand, SetQueuePaused
from node.language.messages import StepPolicy
from tests.support.rigs.forwarding_rig import engine_of
from tests.unit.coordinator.dispatch_rig import cluster_of, dispatch_only_to, stay_running, virtual
from tests.unit.coordinator.plans import Seg, make_plan

READ = make_plan([Seg(effect="read")], name="read")
GPU = make_plan([Seg(effect="read", policy=StepPolicy(queue="gpu"))], name="gpu")
PLANS = {"read": READ, "gpu": GPU}


def test_a_rate_is_correct_from_the_first_sample():
    rate = DispatchRate(100)
    rate.sample(120, 1.0)
    assert rate.per_s == pytest.approx(20.0)
    for second in range(2, 60):
        rate.sample(100 + 20 * second, 1.0)
    assert rate.per_s == pytest.approx(20.0)


def test_a_rate_handles_the_counter_reset_of_a_recreated_queue():
    rate = DispatchRate(1000)
    rate.sample(5, 1.0)
    assert rate.per_s == pytest.approx(5.0)


@pytest.mark.parametrize(
    ("waiting", "busy", "slots", "done_per_s", "runners"),
    [
        (0, 2.0, 2, 10.0, 0.0),
        (100, 2.0, 2, 10.0, 2.0),  # a task costs 0.2 s of a runner: 20 s of work
        (100_000, 2.0, 2, 20_000.0, 1.0),
        (3, 2.0, 2, 0.1, 3.0),  # long tasks need at most one runner each
        (100_000, 0.0, 4, 0.0, 4.0),  # nothing is known yet
        (5, 0.0, 0, 0.0, 1.0),  # no workers
    ],
)
def test_demand_is_the_number_of_runners_that_clear_the_backlog_in_ten_seconds(
    waiting, busy, slots, done_per_s, runners
):
    assert runners_for_backlog(waiting, busy=busy, slots=slots, done_per_s=done_per_s) == runners


@virtual
async def test_the_leader_reports_the_backlog_and_workers_of_each_queue(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        cluster.workers["w1"].agent.set_slots(4)
        await engine_of(cluster.coordinator).call_leader(SetQueuePaused("gpu"))
        await cluster.coordinator.starts.start([cluster.request("gpu") for _ in range(7)])
        total, *queues = await engine_of(cluster.coordinator).call_leader(GetQueueDemand("mail"))
        of = {view.name: view for view in queues}
        assert set(of) == {"default", "gpu", "mail"}
        assert (total.name, total.slots, total.slots_voters, total.workers) == ("", 6, 2, 1)
        assert (of["gpu"].backlog, of["gpu"].load, of["default"].backlog) == (7, 0.0, 0)
        await engine_of(cluster.coordinator).call_leader(SetQueuePaused("gpu", False))
        await dispatch_only_to(cluster, "nobody")
        assert (await engine_of(cluster.coordinator).call_leader(GetQueueDemand()))[0].workers == 0, (
            "who drains takes nothing"
        )


@virtual
async def test_a_new_leader_knows_the_backlog_and_its_age(tmp_path):
    async with cluster_of(tmp_path, PLANS, voters=3, behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "nobody")
        await cluster.start("gpu")
        await asyncio.sleep(5)
        cluster.elect("v2")
        await asyncio.sleep(3)
        _, _, gpu = await engine_of(cluster.coordinator).call_leader(GetQueueDemand())
        assert (gpu.name, gpu.backlog, gpu.workers, gpu.load) == ("gpu", 1, 0, 1.0)
        assert gpu.oldest_age_s > 7
