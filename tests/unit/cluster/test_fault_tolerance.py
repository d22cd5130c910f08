"""Tests that a drain keeps the vote, and that changes that lower fault tolerance need consent."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable

import pytest

from node.cluster.admin import MemberView
from node.cluster.membership.autopilot import (
    AutopilotMemory,
    AutopilotSettings,
    ClusterObservation,
    VoterCandidate,
    decide,
    describe_shortage,
    observe,
)
from node.cluster.membership.tolerance import describe_lasting_loss
from node.errors import RequestInvalid
from node.schema.feature_levels import LEVEL_0_23
from tests.support.rigs.cluster_rig import Node, Rig
from tests.transcripts import transcribed
from tests.waiting import until


async def roles(rig: Rig) -> tuple[Node, Node, Node]:
    leader = await rig.leader()
    first, second = (rig.nodes[name] for name in rig.voters() if name != leader.name)
    return leader, first, second


async def view_of(node: Node, name: str) -> MemberView:
    return next(each for each in await node.control.members() if each.id == name)


async def refusal(call: Awaitable[object]) -> str:
    with pytest.raises(RequestInvalid) as raised:
        await call
    assert (raised.value.detail_code, raised.value.problems[0].path) == (
        "consent_required",
        "reduce_fault_tolerance",
    )
    return raised.value.message


async def test_a_drained_leader_hands_over_and_remains_a_voter(three: Rig) -> None:
    leader, other, _ = await roles(three)
    await other.control.drain(leader.name, on=True)

    async def is_drained() -> bool:
        return (await view_of(other, leader.name)).drained

    await until(is_drained)
    assert (await view_of(other, leader.name)).vote == "voter"
    assert three.voters() == ["n1", "n2", "n3"]


def test_the_autopilot_never_takes_the_vote_of_a_node_that_drains_for_a_restart() -> None:
    settings, memory = AutopilotSettings(), AutopilotMemory()
    for at in range(0, 3600, 10):
        is_restarting = 600 <= at < 600 + settings.warm_after_s
        seats = (
            VoterCandidate(id="a", vote="voter", match=1),
            VoterCandidate(id="b", vote="voter", match=1),
            VoterCandidate(
                id="c", vote="voter", match=1, draining=True, keeps_vote=True, alive=not is_restarting
            ),
            VoterCandidate(id="standby"),
        )
        now = ClusterObservation(leader_id="a", commit_index=1, seats=seats)
        memory = observe(now, memory, at, settings)
        assert decide(now, memory, at, settings).action is None


def test_the_advice_is_to_stop_a_drain_that_has_cost_the_cluster_its_voters() -> None:
    seats = (
        VoterCandidate(id="a", vote="voter"),
        VoterCandidate(id="b"),
        VoterCandidate(id="c", draining=True),
    )
    advice = describe_shortage(ClusterObservation(leader_id="a", commit_index=1, seats=seats), 3)
    assert "cluster drain c --off" in advice
    assert "drain" not in describe_shortage(ClusterObservation(leader_id="a", commit_index=1, seats=seats), 5)


async def test_a_voter_is_not_drained_while_the_majority_needs_it(three: Rig) -> None:
    leader, drained, down = await roles(three)
    view = await leader.control.drain(drained.name, on=True)
    assert (view.drained, view.needed_for_majority) == (True, False)
    assert (await leader.control.view()).members_draining == 1
    await down.stop()
    view = await view_of(leader, drained.name)
    assert (view.drained, view.needed_for_majority, view.detail) == (False, True, transcribed())


async def test_each_way_to_lose_a_vote_needs_consent_and_changes_nothing_without_it(three: Rig) -> None:
    leader, asked, target = await roles(three)
    messages = {
        await refusal(asked.control.drain(target.name, on=True, give_up_vote=True)),
        await refusal(asked.control.remove(target.name, force=True)),
        await refusal(asked.control.revoke(target.name)),
        await refusal(target.control.leave()),
    }
    assert [each.replace(target.name, "NODE") for each in messages] == [transcribed(1, 3)]
    assert [each.draining for each in leader.coordinator.cluster.members()] == [False] * 3
    await asked.control.drain(target.name, on=True)
    await refusal(asked.control.drain(target.name, on=True, give_up_vote=True))
    await refusal(asked.control.remove(target.name, force=False))
    await asked.control.drain(target.name, on=True, give_up_vote=True, has_consent=True)
    await until(lambda: target.name not in three.voters())


async def test_a_vote_moves_to_a_standby_without_consent_but_a_removal_needs_it(three: Rig) -> None:
    await three.join("n4")
    leader, other, target = await roles(three)
    message = await refusal(leader.control.remove(target.name, force=True))
    assert message.replace(target.name, "NODE") == transcribed()
    await leader.control.drain(target.name, on=True, give_up_vote=True)
    await three.until_voters(leader.name, other.name, "n4")
    await leader.control.remove(target.name, force=False)


async def test_a_termination_notice_moves_the_vote_only_if_another_node_can_take_it(three: Rig) -> None:
    leader, _, target = await roles(three)
    view = await leader.control.drain(target.name, on=True, within_s=60)
    assert (view.keeps_vote, view.gone_by is not None) == (True, True)
    await leader.control.drain(target.name, on=False)
    await three.join("n4")
    assert not (await leader.control.drain(target.name, on=True, within_s=60)).keeps_vote


async def test_during_an_upgrade_the_drain_of_a_voter_needs_consent(rig: Rig) -> None:
    rig.level_max = LEVEL_0_23
    await rig.found("n1")
    for name in ("n2", "n3"):
        await rig.join(name)
    await rig.until_voters("n1", "n2", "n3")
    leader, _, target = await roles(rig)
    await refusal(leader.control.drain(target.name, on=True))
    assert not (await leader.control.drain(target.name, on=True, has_consent=True)).keeps_vote


@pytest.mark.parametrize(
    ("voters", "standbys", "departing", "shrinks"),
    [(3, 0, "v0", True), (3, 1, "v0", False), (3, 1, "s0", False), (5, 0, "v0", True), (4, 0, "v0", False),
     (1, 1, "v0", False), (3, 0, "a worker", False)],
)  # fmt: skip
def test_the_voters_shrink_only_without_a_replacement(
    voters: int, standbys: int, departing: str, shrinks: bool
) -> None:
    seats = [VoterCandidate(id=f"v{n}", vote="voter") for n in range(voters)]
    seats += [VoterCandidate(id=f"s{n}") for n in range(standbys)] + [VoterCandidate(id="down", alive=False)]
    now = ClusterObservation(leader_id="v0", commit_index=1, seats=tuple(seats))
    assert bool(describe_lasting_loss(now, departing)) == shrinks


async def test_of_two_draining_voters_only_the_first_may_be_stopped(three):
    leader, first, second = await roles(three)
    assert (await leader.control.drain(first.name, on=True)).drained
    assert not (await leader.control.drain(second.name, on=True)).drained
    assert (await view_of(leader, first.name)).drained
    await leader.control.drain(first.name, on=False)
    assert (await view_of(leader, second.name)).drained


async def test_concurrent_drains_cannot_both_count_on_one_standby(three):
    await three.join("n4")
    leader, *others = await roles(three)
    drains = [leader.control.drain(each.name, on=True, give_up_vote=True) for each in others]
    results = await asyncio.gather(*drains, return_exceptions=True)
    assert sorted(type(each).__name__ for each in results) == ["ConsentRequired", "MemberView"]
