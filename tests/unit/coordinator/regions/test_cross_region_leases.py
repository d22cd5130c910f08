"""Leases in a multi-region cluster: workers get longer leases, and every leader waits for them to expire."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from node.features.regions.scheduling.leases import LEASE_EXTENSION_S, REMOVAL_GRACE_S, lease_extensions
from node.identity.sites import Site
from node.worker.task_protocol import HeartbeatTakenFar
from tests.unit.coordinator import dispatch_rig
from tests.unit.coordinator.dispatch_rig import cluster_of, dispatch_only_to, stay_running, virtual
from tests.unit.coordinator.plans import Seg, make_plan, retrying

PLANS = {"write": make_plan([Seg(effect="write", policy=retrying(2))], name="write")}


@contextlib.asynccontextmanager
async def multi_region_cluster(directory, regions=("eu", "us")):
    """Yield a cluster with voters v1 and v2 in no region, and workers w1 and w2 in `regions`."""
    async with cluster_of(directory, PLANS, voters=2, behave=stay_running) as cluster:
        for name, region in zip(("w1", "w2"), regions, strict=True):
            cluster.add_worker(name, labels=Site(region).labels())
        await cluster.admit("w1", "w2")
        await cluster.until(lambda: all(cluster.remote.status_of(id) == "up" for id in cluster.all()))
        await cluster.coordinator.cluster.raise_level()
        await asyncio.sleep(1)
        await dispatch_only_to(cluster, "w2")
        yield cluster


async def writing(cluster) -> str:
    execution = await cluster.start("write")
    await cluster.until(lambda: cluster.where(execution))
    return execution


def silence(cluster, name: str) -> None:
    cluster.net.deaf |= {pair for voter in cluster.nodes for pair in ((name, voter), (voter, name))}


@virtual
async def test_a_write_outlasts_an_election_of_three_seconds(tmp_path):
    async with multi_region_cluster(tmp_path) as cluster:
        execution = await writing(cluster)
        cluster.depose()
        await asyncio.sleep(3)
        cluster.elect("v2")
        await asyncio.sleep(10)
        assert cluster.where(execution) == ["w2"]
        assert list(cluster.starts().values()) == [1]


@virtual
async def test_a_single_region_uses_the_normal_leases_and_messages(tmp_path):
    async with multi_region_cluster(tmp_path, ("eu", "eu")) as cluster:
        assert not cluster.net.sent(HeartbeatTakenFar)
        assert cluster.workers["w2"].agent.may_write_until <= asyncio.get_running_loop().time() + 1.5


@pytest.mark.parametrize("how", ["silent", "unlinked", "new leader", "new leader, one region left"])
@virtual
async def test_a_write_is_given_up_only_after_its_worker_has_stopped_it(tmp_path, how):
    async with multi_region_cluster(tmp_path) as cluster:
        execution = await writing(cluster)
        await cluster.until(
            lambda: cluster.workers["w2"].agent.may_write_until > asyncio.get_running_loop().time() + 3.8
        )
        silence(cluster, "w2")
        if how == "unlinked":
            cluster.net.cut("v1", "w2")
        if how.endswith("left"):
            await cluster.coordinator.cluster.remove_member("w1")
        if how.startswith("new leader"):
            cluster.elect("v2")
        await cluster.until(lambda: cluster.coordinator.state.executions[execution].attempts[0].failures, 5)
        assert cluster.workers["w2"].agent.writes_stopped_total == 1


@virtual
async def test_a_new_leader_commits_and_dispatches_while_it_waits_for_a_lost_region(tmp_path):
    async with multi_region_cluster(tmp_path) as cluster:
        await writing(cluster)
        cluster.workers["w1"].pool.credits_max = 5
        silence(cluster, "w2")
        cluster.elect("v2")
        await cluster.until(lambda: cluster.coordinator.is_leading, within_s=0.1)
        execution = await cluster.start("write")
        await cluster.until(lambda: cluster.where(execution), within_s=0.2)
        assert cluster.coordinator.leader.recovery.takeover is not None


@virtual
async def test_a_silent_worker_gets_no_more_tasks_long_before_it_is_given_up(tmp_path):
    async with multi_region_cluster(tmp_path) as cluster:
        silence(cluster, "w2")
        await asyncio.sleep(1.8)
        await cluster.start("write")
        await asyncio.sleep(0.1)
        assert (cluster.remote.running_of("w2"), cluster.remote.lost_total) == (0, 0)


@pytest.mark.parametrize("rests", [False, True])
@virtual
async def test_half_of_the_lease_always_remains_at_200_ms_latency(tmp_path, monkeypatch, rests):
    async with multi_region_cluster(tmp_path) as cluster:
        monkeypatch.setattr(dispatch_rig, "LATENCY_S", 0.2)
        cluster.rests = rests
        agent, loop = cluster.workers["w2"].agent, asyncio.get_running_loop()
        for _ in range(200):
            await asyncio.sleep(0.05)
            assert agent.may_write_until - loop.time() > 2
            assert cluster.remote.status_of("w2") == "up"


@virtual
async def test_longer_leases_end_after_the_last_remote_region_leaves(tmp_path):
    async with multi_region_cluster(tmp_path) as cluster:
        members, now = cluster.coordinator.leader.membership, cluster.coordinator.leader.cluster_time
        assert lease_extensions(members, now) == ({"w1", "w2"}, LEASE_EXTENSION_S)
        await cluster.coordinator.cluster.remove_member("w1")
        assert lease_extensions(members, now + 60) == (set(), LEASE_EXTENSION_S)
        assert lease_extensions(members, now + REMOVAL_GRACE_S + 1) == (set(), 0)


@pytest.mark.parametrize("leader", ["v1", "v2"])
@virtual
async def test_a_silent_member_is_removed_only_after_it_has_stopped_its_writes(tmp_path, leader):
    async with multi_region_cluster(tmp_path) as cluster:
        await writing(cluster)
        silence(cluster, "w2")
        if leader == "v2":
            cluster.elect("v2")
        await asyncio.sleep(3)  # gossip may consider it dead by now
        async with asyncio.timeout(2.5):
            await cluster.remote.expel("w2")
        assert cluster.workers["w2"].agent.writes_stopped_total == 1
