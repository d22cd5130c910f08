"""Tests the validation of new partitions, and how their voters and leaders are spread over the nodes.

A node's name gives its region, as in `tests/support/rigs/regions_world.py`.
"""

from collections import Counter
from dataclasses import replace

import pytest

from node.cluster.membership import autopilot
from node.cluster.membership.autopilot import HandOver, Learn, Promote, Remove
from node.cluster.partitions.directory import Partition
from node.coordinator.state.cluster.members import ClusterMember
from node.errors import Conflict, RequestInvalid
from node.features.partitions.placement.balance import NodeLoads, plan_moves
from node.features.partitions.placement.balancer import BalanceAdvice, PartitionBalancer
from node.features.partitions.placement.creation import place_partition
from node.features.partitions.placement.health import PartitionHealth, VoterHealth, assess
from node.identity.sites import Site
from tests.support.rigs.regions_world import SETTINGS, World

THREE_TWO_ONE = ("a1", "a2", "a3", "b1", "b2", "cw")
NINE = tuple(f"_{number}" for number in range(9))


def region(name):
    return name[0].strip("_")


def health(*voters):
    votes = tuple(VoterHealth(name, region(name), is_witness="w" in name) for name in voters)
    return PartitionHealth(leader_id=voters[0], leader_region=region(voters[0]), voters=votes)


def place(names, existing=(), default_voters=3, **settings):
    members = [
        ClusterMember(name, "", "", "voter", "", 1, None, Site(region(name), "w" in name).labels(), up=True)
        for name in names
    ]
    return place_partition(Partition(0, "p", **settings), members, NodeLoads(existing), default_voters)


@pytest.mark.parametrize(
    ("names", "settings", "error"),
    [
        (THREE_TWO_ONE, {"home": "x"}, RequestInvalid),
        (THREE_TWO_ONE, {"within": ("a", "x")}, RequestInvalid),
        (THREE_TWO_ONE, {"within": ("",)}, RequestInvalid),
        (NINE, {"home": "a"}, RequestInvalid),
        (THREE_TWO_ONE, {"home": "a", "within": ("b",)}, RequestInvalid),
        (THREE_TWO_ONE, {"within": ("a", "b"), "survive": "region"}, RequestInvalid),
        (THREE_TWO_ONE, {"home": "b"}, Conflict),
        (THREE_TWO_ONE, {"within": ("b", "c")}, Conflict),
        (THREE_TWO_ONE, {"home": "c", "survive": "region"}, Conflict),
        (THREE_TWO_ONE, {"survive": "region", "default_voters": 1}, Conflict),
        (THREE_TWO_ONE[:5], {"survive": "region"}, Conflict),
        (NINE, {"survive": "region"}, Conflict),
    ],
)
def test_a_partition_that_cannot_be_placed_is_refused(names, settings, error):
    with pytest.raises(error):
        place(names, **settings)


def test_one_node_is_enough_in_a_cluster_that_has_one_voter():
    assert place(["_1"], default_voters=1).founder == "_1"


def test_without_a_home_the_partition_gets_a_region_that_has_three_nodes():
    assert place(THREE_TWO_ONE, [health("a1", "a2", "a3")]).voting_region == "a"
    assert place(THREE_TWO_ONE, home="b", survive="region").voting_region == ""


def test_new_partitions_start_on_the_least_loaded_nodes():
    existing = [health("_4", "_0", "_7")]
    for _ in range(2):
        existing.append(health(*place(NINE, existing).first_voters[:3]))
    assert NodeLoads(existing).votes == Counter(NINE)


@pytest.mark.parametrize(
    ("voters", "dead", "survives"),
    [
        (("a1", "a2", "b1", "b2", "cw"), (), "region"),
        (("a1", "a2", "b1", "b2", "cw"), ("cw",), "node"),
        (("a1", "a2", "a3"), (), "node"),
        (("a1", "a2", "a3"), ("a3",), "nothing"),
        (("_1",), (), "nothing"),
    ],
)
def test_the_health_counts_only_live_voters(voters, dead, survives):
    world = World(voters)
    world.dead = set(dead)
    found = assess(Partition(1, "p"), world.now(), world.run(1).memory)
    assert (found.survives, found.is_as_requested) == (survives, survives != "nothing")
    assert {voter.id for voter in found.voters if not voter.is_live} == set(dead)


class BalancedWorld(World):
    """One partition without regions, whose autopilot has a balancer."""

    def __init__(self, voting, nodes):
        super().__init__(voting, nodes)
        self.balancer, self.term = PartitionBalancer((), SETTINGS), 1

    def now(self):
        now = super().now()
        return replace(now, seats=tuple(replace(s, load=self.balancer.load_of(s.id)) for s in now.seats))

    def step(self):
        self.at += 1
        now = self.now()
        self.memory = autopilot.observe(now, self.memory, self.at, SETTINGS)
        decision = autopilot.decide(now, self.memory, self.at, SETTINGS)
        action = self.balancer.adjust(decision, now, self.memory, self.at, self.term).action
        match action:
            case HandOver(name):
                self.hand_over(name)
                self.term += 1
            case Promote(name):
                self.configure(self.voters | {name}, self.learners - {name})
            case Remove(name):
                self.configure(self.voters - {name}, self.learners - {name})
            case Learn(name):
                self.learners.add(name)
        self.actions += [action] * (action is not None)
        assert len(self.voters) in (3, 4)
        assert self.leader in self.voters
        return assess(Partition(1, "p"), self.now(), autopilot.observe(self.now(), self.memory, 0, SETTINGS))


def balance(worlds, nodes, seconds):
    for second in range(seconds):
        found = {name: world.step() for name, world in worlds.items()}
        if second % 7 == 0:
            moves = plan_moves(found, dict.fromkeys(nodes, ""))
            for name, world in worlds.items():
                world.balancer.advice = BalanceAdvice(NodeLoads(found.values()).votes, moves.get(name))
    return NodeLoads(found.values())


@pytest.mark.parametrize(("nodes", "partitions"), [(9, 3), (3, 3), (5, 5), (6, 4)])
def test_votes_and_leaders_are_spread_over_new_nodes_and_then_stay(nodes, partitions):
    names = ["default", *map(str, range(1, partitions))]
    worlds = {name: BalancedWorld(NINE[:3], NINE[:nodes]) for name in names}
    loads = balance(worlds, NINE[:nodes], 250)
    assert loads.votes == dict.fromkeys(NINE[:nodes], 3 * partitions // nodes)
    assert max(loads.leads.values()) == 1
    assert not worlds["default"].actions
    before = [len(world.actions) for world in worlds.values()]
    balance(worlds, NINE[:nodes], 60)
    assert [len(world.actions) for world in worlds.values()] == before


def test_nothing_moves_before_the_partition_has_been_healthy_for_a_while():
    worlds = {name: BalancedWorld(NINE[:3], NINE) for name in ("default", "p")}
    balance(worlds, NINE, int(SETTINGS.home_after_s) - 1)
    assert not worlds["p"].actions


def test_a_vote_stays_if_its_target_dies():
    worlds = {name: BalancedWorld(NINE[:3], NINE[:4]) for name in ("default", "p")}
    balance(worlds, NINE[:4], int(SETTINGS.home_after_s) + 2)
    assert worlds["p"].learners == {"_3"}
    worlds["p"].dead.add("_3")
    balance(worlds, NINE[:4], 40)
    assert (worlds["p"].voters, worlds["p"].learners) == (set(NINE[:3]), set())


def test_a_vote_does_not_move_if_a_region_would_briefly_have_half_of_the_votes():
    layout = health("a1", "a2", "b1", "b2", "c1")
    nodes = {name: region(name) for name in ("a1", "a2", "a3", "b1", "b2", "b3", "c1")}
    other = health("b1", "a1", "a2", "b2", "c1")
    assert plan_moves({"default": other, "p": layout}, nodes) == {}
    assert plan_moves({"default": other, "p": layout}, nodes | {"c2": "c"})["p"].target == "c2"
