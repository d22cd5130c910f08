"""Stopping attempts: which workers are notified, how, and that lost stop requests are sent again."""

from __future__ import annotations

import asyncio

import pytest

from node.coordinator.run import commands as c
from node.language.messages import StepPolicy
from tests.unit.coordinator.dispatch_rig import FakePool, cluster_of, dispatch_only_to, stay_running, virtual
from tests.unit.coordinator.plans import Seg, chain, done, failed, make_plan, spawns, waits

HEDGED = chain(1, level=2, policy=StepPolicy(hedge=True))
BEATS = make_plan([Seg(effect="read", policy=StepPolicy(heartbeat_s=0.5))], name="beats")
NESTED = make_plan(
    [
        Seg(effect="read", body=1),
        Seg(effect="read", scope=1),
        Seg(effect="read", scope=1, body=2),
        Seg(effect="read", scope=2),
    ],
    name="nested",
)


def listen(pool: FakePool, *, stubborn: bool = False) -> list[bool]:
    """Return a list that records the `gently` flag of each stop request to the pool.

    With `stubborn`, steps ignore graceful requests.
    """
    stop_requests: list[bool] = []
    cancel = pool.cancel

    def heard(*key, gently=False):
        stop_requests.append(gently)
        if not (stubborn and gently):
            cancel(*key, gently=gently)

    pool.cancel = heard
    return stop_requests


async def hedged(cluster):
    """Start an execution whose only step runs on both w1 and w2."""
    v1 = cluster.nodes["v1"]
    v1.pool.credits_max = 0
    v1.agent.set_pool(v1.pool)
    pools = [cluster.workers[name].pool for name in ("w1", "w2")]
    for _ in range(25):
        await cluster.ended(await cluster.start("hedged"))
    for pool in pools:
        pool.behave = stay_running
    id = await cluster.start("hedged")
    await cluster.until(lambda: sorted(cluster.where(id)) == ["w1", "w2"])
    return id, pools


@virtual
async def test_the_slower_copy_is_stopped_gracefully_even_after_its_connection_broke(tmp_path):
    settings = {"hedge_share": 1.0, "hedge_retry_s": 0.01}
    async with cluster_of(tmp_path, {"hedged": HEDGED}, workers=("w1", "w2"), **settings) as cluster:
        id, (first, second) = await hedged(cluster)
        stop_requests = listen(second, stubborn=True)
        first.finish(next(iter(first.frames)), done(HEDGED, 0, b"\x07"))
        await cluster.ended(id)
        await asyncio.sleep(0.1)
        assert stop_requests == [True]
        cluster.net.cut("v1", "w2")
        cluster.net.connect("v1", "w2")
        await asyncio.sleep(0.1)
        assert all(stop_requests), (
            "told without patience: its runner is killed, and the steps beside it are in doubt"
        )


@virtual
async def test_both_copies_are_stopped_when_the_execution_is_cancelled(tmp_path):
    settings = {"hedge_share": 1.0, "hedge_retry_s": 0.01}
    async with cluster_of(tmp_path, {"hedged": HEDGED}, workers=("w1", "w2"), **settings) as cluster:
        id, _ = await hedged(cluster)
        await cluster.coordinator.operations.cancel(id)
        await asyncio.sleep(60)
        assert cluster.where(id) == []
        assert id not in cluster.coordinator.replica.state.executions


@virtual
async def test_a_step_with_regular_heartbeats_survives_a_short_disconnection(tmp_path):
    async with cluster_of(tmp_path, {"beats": BEATS}, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("beats")
        pool = cluster.workers["w1"].pool
        await cluster.until(lambda: pool.frames)
        key = next(iter(pool.frames))
        for n in range(30):
            if n == 10:
                cluster.net.cut("v1", "w1")
            if n == 17:
                cluster.net.connect("v1", "w1")
            if key in pool.frames:
                pool.beat(key, b"\x01")
            await asyncio.sleep(0.1)
        assert pool.cancelled == []
        pool.finish(key, done(BEATS, 0, b"\x07"))
        assert (await cluster.ended(id)).status == "completed"


@virtual
async def test_a_stop_request_that_a_full_connection_rejected_is_sent_later(tmp_path):
    plans = {"read": make_plan([Seg(effect="read")], name="read")}
    async with cluster_of(tmp_path, plans, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("read")
        pool = cluster.workers["w1"].pool
        await cluster.until(lambda: pool.frames)
        cluster.nodes["v1"].port._transport.full = True
        await cluster.coordinator.operations.cancel(id)
        await asyncio.sleep(0.1)
        cluster.nodes["v1"].port._transport.full = False
        await asyncio.sleep(60)
        assert cluster.where(id) == []


@pytest.mark.parametrize("fault", ["none", "lost message", "broken link", "new leader"])
@virtual
async def test_a_running_write_sees_a_cancellation_and_only_terminate_interrupts_it(tmp_path, fault):
    plans = {"write": make_plan([Seg(effect="write")], name="write")}
    async with cluster_of(tmp_path, plans, voters=3, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("write")
        pool = cluster.workers["w1"].pool
        await cluster.until(lambda: pool.frames)
        (key,) = pool.frames
        links = cluster.nodes["v1"].port._transport
        links.full = fault in ("lost message", "new leader")
        if fault == "broken link":
            cluster.net.cut("v1", "w1")
        await cluster.coordinator.operations.cancel(id)
        await asyncio.sleep(0.1)
        assert pool.see_cancelled == ({key} if fault == "none" else set())
        if fault == "broken link":
            cluster.net.connect("v1", "w1")
        if fault == "new leader":
            cluster.elect("v2")
        links.full = False
        await asyncio.sleep(12)
        assert (pool.see_cancelled, pool.cancelled) == ({key}, [])
        await cluster.coordinator.commands.propose(c.Terminate(id, "ann", "", ""))
        await cluster.until(lambda: pool.cancelled == [key])


@pytest.mark.parametrize("cancels", [False, True])
@virtual
async def test_a_write_of_a_failed_loop_item_is_interrupted_unless_a_cancellation_follows(tmp_path, cancels):
    segments = [Seg(effect="read", body=1), Seg(effect="write", scope=1), Seg(effect="read", scope=1)]
    plan = make_plan(segments, name="loop")

    def behave(task):
        return spawns(plan, 0, [b"\x01"]) if task.segment == 0 else stay_running(task)

    async with cluster_of(tmp_path, {"loop": plan}, workers=("w1",), behave=behave) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("loop")
        pool = cluster.workers["w1"].pool
        await cluster.until(lambda: len(pool.frames) == 2)
        write, read = sorted(pool.frames)
        pool.finish(read, failed("s2", retryable=False))
        await asyncio.sleep(1)
        if cancels:
            await cluster.coordinator.operations.cancel(id)
        await asyncio.sleep(6)
        assert (pool.see_cancelled, pool.cancelled) == (({write}, []) if cancels else (set(), [write]))


def inner_step_stays(task):
    match task.segment:
        case 0 | 2:
            return spawns(NESTED, task.segment, [b"\x01"])
        case 1 if task.resume is None:
            return waits(NESTED, 1, duration_s=0.5)
        case 1:
            return failed("s1", retryable=False)
    return stay_running(task)


@pytest.mark.parametrize("breaks", [False, True])
@virtual
async def test_a_step_in_a_loop_stops_when_the_loop_around_it_has_failed(tmp_path, breaks):
    async with cluster_of(
        tmp_path, {"nested": NESTED}, workers=("w1", "w2"), behave=inner_step_stays
    ) as cluster:
        v1 = cluster.nodes["v1"]
        v1.pool.credits_max = 0
        v1.agent.set_pool(v1.pool)
        await asyncio.sleep(0.01)
        id = await cluster.start("nested")
        await cluster.until(lambda: cluster.where(id))
        await asyncio.sleep(0.1)
        (name,) = cluster.where(id)
        if breaks:
            cluster.net.cut("v1", name)
        await asyncio.sleep(0.8)
        if breaks:
            assert cluster.coordinator.replica.state.executions[id].scopes[1, (0,)].failed is not None
            cluster.net.connect("v1", name)
        await asyncio.sleep(60)
        assert cluster.where(id) == []
        assert id not in cluster.coordinator.replica.state.executions
