"""Replaces each voter of a 2-2-1 layout on real Raft cores, and loses a region at every step of the replacement."""

from __future__ import annotations

from itertools import product

import pytest

from node.cluster.membership.autopilot import Action, Learn
from tests.seeds import some
from tests.support.rigs.regions_world import TWO_TWO_ONE, RaftWorld

pytestmark = pytest.mark.no_cover

REPLACEMENT_STEPS = {
    "a1": [">a2", "+cw2", "+a3", "-a1", "-cw2"],
    "a2": ["+cw2", "+a3", "-a2", "-cw2"],
    "b1": ["+cw2", "+b3", "-b1", "-cw2"],
    "b2": ["+cw2", "+b3", "-b2", "-cw2"],
    "cw": ["+cw2", "-cw"],
}
"""The expected changes that replace each voter, with a1 as the leader."""
LOSSES = [
    (old, step, region, has_arrived)
    for old, way in REPLACEMENT_STEPS.items()
    for step, region, has_arrived in product(range(1, len(way) + 1), "abc", (False, True))
]


def replacing(old: str, *, knows_regions: bool = True) -> RaftWorld:
    """Return a cluster in which `old` is draining. Without `knows_regions`, it uses the single-region autopilot."""
    heir = {"a": ["a3"], "b": ["b3"], "c": []}[old[0]]
    helper = ["cw2"] if knows_regions or not heir else []
    world = RaftWorld(TWO_TWO_ONE, [*heir, *helper], voters=3 if knows_regions else 5)
    world.knows_regions = knows_regions
    world.draining.add(old)
    return world


def lose(world: RaftWorld, step: int, region: str, has_arrived: bool) -> None:
    """Run until the leader has written change number `step`, and then lose `region`.

    With `has_arrived`, the change reaches all nodes first.
    """

    def after(action: Action) -> None:
        if not isinstance(action, Learn) and len(world.changes()) == step and not world.dead:
            if has_arrived:
                world.deliver()
            world.dead |= world.nodes_in(region)

    world.after_action = after
    while not world.dead:
        assert world.at < 20, f"step {step} never came: {world.decision}"
        world.run(1)


def can_commit(world: RaftWorld) -> bool:
    return any(world.run(1).commits() for _ in range(3))


@pytest.mark.parametrize("old", REPLACEMENT_STEPS)
def test_a_second_node_in_the_witnesses_region_votes_while_a_voter_is_replaced(old: str) -> None:
    world = replacing(old).run(8)
    assert world.changes() == REPLACEMENT_STEPS[old]
    assert world.shape() == "a2 b2 c1"
    assert world.decision.next == ""


@pytest.mark.parametrize("old", REPLACEMENT_STEPS)
def test_the_cluster_survives_the_loss_of_any_region_at_any_step(old: str) -> None:
    for loss in [loss[1:] for loss in LOSSES if loss[0] == old]:
        world = replacing(old)
        lose(world, *loss)
        assert can_commit(world), (loss, world.changes(), world.shape())


def test_when_the_lost_region_is_back_the_replacement_is_finished() -> None:
    for (old, *loss), away_s in some(list(product(LOSSES, (3, 16))), 6):
        world = replacing(old)
        lose(world, *loss)
        assert world.run(away_s).commits()
        world.dead.clear()
        assert world.run(20).commits()
        assert old not in world.voters, (old, loss, away_s, world.decision)
        assert sorted(count[1] for count in world.shape().split()) == ["1", "2", "2"], (old, loss, away_s)


@pytest.mark.parametrize(("old", "has_arrived"), [("a2", True), ("b1", False)])
def test_a_plain_add_then_remove_loses_quorum_if_that_region_is_lost(old: str, has_arrived: bool) -> None:
    world = replacing(old, knows_regions=False)
    lose(world, 1, old[0], has_arrived)
    assert world.changes() == [f"+{old[0]}3"]
    assert not can_commit(world)
