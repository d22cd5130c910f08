"""Tests the placement of voters and the leader across regions. tests/support/rigs/regions_world.py explains names and
timings.
"""

from __future__ import annotations

import pytest

from node.cluster.membership.autopilot import Action, Learn, Promote
from node.features.regions.autopilot import leader_placement, resilience_report
from tests.support.rigs.regions_world import TWO_TWO_ONE, World
from tests.transcripts import Transcribed, transcribed


def grown(nodes: str, *, voters: int = 3, home: str = "a") -> World:
    first, *others = nodes.split()
    return World([first], others, voters=voters, home=home).run(12)


def missing(world: World, *workers: str) -> str:
    regions = {*map(world.region, world.members), *workers}
    return "; ".join(
        resilience_report.describe_shortfall(
            world.now(), world.memory, regions=regions, voters=world.settings.voters
        )
    )


def always_survives(world: World) -> World:
    def check(action: Action) -> None:
        assert not world.fatal(), (action, world.voters)

    world.after_action = check
    return world


@pytest.mark.parametrize(
    ("nodes", "voters", "placed"),
    [
        ("a1 a2 a3 b1 b2 b3 cw", 3, "a1 a2 b1 b2 cw"),
        ("a1 a2 b1 b2 c1 c2", 3, "a1 a2 b1 b2 c1"),
        ("a1 a2 b1 b2 c1 cw", 5, "a1 a2 b1 b2 cw"),
        ("a1 a2 b1 c1 c2", 3, "a1 a2 b1 c1 c2"),
        ("a1 a2 a3 b1 cw", 3, "a1 b1 cw"),
        ("a1 b1 cw", 3, "a1 b1 cw"),
        ("a1 a2 a3 a4 b1 b2 b3 b4 cw", 7, "a1 a2 a3 b1 b2 b3 cw"),
        ("a1 a2 b1 b2 cw", 7, "a1 a2 b1 b2 cw"),
        ("a1 a2 b1 c1 c2 d1 d2 e1 f1 gw", 3, "a1 a2 c1 c2 gw"),
        ("a1 b1 c1 d1 e1 f1 g1", 3, "a1 b1 c1 d1 e1"),
        ("a1 a2 a3 b1 b2 b3", 3, "a1 a2 b1"),
        ("a1 a2 cw", 3, "a1 a2 cw"),
        ("a1 bw cw", 3, "a1"),
        ("a1 aw aw2", 3, "a1"),
        ("a1 a2 b1 b2 cw", 1, "a1"),
    ],
)
def test_voters_are_placed_as_well_as_the_nodes_allow(nodes: str, voters: int, placed: str) -> None:
    assert sorted(grown(nodes, voters=voters).voters) == placed.split()


@pytest.mark.parametrize("voters", [3, 5, 7])
def test_growing_from_one_region_to_three_never_makes_a_new_region_critical(voters: int) -> None:
    world = World([f"a{number}" for number in range(1, voters + 1)], voters=voters).run(3)
    world.after_action = lambda action: pytest.fail(str(action)) if world.fatal() - {"a"} else None
    for name in ("b1", "b2", "cw"):
        world.members.add(name)
        world.run(8)
    assert world.run(8).shape() == "a2 b2 c1"
    assert world.leader == "a1"


def test_a_single_region_uses_the_plain_autopilot_even_while_a_removed_node_votes() -> None:
    world = World(["a1", "a2", "a3"])
    world.members.remove("a3")
    assert not leader_placement.has_regions(world.now())
    assert not leader_placement.has_regions(World(["_1", "_2", "_3"]).now())
    assert leader_placement.has_regions(World(["_1", "_2", "a3"]).now())


def test_three_voters_grow_to_five_only_when_both_new_nodes_are_ready() -> None:
    world = World(["a1", "b1", "cw"], ["a2", "b2"])
    world.gaps.add("b2")
    assert world.run(40).shape() == "a1 b1 c1"
    assert world.decision.next == transcribed("b2")
    world.gaps.clear()
    times = []
    world.after_action = lambda action: times.append(world.at)
    assert world.run(5).shape() == "a2 b2 c1"
    assert times == [times[0]] * 2


def test_nodes_that_get_their_regions_one_by_one_end_as_two_two_one() -> None:
    world = World(["_1", "_2", "_3"], ["_4", "_5"], home="").run(3)
    for name, region in zip(("_5", "_4", "_3", "_2", "_1"), "cbbaa", strict=True):
        world.dead.add(name)
        world.run(2).dead.clear()
        world.moved[name] = region
        assert world.run(5).has_leader()
    assert world.run(10).shape() == "a2 b2 c1"


@pytest.mark.parametrize("step", [1, 2, 3])
@pytest.mark.parametrize("successor", ["a1", "b1", "cw"])
def test_a_new_leader_in_the_middle_of_a_replacement_finishes_it(step: int, successor: str) -> None:
    world = always_survives(World(TWO_TWO_ONE, ["a3", "cw2"]))
    world.draining.add("a2")
    check = world.after_action

    def elect(action: Action) -> None:
        check(action)
        if not isinstance(action, Learn) and len(world.changes()) == step:
            world.hand_over(successor)

    world.after_action = elect
    votes = [change for change in world.run(20).changes() if change[0] != ">"]
    assert votes[:3] == ["+cw2", "+a3", "-a2"]
    assert len(votes) == 4
    assert world.shape() == "a2 b2 c1"


def test_without_a_safe_order_a_draining_voter_waits_and_the_needed_node_is_named() -> None:
    world = always_survives(World(TWO_TWO_ONE, ["a3"]))
    world.draining.add("a2")
    assert world.run(40).changes() == []
    assert world.decision.next == transcribed("c", "--region c --role", "a2", "b")
    world.members.add("cw2")
    assert world.run(6).voters == {"a1", "a3", "b1", "b2", "cw"}


def test_a_dead_voter_is_removed_before_its_caught_up_replacement_is_promoted() -> None:
    world = World(TWO_TWO_ONE, ["a3", "b3", "cw2"])
    world.dead.add("b1")
    assert world.run(9).learners == {"b3"}
    assert world.changes() == []
    assert world.run(3).changes() == ["-b1", "+b3"]


def test_a_newcomer_that_never_gets_ready_does_not_hold_up_another() -> None:
    world = World(TWO_TWO_ONE, ["b3", "d1"])
    world.dead.add("b1")
    world.gaps.add("b3")
    assert world.run(40).voters == {"a1", "a2", "b2", "cw", "d1"}


@pytest.mark.parametrize("spare", [[], ["a3", "b3"], ["d1", "d2"]])
@pytest.mark.parametrize("region", "abc")
def test_a_region_that_was_away_for_long_gets_its_votes_back(region: str, spare: list[str]) -> None:
    world = World(TWO_TWO_ONE, spare).run(1)
    world.dead |= world.nodes_in(region)
    world.run(25)
    assert len(world.voters - world.dead) > len(world.voters) // 2 + 1, "one more node may be lost"
    world.dead.clear()
    assert world.run(60).shape() == "a2 b2 c1"
    assert world.region(world.leader) == "a"


def test_a_warning_is_shown_while_commits_may_be_in_one_region_only() -> None:
    world = World(TWO_TWO_ONE)
    world.dead |= {"a1", "a2"}
    assert missing(world.run(5)) == transcribed()
    assert missing(world.run(20)) == transcribed("b")
    assert missing(grown("a1 a2 a3")) == transcribed()
    assert missing(World(["_1", "_2", "a3"]).run(1)) == transcribed()


def test_a_returning_region_votes_once_it_has_the_payloads_that_it_missed() -> None:
    world = World(["b1", "b2", "cw"], ["a1", "a2"])
    world.awaits_value_since["a1"] = 2.0
    assert world.run(9).shape() == "b2 c1"
    assert world.decision.next == transcribed("a1")
    world.awaits_value_since["a1"] = 8.0
    assert world.run(1).shape() == "a2 b2 c1"


def test_while_the_witness_is_lost_commits_stay_in_two_regions() -> None:
    world = World(TWO_TWO_ONE, ["a3", "b3"])
    world.dead.add("cw")
    assert world.run(40).voters == set(TWO_TWO_ONE)
    assert missing(world) == transcribed("cw (c)")


def test_voters_isolated_by_a_drill_stay_and_the_drill_does_not_count_as_downtime() -> None:
    world = World(TWO_TWO_ONE, ["a3", "d1", "d2"])
    world.drill, world.dead = "b", {"b1", "b2"}
    assert world.run(30).decision.next == transcribed("b")
    world.drill = None
    assert world.run(3).actions == []


def test_the_leader_returns_home_after_a_stable_period() -> None:
    world = World(["b1", "b2", "a1", "a2", "cw"]).run(15)
    assert world.plans == (transcribed("6 s"),)
    assert world.decision.next == ""
    world.dead.add("a2")
    world.run(1).dead.clear()
    assert world.run(19).leader == "b1"
    assert world.run(3).leader == "a1"


def test_a_cluster_that_is_formed_elsewhere_goes_home_soon() -> None:
    world = grown("c1 a1 a2 b1 b2 c2", home="a")
    assert (world.region(world.leader), world.shape()) == ("a", "a2 b2 c1")


@pytest.mark.parametrize("trouble", ["full", "drained", "slow"])
def test_the_leader_does_not_return_to_a_home_that_is_unfit(trouble: str) -> None:
    world = World(["b1", "b2", "a1", "a2", "cw"])
    world.full = {"a1", "a2"} if trouble == "full" else set()
    world.drained = {"a"} if trouble == "drained" else set()
    world.slow_ms = {"a": 600} if trouble == "slow" else {}
    assert world.run(30).changes() == []


def test_a_drained_regions_leader_hands_over_and_its_voters_keep_their_votes() -> None:
    world = World(TWO_TWO_ONE, ["b3", "cw2", "d1", "d2"])
    world.drained.add("a")
    assert world.run(1).changes() == [">b1"]
    assert world.run(30).changes() == [">b1"]


def test_leadership_does_not_flap_between_a_drained_region_and_a_departing_voter() -> None:
    world = World(["a1", "a2", "b1", "b2", "cw", "e1"])
    world.drained = {"a", "b"}
    assert world.run(5).changes() == ["-e1"]


def test_the_leader_leaves_a_persistently_slow_region_and_returns_when_it_recovers() -> None:
    world = World(TWO_TWO_ONE)
    world.slow_ms["a"] = 600
    assert world.run(5).leader == "a1"
    assert world.run(40).changes() == [">b1"]
    world.slow_ms.clear()
    assert world.run(22).leader == "a1"


def test_votes_move_to_a_region_that_is_clearly_nearer_after_a_quiet_time() -> None:
    world = always_survives(World(["a1", "a2", "d1", "d2", "cw"], ["b1", "b2"]))
    assert not [action for action in world.run(19).actions if isinstance(action, Promote | Learn)]
    world.gaps.add("a2")
    assert world.run(10).shape() == "a2 c1 d2"
    assert world.decision.next == transcribed("a2")
    world.gaps.clear()
    assert world.run(1).shape() == "a2 b2 c1"


@pytest.mark.parametrize(
    ("nodes", "workers", "said"),
    [
        ("a1 a2 a3", "", transcribed()),
        (
            "a1 a2 b1",
            "",
            transcribed("--join", "--region NAME"),
        ),
        ("a1 a2 b1", "d", transcribed("--region d --role", "d")),
        ("a1 a2 cw", "", transcribed()),
        ("a1 bw cw", "", transcribed()),
    ],
)
def test_the_report_names_what_is_missing_for_region_resilience(
    nodes: str, workers: str, said: Transcribed
) -> None:
    assert missing(grown(nodes), *workers) == said


def test_nothing_is_missing_once_the_votes_are_placed() -> None:
    world = World(["a1", "a2", "a3"], ["b1", "b2", "cw"]).run(1)
    assert missing(world) == transcribed()
    assert missing(world.run(6)) == ""
    world.dead |= {"b1", "b2"}
    assert missing(world.run(1)) == transcribed("b1 (b)", "b2 (b)")
    assert missing(world.run(20)) == transcribed("b")
