"""Work grouped by node requirements, as the leader reports it to autoscalers."""

from __future__ import annotations

import asyncio

from node.features.queues.queries import GetPoolDemand, GetQueueDemand, SetQueuePaused
from node.language.messages import Resources, ResourceSize, StepPolicy
from node.language.policies.resources import GIB
from node.schema.resource_offer import ResourceOffer
from tests.unit.coordinator.dispatch_rig import cluster_of, dispatch_only_to, stay_running, virtual
from tests.unit.coordinator.plans import Seg, make_plan
from tests.unit.coordinator.queues.test_queue_demand import engine_of

SIZE = ResourceSize(1000, 3 * GIB)
PLANS = {
    "read": make_plan([Seg(effect="read")], name="read"),
    "write": make_plan([Seg(effect="write")], name="write"),
    "sized": make_plan([Seg(policy=StepPolicy(resources=Resources(SIZE, SIZE.memory)))], name="sized"),
}


@virtual
async def test_writes_are_always_reported_separately_and_a_paused_queue_has_no_demand(tmp_path):
    async with cluster_of(tmp_path, PLANS, behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "nobody")
        await cluster.coordinator.starts.start([cluster.request(plan) for plan in ("read", "write", "write")])
        ask = engine_of(cluster.coordinator).call_leader
        await asyncio.sleep(1)
        await ask(GetPoolDemand())
        await asyncio.sleep(1)
        needs = (await ask(GetPoolDemand())).needs
        assert [(need.is_steady, need.waiting, need.load) for need in needs] == [(True, 2, 1), (False, 1, 1)]
        await ask(SetQueuePaused("default"))
        assert (await ask(GetPoolDemand())).needs == []


@virtual
async def test_steps_with_resources_count_while_they_wait_and_while_they_run(tmp_path):
    async with cluster_of(tmp_path, PLANS, behave=stay_running) as cluster:
        cluster.add_worker("w1", offer=ResourceOffer(ResourceSize(4000, 8 * GIB)))
        await cluster.admit("w1")
        await cluster.coordinator.starts.start([cluster.request("sized") for _ in range(5)])
        await cluster.until(lambda: len(cluster.workers["w1"].pool.frames) == 2)
        ask = engine_of(cluster.coordinator).call_leader
        work = await ask(GetPoolDemand())
        assert [(need.size, need.running, need.waiting, need.load) for need in work.needs] == [
            (SIZE, 2, 3, 3)
        ]
        assert [room.held for room in work.capacities] == [None, ResourceSize(2000, 6 * GIB)]
        total = (await ask(GetQueueDemand()))[0]
        assert (total.backlog, total.slots_busy) == (3, 2 * 6 / 8)
