"""Workers of an idle cluster send one heartbeat per second, and their leases stay safe when work arrives."""

from __future__ import annotations

import asyncio

import pytest

from node.worker.task_protocol import Heartbeat, HeartbeatTaken
from tests.unit.coordinator.dispatch_rig import cluster_of, dispatch_only_to, stay_running, virtual
from tests.unit.coordinator.plans import Seg, make_plan

PLANS = {"write": make_plan([Seg(effect="write")], name="write")}


async def enter_idle_mode(cluster, beyond_beat_s: float = 0.0) -> None:
    await asyncio.sleep(5)
    cluster.rests = True
    await asyncio.sleep(4 - asyncio.get_running_loop().time() % 1 + beyond_beat_s)
    cluster.net.log.clear()


def beats_of(cluster, name: str) -> int:
    return sum(sender == name and type(message) is Heartbeat for sender, _, message in cluster.net.log)


@virtual
async def test_idle_workers_send_one_heartbeat_a_second_and_keep_their_lease(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1", "w2")) as cluster:
        await enter_idle_mode(cluster, 0.25)
        agent, loop = cluster.workers["w1"].agent, asyncio.get_running_loop()
        for _ in range(1000):
            await asyncio.sleep(0.01)
            assert agent.may_write_until - loop.time() > 0.45
            assert cluster.remote.status_of("w1") == "up"
        assert (beats_of(cluster, "w1"), beats_of(cluster, "w2")) == (10, 10)


@virtual
async def test_a_silent_worker_is_lost_without_delaying_responses_to_others(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1", "w2")) as cluster:
        await enter_idle_mode(cluster, 0.5)
        cluster.net.deaf.add(("w2", "v1"))
        await asyncio.sleep(0.55)
        assert len(cluster.net.sent(HeartbeatTaken, "w1")) == 1
        await asyncio.sleep(1.25)
        assert cluster.remote.lost_total == 1


@pytest.mark.parametrize("beyond_beat_s", [0.05, 0.5, 0.95])
@virtual
async def test_a_write_starts_at_once_with_a_full_lease(tmp_path, beyond_beat_s):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        await enter_idle_mode(cluster, beyond_beat_s)
        worker = cluster.workers["w1"]
        cluster.rests = False  # any log entry ends idle mode
        await cluster.start("write")
        await asyncio.sleep(0.01)
        assert (len(worker.pool.frames), beats_of(cluster, "w1")) == (1, 1)
        for _ in range(500):
            await asyncio.sleep(0.01)
            assert worker.agent.may_write_until - asyncio.get_running_loop().time() > 0.8


@virtual
async def test_a_leader_pause_between_two_idle_checks_loses_no_worker(tmp_path):
    """Heartbeats sent during the pause are read only after the overdue check."""
    async with cluster_of(tmp_path, PLANS, workers=("w1",)) as cluster:
        await enter_idle_mode(cluster, 0.5)
        remote = cluster.remote._sessions["w1"]
        remote.heard_at -= 1.1
        await asyncio.sleep(3)
        assert cluster.remote.lost_total == 0


@virtual
async def test_a_busy_worker_keeps_itself_and_the_log_out_of_idle_mode(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        await cluster.start("write")
        await enter_idle_mode(cluster)
        assert not cluster.rests
        cluster.remote._renewer._stir = lambda: None
        await enter_idle_mode(cluster, 0.25)
        await asyncio.sleep(5)
        assert beats_of(cluster, "w1") == 10


@virtual
async def test_a_connection_that_breaks_while_idle_gets_exactly_its_grace_period(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",)) as cluster:
        await enter_idle_mode(cluster, 0.1)
        cluster.workers["w1"].stop()
        await asyncio.sleep(0.95)
        assert cluster.remote.lost_total == 0
        await asyncio.sleep(0.3)
        assert cluster.remote.lost_total == 1


@virtual
async def test_a_node_that_drains_gets_no_task_from_then_on(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        await enter_idle_mode(cluster, 0.1)
        await cluster.coordinator.cluster.drain_member("w1")
        await cluster.start("write")
        await asyncio.sleep(0.1)
        assert not cluster.workers["w1"].pool.frames
