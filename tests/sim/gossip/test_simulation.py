"""Tests the real gossip core in clusters of 3 to 100 members, in virtual time.

The limits come from the formulas of SWIM and Lifeguard with our defaults. Every run is seeded, so failures are
reproducible. `THAIYYAL_SOAK=1` adds the long versions. For larger clusters, use `python -m tests.sim.gossip`.
"""

from __future__ import annotations

import math
import os
import statistics

import pytest

from gossip.messages import State
from gossip.settings import GossipSettings
from gossip.table import MemberChange
from tests.sim.gossip.scenarios import (
    count_false_positives,
    cut_and_heal,
    detection,
    join_storm,
    missed_by_gossip_alone,
    plain_swim,
    slow_members,
    whole_run,
    without_local_health,
)
from tests.sim.gossip.simulation import Network, Simulation, node_name

SOAK = os.environ.get("THAIYYAL_SOAK") == "1"
T = GossipSettings().probe_period_s


# Cost.


def test_a_member_sends_two_datagrams_a_period_however_many_members_there_are() -> None:
    """A member sends its own ping and acknowledges one ping (SWIM, section 3.2)."""
    small, large = whole_run(10, seconds=20.0), whole_run(100, seconds=20.0)
    for run in (small, large):
        assert run.datagrams_per_s * T == pytest.approx(2.0, abs=0.05)
        assert run.stream_bytes_per_s < 50, "equal tables only compare digests"
    assert large.datagrams_per_s / small.datagrams_per_s == pytest.approx(1.0, abs=0.05)
    assert large.bytes_per_s / small.bytes_per_s == pytest.approx(1.0, abs=0.05)


@pytest.mark.parametrize(("loss", "more"), [(0.0, 0), (0.1, 1), (0.3, 4)])
@pytest.mark.parametrize("members", [10, 100])
def test_an_update_reaches_all_in_logarithmic_rounds(members: int, loss: float, more: int) -> None:
    runs = [whole_run(members, seconds=20.0, seed=seed, loss=loss) for seed in range(5)]
    assert [run.update_reached for run in runs] == [members] * 5
    limit = math.ceil(math.log(members, 4) + math.log(members) / 3) + 2 + more
    assert statistics.median(run.update_rounds for run in runs) <= limit


# Detection.


@pytest.mark.smoke
@pytest.mark.parametrize("members", [3, 5, 10])
def test_in_a_small_cluster_a_killed_member_is_dead_for_all_within_3_to_5_seconds(members: int) -> None:
    """Round-robin probing has a longer tail. In 1,000 runs, 99% took under 4.95 s, and the longest took 5.8 s."""
    runs = 100
    found = detection(members, runs=runs)
    assert found.dead_first[0] >= 3.0
    assert found.dead_last[int(0.95 * runs)] <= 5.0
    assert found.dead_last[-1] <= 6.0


AT_REST = GossipSettings(phase_s=0.0, rest_periods=2, rest_exchanges=4)


def test_an_idle_member_sends_half_as_many_datagrams() -> None:
    run = whole_run(10, seconds=20.0, settings=AT_REST)
    assert run.datagrams_per_s * T == pytest.approx(1.0, abs=0.05)
    assert run.update_reached == 10


@pytest.mark.parametrize("members", [3, 10])
def test_when_idle_a_crash_is_detected_sooner_by_broken_connections_and_later_without_them(
    members: int,
) -> None:
    told = detection(members, runs=100, settings=AT_REST, doubters=3)
    assert told.dead_first[0] >= 2.9
    assert told.dead_last[95] <= 4.0
    assert detection(members, runs=100, settings=AT_REST).dead_last[95] <= 6.0


def test_in_a_cluster_of_100_a_killed_member_is_dead_for_all_within_10_seconds() -> None:
    found = detection(100, runs=20)
    assert found.dead_last[-1] <= 10.0
    assert statistics.mean(found.suspected) == pytest.approx(2 * T, abs=3 * T / math.sqrt(20)), "T + Exp(T)"


def test_loss_delays_detection_only_a_little() -> None:
    assert detection(100, runs=5, loss=0.1).dead_last[-1] <= 10.0
    assert detection(5, runs=20, loss=0.1).dead_last[-1] <= 6.0


# False positives.


@pytest.mark.parametrize("loss", [0.05, 0.1, 0.2])
def test_false_suspicions_follow_the_formula(loss: float) -> None:
    """A probe fails with probability (1-(1-q)²)·(1-(1-q)⁴)³ (SWIM, section 3.1).

    The formula applies without the stream probe and local health.
    """
    settings = without_local_health(GossipSettings(stream_probe=False))
    seen = count_false_positives(100, loss=loss, seconds=40.0, settings=settings)
    expected = (1 - (1 - loss) ** 2) * (1 - (1 - loss) ** 4) ** 3
    error = math.sqrt(expected * (1 - expected) / seen.probes)
    assert seen.probes_failed / seen.probes == pytest.approx(expected, abs=3 * error)
    assert seen.deaths == 0


@pytest.mark.parametrize("loss", [0.0, 0.01, 0.1, 0.3])
def test_loss_alone_never_makes_a_suspect_with_the_stream_probe(loss: float) -> None:
    seen = count_false_positives(100, loss=loss, seconds=30.0)
    assert (seen.suspicions, seen.deaths) == (0, 0)


@pytest.mark.parametrize("stream_probe", [True, False])
@pytest.mark.parametrize("members", [3, 5, 7, 9])
def test_small_clusters_do_not_declare_live_members_dead(members: int, stream_probe: bool) -> None:
    """Three members fail this with 4 sends per update, which memberlist uses for up to 9. Our minimum is 12."""
    runs = 20 if SOAK else 2
    settings = GossipSettings(stream_probe=stream_probe)
    assert count_false_positives(members, loss=0.1, seconds=600.0, runs=runs, settings=settings).deaths == 0
    assert (
        count_false_positives(members, loss=0.2, seconds=600.0, runs=runs // 2, settings=settings).deaths <= 1
    )


@pytest.mark.parametrize("members", [5, 7, 9])
def test_the_retransmit_minimum_lets_gossip_alone_reach_every_member_of_a_small_cluster(members: int) -> None:
    """memberlist sends 4 times in clusters of up to 9 members, which misses some members even without loss."""
    floors = {
        floor: missed_by_gossip_alone(
            members, loss=0.3, clusters=10, settings=GossipSettings(retransmit_min=floor)
        )
        for floor in (4, 12)
    }
    assert floors[12] == 0.0
    assert floors[4] > 0.02


@pytest.mark.parametrize("slow", [1, 5])
def test_local_health_saves_healthy_members_from_slow_ones(slow: int) -> None:
    """Lifeguard must reduce the accusations by at least a factor of five."""
    seeds = range(5) if SOAK else range(1)
    on = slow_members(100, slow, seconds=60.0, seeds=seeds, settings=GossipSettings())
    off = slow_members(100, slow, seconds=60.0, seeds=seeds, settings=without_local_health(GossipSettings()))
    assert on.by_slow * 5 <= off.by_slow, (on, off)
    assert on.by_slow > 0, "else the slow ones were not slow enough to show anything"
    assert on.by_healthy == off.by_healthy == 0
    assert on.deaths == 0


@pytest.mark.slow
def test_lifeguard_against_plain_swim() -> None:
    on = slow_members(100, 5, seconds=60.0, seeds=range(5), settings=GossipSettings())
    off = slow_members(100, 5, seconds=60.0, seeds=range(5), settings=plain_swim(GossipSettings()))
    assert on.by_slow * 5 <= off.by_slow
    assert on.suspicions * 3 <= off.suspicions
    assert on.deaths <= off.deaths


@pytest.mark.smoke
@pytest.mark.parametrize("seed", range(5))
def test_a_member_paused_for_two_seconds_is_suspected_never_dead_and_refutes(seed: int) -> None:
    """The pause is shorter than the minimum suspicion timeout."""
    sim = Simulation(20, seed=seed)
    sim.run(5.0)
    sim.pause(7, 2.0)
    suspected = sim.watch(7, MemberChange.SUSPECTED)
    sim.run(20.0)
    assert len(suspected.times) == 19
    assert sim.false_deaths == 0
    assert {core.get(node_name(7)).state for core in sim.cores} == {State.ALIVE}  # type: ignore[union-attr]
    assert {core.get(node_name(7)).incarnation for core in sim.cores} == {1}  # type: ignore[union-attr]


def test_a_member_paused_for_a_minute_rejoins_without_declaring_others_dead() -> None:
    sim = Simulation(20, seed=3)
    sim.run(5.0)
    sim.pause(7, 60.0)
    sim.run(64.9)
    assert sim.cores[0].live_count == 19
    before = sim.false_deaths
    sim.run(75.0)
    assert sim.cores[7].totals.buried == 0
    assert sim.false_deaths == before
    assert sim.agree()


# Partitions, joins and departures.


@pytest.mark.parametrize(
    ("members", "smaller_side", "loss"),
    [(5, 2, 0.0), (10, 5, 0.1), (100, 50, 0.0), (100, 1, 0.0), (100, 3, 0.1)],
)
def test_the_sides_of_a_ten_minute_partition_merge_automatically(
    members: int, smaller_side: int, loss: float
) -> None:
    healed = cut_and_heal(members, cut_s=600.0, smaller_side=smaller_side, loss=loss)
    assert healed.healed_s <= 15.0
    assert healed.false_deaths == 0, "the merge suspects, it does not bury"


@pytest.mark.smoke
def test_one_side_of_a_partition_declares_the_other_dead_in_time() -> None:
    assert cut_and_heal(10, cut_s=30.0).apart_s <= 20.0


@pytest.mark.parametrize("members", [10, 100])
@pytest.mark.parametrize("stagger_s", [0.0, 0.02])
def test_members_that_start_together_are_one_cluster_in_seconds(members: int, stagger_s: float) -> None:
    joined = join_storm(members, stagger_s=stagger_s)
    assert joined.first_s <= 0.2
    assert joined.all_s <= 5.0


def test_a_member_that_restarts_at_once_is_never_missed() -> None:
    sim = Simulation(10, seed=1, known=False)
    for index in range(10):
        sim.start(index, seeds=range(3) if index else ())
        sim.run(sim.now + 0.02)
    sim.run(10.0)
    sim.crash(9)
    sim.run(10.3)
    sim.restart(9, seeds=range(3))
    sim.run(20.0)
    assert sim.agree()
    assert sim.false_deaths == 0
    assert {core.get(node_name(9)).incarnation for core in sim.cores} == {1}  # type: ignore[union-attr]


def test_a_member_that_restarts_after_being_declared_dead_is_alive_again() -> None:
    sim = Simulation(10, seed=1)
    sim.run(5.0)
    sim.crash(9)
    sim.run(30.0)
    assert {core.live_count for core in sim.running()} == {9}
    sim.restart(9, seeds=range(3))
    sim.run(35.0)
    assert sim.agree()
    assert {core.live_count for core in sim.cores} == {10}


@pytest.mark.smoke
def test_everybody_restarting_at_once_forms_the_cluster_again() -> None:
    sim = Simulation(10, seed=1)
    sim.run(5.0)
    for index in range(10):
        sim.crash(index)
    sim.run(6.0)
    for index in range(10):
        sim.restart(index, seeds=range(3) if index else ())
    sim.run(16.0)
    assert sim.agree()
    assert {core.live_count for core in sim.cores} == {10}


@pytest.mark.smoke
def test_leaving_is_seen_by_all_without_a_suspicion() -> None:
    sim = Simulation(100, seed=1)
    sim.run(5.0)
    left = sim.watch(7, MemberChange.LEFT)
    sim.act(7, sim.cores[7].leave(sim.now))
    sim.run(7.0, stop=lambda: sim.cores[7].has_spread)
    sim.crash(7)
    sim.run(30.0)
    assert len(left.times) == 100
    assert max(left.times.values()) <= 6.0
    assert sim.agree()
    assert not sim.watched.keys() - {(node_name(7), MemberChange.LEFT)}


def test_one_seed_gives_one_run() -> None:
    def trace(seed: int) -> tuple[object, ...]:
        sim = Simulation(
            20, seed=seed, network=Network(loss=0.3), settings=GossipSettings(stream_probe=False)
        )
        sim.run(30.0)
        return sim.events, sim.traffic, sim.false_suspicions, [core.digest for core in sim.cores]

    assert trace(1) == trace(1)
    assert trace(1) != trace(2)


@pytest.mark.smoke
def test_cores_keep_their_invariants_under_loss_pauses_and_partitions() -> None:
    sim = Simulation(12, seed=9, network=Network(loss=0.2), settings=GossipSettings(stream_probe=False))
    for step in range(60):
        if step % 10 == 3:
            sim.pause(sim.rng.randrange(12), 3.0)
        if step % 20 == 7:
            sim.cut(lambda index: index % 3)
        if step % 20 == 17:
            sim.cut(lambda _: 0)
        sim.run(sim.now + 1.0)
        for core in sim.cores:
            core.check_invariants()
