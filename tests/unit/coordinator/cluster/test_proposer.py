"""The proposer limits the number of in-flight batches, and the leader decodes each batch once."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from tests.unit.coordinator import dispatch_rig
from tests.unit.coordinator.dispatch_rig import cluster_of, virtual
from tests.unit.coordinator.plans import chain

PLANS = {"chain": chain(3)}


async def peak_batches_in_flight(cluster, seconds: float) -> int:
    """Start an execution every 0.5 ms, and return the peak number of in-flight batches."""
    most, starts = 0, []
    for _ in range(int(seconds / 0.0005)):
        starts.append(asyncio.create_task(cluster.start("chain")))
        await asyncio.sleep(0.0005)
        most = max(most, len(cluster._pending))
    for id in await asyncio.gather(*starts):
        assert (await cluster.ended(id)).status == "completed"
    return most


@virtual
async def test_one_batch_is_in_flight_while_commits_are_fast_and_two_while_they_are_slow(
    tmp_path, monkeypatch
):
    async with cluster_of(tmp_path, PLANS) as cluster:
        assert await peak_batches_in_flight(cluster, 0.05) == 1
        monkeypatch.setattr(dispatch_rig, "LATENCY_S", 0.02)
        assert await peak_batches_in_flight(cluster, 0.03) == 1, "a slow one may have been a pause"
        assert await peak_batches_in_flight(cluster, 0.5) == 2
        monkeypatch.setattr(dispatch_rig, "LATENCY_S", 0.001)
        await cluster.ended(await cluster.start("chain"))
        assert await peak_batches_in_flight(cluster, 0.05) == 1


@pytest.mark.parametrize("refusals", [0, 1, 3])
@virtual
async def test_a_leader_reaches_the_same_state_as_its_followers_after_rejected_proposals(tmp_path, refusals):
    async with cluster_of(tmp_path, PLANS, voters=3) as cluster:
        cluster.refusals = refusals
        for _ in range(refusals):
            await cluster.coordinator.starts.start([cluster.request("chain")])
        await cluster.ended(await cluster.start("chain"))
        states = [node.coordinator.replica.state for node in cluster.nodes.values()]
        assert {(state.accepted, state.now) for state in states} == {(1, states[0].now)}


@virtual
async def test_a_leader_decodes_each_of_its_batches_once(tmp_path, monkeypatch):
    async with cluster_of(tmp_path, PLANS) as cluster:
        await asyncio.sleep(1)
        replica, read = cluster.coordinator.replica, []
        decode, before = replica.schema.decode, len(cluster.entries)
        monkeypatch.setattr(
            replica, "schema", SimpleNamespace(decode=lambda data: read.append(data) or decode(data))
        )
        await cluster.ended(await cluster.start("chain"))
        assert read == [data for _, commands in cluster.entries[before:] for data in commands]
