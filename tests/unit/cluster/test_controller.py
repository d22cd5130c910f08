"""Tests the leader's automatic cluster management. tests/scenario/test_autopilot_raft.py tests voter selection."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from node.cluster.membership.autopilot import decide
from node.coordinator.engine import ExecutionView, StartRequest
from node.errors import Overloaded, StorageFull
from node.system.beat import until_beat
from tests.support.rigs.cluster_rig import AUTOPILOT, Rig
from tests.waiting import until

START = StartRequest(
    execution_id="0" * 26, workflow=b'{"nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}'
)


async def test_step_down_transfers_leadership_and_does_nothing_on_a_follower(three: Rig) -> None:
    leader = await three.leader()
    assert await leader.control.membership.step_down(3.0)
    assert not leader.raft.is_leader
    assert await leader.control.membership.step_down(3.0)  # it does not lead any more
    assert (await three.leader()) is not leader


async def test_a_leader_with_a_full_disk_hands_over_to_a_voter_with_free_space(three: Rig) -> None:
    leader = await three.leader()
    full, successor = (node for name, node in three.nodes.items() if name != leader.name)
    full.coordinator.stores.simulated_problem = "disk is full"

    async def is_known() -> bool:
        members = await leader.control.members()
        return any(member.id == full.name and "disk is full" in member.detail for member in members)

    await until(is_known, every_s=0.02)
    leader.coordinator.stores.simulated_problem = "disk is full"
    await until(lambda: successor.raft.is_leader)


async def test_a_start_at_a_full_leader_is_retryable_if_a_voter_with_free_space_can_lead(three: Rig) -> None:
    full = await three.leader()
    await until(lambda: full.control.membership.relief_s() is not None)
    full.coordinator.stores.simulated_problem = "disk is full"
    (refusal,) = await full.coordinator.starts.start([START])
    assert isinstance(refusal, Overloaded)
    assert refusal.limit == "leader_disk"
    assert 0 < refusal.retry_after_s < 1, "times here are a hundredth of the real ones"
    await until(lambda: not full.raft.is_leader)
    successor = await three.leader()
    (answer,) = await successor.coordinator.starts.start([START])
    assert isinstance(answer, ExecutionView)

    await successor.raft.transfer_leadership(full.name)  # it must not hand over again right away
    await until(lambda: full.leads)
    (refusal,) = await full.coordinator.starts.start([START])
    assert isinstance(refusal, StorageFull)


async def test_a_full_disk_is_reported_at_once_if_no_other_voter_has_space(rig: Rig) -> None:
    alone = await rig.found()
    alone.coordinator.stores.simulated_problem = "disk is full"
    (refusal,) = await alone.coordinator.starts.start([START])
    assert isinstance(refusal, StorageFull)


async def test_a_leader_configured_for_five_voters_reports_the_missing_nodes(tmp_path: Path) -> None:
    rig = Rig(tmp_path, replace(AUTOPILOT, voters=5))
    try:
        node = await rig.found("n1")
        view = await node.control.view()
        assert view.voters_wanted == 5
        await until(lambda: "4 more nodes" in node.control.membership.last_decision.next)
    finally:
        await rig.close()


async def test_an_idle_leader_checks_less_often_and_still_notices_a_lost_voter(
    three: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = await three.leader()
    steering = leader.control.membership
    await until(lambda: leader.raft.rests and not steering.last_decision.next)
    beats, looks = [], []

    async def counted_beat(*within_s, **unless):
        beats.append(leader.raft.rests)
        await until_beat(*within_s, **unless)

    def counted_look(*seen):
        looks.append(leader.raft.rests)
        return decide(*seen)

    monkeypatch.setattr("node.cluster.membership.controller.until_beat", counted_beat)
    monkeypatch.setattr("node.cluster.membership.autopilot.decide", counted_look)
    await until(lambda: sum(beats) >= 3 * 20)
    assert len(looks) >= 2
    assert sum(looks) <= 10

    gone = next(name for name in three.nodes if name != leader.name)
    await three.nodes[gone].stop()
    await until(lambda: gone in steering.last_decision.next)


async def test_an_idle_leader_with_a_full_disk_hands_over_before_its_next_check(
    three: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.cluster.membership.controller.IDLE_INTERVALS", 10**6)
    leader = await three.leader()
    await until(lambda: leader.raft.rests and not leader.control.membership.last_decision.next)
    await asyncio.sleep(3 * AUTOPILOT.interval_s)
    leader.coordinator.stores.simulated_problem = "disk is full"
    await until(lambda: not leader.raft.is_leader)
