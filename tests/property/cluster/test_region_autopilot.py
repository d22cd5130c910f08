"""The autopilot in generated multi-region clusters, whose nodes join, die, return and drain at random."""

from __future__ import annotations

import os
from itertools import combinations

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from node.cluster.membership.autopilot import Action, HandOver, Promote, Remove
from tests.support.rigs.regions_world import World, is_witness

pytestmark = pytest.mark.no_cover
EXAMPLES = 500 if os.environ.get("THAIYYAL_SOAK") else 15

NAMES = [
    *(f"{region}{number}" for region in "ab" for number in "1234"),
    *("c1", "c2", "cw", "cw2", "bw", "d1", "d2", "dw", "e1", "f1", "gw"),
]
EVENTS = [
    *("join", "join", "die", "die", "return", "drain", "drain", "undrain", "gap", "no gap", "remove"),
    *("lose region", "region returns", "drain region", "election", "home"),
]
story = st.lists(
    st.tuples(st.sampled_from(EVENTS), st.sampled_from(NAMES), st.sampled_from([0, 1, 3, 5, 12, 24])),
    max_size=10,
)
property_settings = settings(
    max_examples=EXAMPLES, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)


def with_safety_checks(world: World) -> World:
    """Make the world check every membership change before it is applied."""

    def check(action: Action) -> None:
        name, before = action.node_id, world.voters
        if isinstance(action, HandOver):
            assert not is_witness(name)
            assert name not in world.dead
        if not isinstance(action, Promote | Remove) or (isinstance(action, Remove) and name not in before):
            return
        after = before ^ {name}
        living = after - world.dead
        assert len(living) > len(after) // 2, (action, before)
        assert not all(map(is_witness, living)), (action, before)
        if not world.fatal(after) <= world.fatal():
            ready = world.learners - world.dead - world.gaps - {name}
            grows_to_five = len(before) == 3 and any(not world.fatal({*after, other}) for other in ready)
            assert isinstance(action, Promote), (action, before)
            assert len(before) == 1 or grows_to_five, (action, before)

    world.before_action = check
    return world


def happen(world: World, what: str, name: str) -> None:
    if what == "join" and name not in world.dead:
        world.members.add(name)
    if name not in world.members:
        return
    region = world.nodes_in(name[0])
    match what:
        case "die" | "lose region":
            world.dead |= {name} if what == "die" else region
        case "return" | "region returns":
            world.dead -= {name} if what == "return" else region
        case "drain" if not all(map(is_witness, world.members - world.draining - {name})):
            world.draining.add(name)
        case "undrain":
            world.draining.discard(name)
        case "gap" if name not in world.voters:
            world.gaps.add(name)
        case "no gap":
            world.gaps.discard(name)
        case "remove" if name in world.dead and world.has_leader() and not is_witness(world.leader):
            if not all(map(is_witness, world.members - world.draining - {name})):
                world.members.discard(name)
        case "drain region":
            world.drained ^= {name[0]}
        case "election" if name in world.voters - world.dead:
            world.hand_over(name)
        case "home" if not is_witness(name):
            world.home = name[0]


def can_survive(world: World, nodes: set[str]) -> bool:
    return any(not world.fatal(three) for three in combinations(sorted(nodes), 3))


@property_settings
@given(
    voters=st.sampled_from([3, 3, 5, 7]),
    first=st.lists(st.sampled_from(NAMES), min_size=2, max_size=12),
    events=story,
    returns=st.booleans(),
)
def test_no_change_reduces_region_fault_tolerance_and_the_cluster_converges(
    voters: int, first: list[str], events: list[tuple[str, str, int]], returns: bool
) -> None:
    world = with_safety_checks(World(["a1"], first, voters=voters)).run(6)
    for what, name, seconds in events:
        happen(world, what, name)
        world.run(seconds)
    if returns or not world.has_leader() or all(map(is_witness, world.voters - world.dead)):
        world.dead -= world.members
    for _ in range(8):
        acted = len(world.actions)
        if len(world.run(42).actions) == acted:
            break
    else:
        raise AssertionError(f"never at rest: {world.actions[-12:]}")
    if not world.has_leader():
        return  # too many nodes were removed for a quorum

    diagnostics = (world.voters, world.decision)
    assert len(world.voters) % 2 == 1, diagnostics
    assert not is_witness(world.leader)
    able = world.members - world.dead - world.draining - world.gaps
    if world.voters & world.draining:
        assert "thaiyyal-node start" in world.decision.next, diagnostics
    elif can_survive(world, able):
        assert not world.fatal(), diagnostics
        fives = [five for five in combinations(sorted(able), 5) if sum(map(is_witness, five)) <= 2]
        if any(not world.fatal(five) for five in fives):
            assert len(world.voters) >= 5 or "thaiyyal-node start" in world.decision.next, diagnostics
    fit = {name for name in world.voters & able if not is_witness(name) and name[0] not in world.drained}
    if fit:
        assert world.leader[0] not in world.drained, diagnostics
    if any(name[0] == world.home for name in fit):
        assert world.leader[0] == world.home, diagnostics


@settings(property_settings, max_examples=EXAMPLES // 5)
@given(
    downs=st.lists(
        st.tuples(
            st.sampled_from(["b", "c", "a2", "b1", "d1", "cw2"]), st.integers(1, 9), st.integers(1, 25)
        ),
        min_size=6,
        max_size=6,
    ),
    jitter=st.randoms(use_true_random=True),
)
def test_short_absences_and_round_trips_that_vary_move_neither_a_vote_nor_the_leader(downs, jitter) -> None:
    world = World(["a1"], ["a2", "a3", "b1", "b2", "b3", "cw", "cw2", "d1", "d2"])
    world.places_ms["d"] = 100
    before = set(world.run(10).voters)
    assert world.shape() == "a2 b2 c1"
    world.actions.clear()
    for who, down_s, up_s in downs:
        world.places_ms |= {"b": jitter.uniform(80, 100), "d": jitter.uniform(80, 100)}
        world.dead = {name for name in world.members if name.startswith(who)}
        world.run(down_s).dead.clear()
        world.run(up_s)
    assert world.voters == before
    assert not [action for action in world.actions if isinstance(action, Promote | HandOver)]
