"""Tests Raft across regions 80, 150 and 200 ms apart (`regions.py`). `THAIYYAL_SOAK=1` adds seeds and time."""

from __future__ import annotations

import os
from dataclasses import replace

import pytest

from raft.core import Core
from raft.effects import ReadReady, Role
from raft.messages import PreVoteReply, PreVoteRequest
from tests.seeds import fresh_seed
from tests.sim.raft.lab import Lab
from tests.sim.raft.regions import NAMES, Regions
from tests.sim.raft.world import Node, plan_for, run

pytestmark = pytest.mark.smoke

MORE = 30 if os.environ.get("THAIYYAL_SOAK") == "1" else 1
SEEDS = range(3 * MORE)


def working(seed: int, **how) -> Regions:
    world = Regions(seed, **how)
    world.work(0.5 + world.rng.random())
    return world


@pytest.mark.parametrize("loss", [0.0, 0.01])
def test_no_needless_election_happens_under_load_or_when_idle(loss):
    for seed in range(MORE):
        world = Regions(seed, loss=loss)
        for _ in range(min(MORE, 3)):
            world.work(5)
            assert world.run(10, lambda world=world: all(world[name].core.rests for name in NAMES))
            world.run(30)
        assert list(world.leaders.values()) == ["a1"]
        assert world.leader is not None


@pytest.mark.parametrize(("how", "within_s"), [("cut", 1.8), ("cut at rest", 1.8), ("killed", 0.5)])
def test_one_election_replaces_a_lost_leader_and_the_witness_does_not_campaign(how, within_s):
    for seed in SEEDS:
        world = working(seed)
        world.run(3 + world.rng.random() if how == "cut at rest" else 0.2)
        term = world["a1"].core.term
        world.kill("a1") if how == "killed" else world.cut_off("a")
        assert world.pause_s() < within_s
        assert (world.leader.core.term, world.leader.name != "cw") == (term + 1, True)


def test_one_election_suffices_even_if_a_round_trip_exceeds_the_shortest_timeout():
    for seed in SEEDS:
        world = working(seed, slowness=3)
        world.cut_off("a")
        world.pause_s()
        assert world.leader.core.term == world["a1"].core.term + 1


def test_a_witness_that_alone_has_the_newest_entries_is_elected_soon_and_can_hand_over():
    for seed in SEEDS:
        world = working(seed)
        world.is_cut = lambda sender, to: (sender[0], to[0]) == ("a", "b")
        newest = world["a1"].propose("only by way of the witness")
        assert world.run(0.3, lambda world=world, newest=newest: world["a1"].core.commit_index >= newest)
        world.cut_off("a")
        assert world.pause_s() < 2.1
        witness = world.leader
        assert witness.name == "cw"
        witness.core.transfer(world.now, "b1")
        witness.pump()
        assert world.pause_s() < 0.9
        assert world.leader.name == "b1"
        assert world["b1"].core.commit_index > newest


def test_a_reluctant_voter_campaigns_last_even_without_known_latencies_but_can_still_win():
    lab = Lab(["a", "b", "w"])
    lab["w"].core._settings = replace(lab.settings, is_reluctant=True)
    lab.elect("a")
    assert lab["w"].core.next_deadline() > lab.now + lab.settings.election_timeout_max_s
    lab["w"].core.link_closed(lab.now, "a")
    assert lab["w"].core.next_deadline() == lab.now + lab.settings.election_timeout_max_s
    lab.now = lab["w"].core.next_deadline()
    lab.tick("w")
    lab.settle("b", "w")
    assert lab["w"].is_leader


def test_a_candidate_that_receives_nothing_does_not_stop_others_from_campaigning():
    world = working(1)
    world.kill("a1")
    world.is_cut = lambda sender, to: to == "a2"
    for _ in range(30):
        world["a2"].core._election_deadline = world.now
        world.run(0.1)
    assert world.leader is not None
    assert world.leader.name[0] == "b"


def test_only_one_of_two_simultaneous_pre_vote_candidates_raises_the_term():
    world = Regions(1)
    for name in ("a2", "b1"):
        world.later(2)
        world[name].core._campaign_pre(world.now)
        world[name].pump()
    world.deliver(lambda letter: isinstance(letter[2], PreVoteRequest))
    world.deliver(lambda letter: isinstance(letter[2], PreVoteReply))
    assert [name for name in NAMES if world[name].core.role is Role.CANDIDATE] == ["a2"]


@pytest.mark.parametrize("heir", ["a2", "b1"])
def test_leadership_is_handed_over_in_one_election_also_with_loss(heir):
    for seed in SEEDS:
        world = working(seed, loss=0.01)
        world["a1"].core.transfer(world.now, heir)
        world["a1"].pump()
        world.pause_s()
        assert (world.leader.name, world.leader.core.term) == (heir, world["a1"].core.term)


def test_a_region_that_comes_back_deposes_nobody_and_catches_up():
    for seed in SEEDS:
        world = working(seed)
        world.cut_off("b")
        world.work(3)
        world.heal()
        world.run(1.0)
        assert list(world.leaders.values()) == ["a1"]
        assert {world[name].core.commit_index for name in NAMES} == {world["a1"].core.log.last_index}


def read_times_s(world: Regions, count: int, every_s: float) -> list[float]:
    leader, asked_at, took = world["a1"], {}, []

    def note() -> None:
        for effect in leader.effects:
            if isinstance(effect, ReadReady):
                took.extend(world.now - asked_at[context] for context in effect.contexts)
        leader.effects.clear()

    for context in range(count):
        asked_at[context] = world.now
        leader.core.read(context)
        leader.pump()
        world.run(every_s, note)
    world.run(0.5, note)
    return took


def test_a_read_takes_one_round_trip_regardless_of_the_number_of_reads():
    took = read_times_s(working(1), 600, 0.0005)
    assert len(took) == 600
    assert 0.08 <= min(took) <= max(took) < 0.105
    assert max(read_times_s(working(1, told=False), 100, 0.003)) > 0.15


def test_reads_of_all_rounds_are_refused_by_a_leader_that_is_cut_off():
    world = working(1)
    world.cut_off("a")
    for context in range(50):
        world["a1"].core.read(context)
        world["a1"].pump()
        world.run(0.01)
    world.run(3)
    assert (world["a1"].reads(), world["a1"].refused_reads()) == ([], 50)


def test_packet_loss_rarely_deposes_a_leader_with_a_bare_majority():
    elections = 0
    for seed in range(8):
        world = working(seed)
        world.cut_off("b")
        world.loss = 0.1
        world.work(20, every_s=0.2)
        elections += len(world.leaders) - 1
    assert elections <= 3  # Single-region timeouts would cause about twenty.


def test_a_leader_stays_while_its_heartbeats_wait_behind_a_long_frame():
    world = working(1)
    world.is_cut = lambda sender, to: sender == "a1" and to[0] != "a"
    for _ in range(15):
        world.run(0.2)
        for name in ("b1", "b2", "cw"):
            world[name].core.on_partial_frame(world.now, "a1")
            world[name].pump()
    assert world.leader is world["a1"]
    assert {world[name].core.leader_id for name in NAMES} == {"a1"}


class FarNode(Node):
    """A node that assumes a random round-trip time after each restart, and is sometimes reluctant to campaign."""

    def core_type(self, *, settings, **given) -> Core:  # type: ignore[override]
        core = Core(settings=replace(settings, is_reluctant=self.rng.random() < 0.25), **given)
        core.round_trip_s = self.rng.choice((0.0, 0.01, 0.08, 0.2))
        return core


def test_every_guarantee_holds_under_all_faults_whatever_latency_the_cores_assume():
    first = fresh_seed()
    for seed in range(first, first + 15 * MORE):
        run(plan_for(seed, calm_s=120.0), FarNode)  # Each reordered chunk delays a snapshot by seconds.
