"""Tests gossip across regions 80, 150 and 200 ms apart, with jitter and loss. `THAIYYAL_SOAK=1` adds seeds."""

from __future__ import annotations

import os
import statistics
from dataclasses import replace

import pytest

from gossip.messages import State
from gossip.table import MemberChange
from tests.sim.gossip.regions import NODE_SETTINGS, Regions
from tests.sim.gossip.simulation import node_name

MORE = 10 if os.environ.get("THAIYYAL_SOAK") == "1" else 1
NINE = "aaaabbbbc"
DATAGRAMS_ONLY = replace(NODE_SETTINGS, stream_probe=False)


def suspected_after_s(sim: Regions, victim: int, by: range, *, linked: bool = False) -> float:
    """Crash the victim, and return the time until one of the members in `by` suspects it."""
    heard = sim.watch(victim, MemberChange.SUSPECTED)
    crashed_at = sim.now
    sim.crash(victim)
    for index in by if linked else ():
        sim.act(index, sim.cores[index].probe_soon(sim.now, node_name(victim)))
    assert sim.run(crashed_at + 30, stop=lambda: any(index in heard.times for index in by))
    return sim.now - crashed_at


def test_members_in_one_region_behave_exactly_like_members_without_regions():
    def story(told: bool):
        sim = Regions("aaaaa", seed=3, told=told)
        sim.network.loss = 0.1
        dead = sim.watch(4, MemberChange.FAILED)
        sim.run(10)
        sim.crash(4)
        sim.run(30)
        return sim.traffic, sim.events, dead.times

    assert story(True) == story(False)


def test_not_even_the_first_probe_of_a_remote_member_needs_indirect_probes():
    def datagrams_per_probe(told: bool) -> float:
        sim = Regions(NINE, seed=1, told=told)
        sim.run(0.001)
        for core in sim.cores:
            core._queue.drop(core.node_id)  # Drop the initial announcement.
        sim.run(30)
        return sim.traffic.datagrams / sum(core.totals.probes for core in sim.cores)

    assert datagrams_per_probe(True) <= 2 < 2.3 < datagrams_per_probe(False)


def test_each_member_learns_the_round_trip_time_to_remote_members():
    sim = Regions(NINE, seed=1, far_loss=0.05)
    sim.run(40)
    for other in range(1, 9):
        learned = sim.cores[0].round_trip_s(node_name(other))
        assert learned == (pytest.approx(sim.round_trip_s(0, other) * 1.1, rel=0.15) if other > 3 else None)


def test_indirect_probes_allow_for_latency_so_that_loss_causes_few_accusations():
    def accusations(told: bool) -> tuple[int, int]:
        sims = [Regions(NINE, seed=s, far_loss=0.05, told=told, settings=DATAGRAMS_ONLY) for s in range(MORE)]
        for sim in sims:
            sim.run(200)
        return sum(c.totals.accusations for sim in sims for c in sim.cores), sum(s.false_deaths for s in sims)

    (few, deaths), (many, _) = accusations(True), accusations(False)
    assert deaths == 0
    assert 5 * few < many


@pytest.mark.parametrize("seed", range(MORE))
def test_no_member_is_suspected_when_latency_triples_or_loss_is_ten_percent(seed):
    sim = Regions(NINE, seed=seed)
    sim.run(20)
    sim.slowness = 3.0
    sim.run(60)
    sim.slowness, sim.far_loss = 1.0, 0.1
    sim.run(120)
    assert (sim.false_suspicions, sim.awareness_peak) == (0, 0)


def test_latency_above_every_timeout_is_learned_from_late_acks():
    sim = Regions(NINE, seed=1)
    sim.run(20)
    sim.slowness = 10.0
    sim.run(80)
    sim.false_suspicions = 0
    sim.run(140)
    assert (sim.false_suspicions, sim.agree()) == (0, True)


@pytest.mark.parametrize("is_cut", [False, True])
def test_a_disconnected_neighbour_is_suspected_within_two_periods_even_during_a_partition(
    is_cut,
):
    for seed in range(4 * MORE):
        sim = Regions(NINE, seed=seed)
        sim.run(5 + sim.rng.random())
        if is_cut:
            sim.cut_off("a")
            sim.run(sim.now + 2)
        assert sim.awareness_peak == 0
        assert suspected_after_s(sim, 3, range(3), linked=True) <= 2 * NODE_SETTINGS.probe_period_s


def test_a_silent_crash_is_detected_as_quickly_as_in_a_single_region():
    def mean_s(places: str) -> float:
        times = []
        for seed in range(15 * MORE):
            sim = Regions(places, seed=seed)
            sim.run(2 + sim.rng.random())
            times.append(suspected_after_s(sim, 3, range(3)))
        return statistics.mean(times)

    assert mean_s(NINE) < 1.1 * mean_s("a" * 9)


@pytest.mark.parametrize(
    ("place", "is_greeted", "within_s"), [("a", True, 4), ("c", True, 4), ("b", False, 20)]
)
def test_a_region_that_was_cut_off_for_minutes_is_found_again_soon(place, is_greeted, within_s):
    """`is_greeted` means that a peer connection between two voters has come back up."""
    for seed in range(MORE):
        sim = Regions(NINE, seed=seed, far_loss=0.02)
        sim.run(5)
        sim.cut_off(place)
        sim.run(185)
        inside = NINE.index(place)
        assert [core.live_count for core in sim.cores] == [
            NINE.count(place) if each == place else 9 - NINE.count(place) for each in NINE
        ]
        assert sim.awareness_peak == 0
        sim.cut(lambda _: 0)
        if is_greeted:
            sim.act(5, sim.cores[5].on_reconnected(sim.now, node_name(inside)))
            sim.act(inside, sim.cores[inside].on_reconnected(sim.now, node_name(5)))
        assert sim.run(185 + within_s, stop=sim.agree)
        sim.run(sim.now + 20)
        assert sim.false_deaths == 0
        assert all(row.state is State.ALIVE for core in sim.cores for row in core.members(sim.now))


def test_two_regions_that_only_a_third_connects_stay_alive_for_each_other():
    sim = Regions(NINE, seed=1, settings=DATAGRAMS_ONLY)
    send = sim._send

    def through_c_only(index, effect):
        if {NINE[index], NINE[sim._index[effect.address]]} != {"a", "b"}:
            send(index, effect)

    sim._send = through_c_only
    sim.run(60)
    assert sim.false_suspicions == 0
