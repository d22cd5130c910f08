"""Scenarios for the gossip simulation. Each runs one or more simulations, and returns one row of measurements."""

from __future__ import annotations

import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from gossip.settings import GossipSettings
from gossip.table import MemberChange
from tests.sim.gossip.simulation import SEEDS, Network, Simulation, Traffic, node_name

WARM_S = 5.0
WINDOW_S = 5.0


@dataclass(frozen=True)
class Run:
    """The measurements of one cluster: steady traffic, one update, one crash, and false positives."""

    members: int
    seconds: float
    loss: float
    slow: int
    datagrams_per_s: float  # per member, while idle
    bytes_per_s: float
    stream_bytes_per_s: float
    update_half_rounds: float  # gossip periods until half of the members have the update
    update_rounds: float  # until all members have it
    update_reached: int
    suspected_s: float  # first suspicion after the crash
    dead_first_s: float
    dead_last_s: float
    dead_seen_by: int
    false_suspicions: int  # (observer, member) pairs
    false_deaths: int
    cpu_s: float


def whole_run(
    members: int,
    *,
    seconds: float = 60.0,
    seed: int = 1,
    loss: float = 0.0,
    slow_share: float = 0.0,
    settings: GossipSettings | None = None,
) -> Run:
    """Measure idle traffic from 5 to 10 s, send an update at 10 s, and then crash a member.

    The crash happens after a quarter of the run, but not before 15 s.
    """
    started = time.process_time()
    settings = settings or GossipSettings()
    slow = range(2, 2 + round(members * slow_share))
    sim = Simulation(members, seed=seed, settings=settings, network=Network(loss=loss), slow=slow)
    teller, victim = 1, members - 1
    told = sim.watch(teller, MemberChange.UPDATED)
    suspected, failed = sim.watch(victim, MemberChange.SUSPECTED), sim.watch(victim, MemberChange.FAILED)
    sim.run(WARM_S)
    before = sim.traffic.copy()
    sim.run(WARM_S + WINDOW_S)
    rate = _rate(before, sim.traffic, members)
    told.times.clear()
    updated_at = sim.now
    sim.act(teller, sim.cores[teller].announce(sim.now, meta=b"x" * 100))
    crash_at = max(15.0, seconds / 4)
    sim.run(crash_at)
    suspected.times.clear()
    sim.crash(victim)
    sim.run(seconds)
    rounds = sorted((when - updated_at) / settings.gossip_period_s for when in told.times.values())
    deaths = sorted(when - crash_at for when in failed.times.values())
    return Run(
        members=members,
        seconds=seconds,
        loss=loss,
        slow=len(slow),
        datagrams_per_s=rate[0],
        bytes_per_s=rate[1],
        stream_bytes_per_s=rate[2],
        update_half_rounds=statistics.median(rounds),
        update_rounds=rounds[-1],
        update_reached=len(rounds),
        suspected_s=min(suspected.times.values(), default=crash_at) - crash_at,
        dead_first_s=deaths[0] if deaths else float("nan"),
        dead_last_s=deaths[-1] if deaths else float("nan"),
        dead_seen_by=len(deaths),
        false_suspicions=sim.false_suspicions,
        false_deaths=sim.false_deaths,
        cpu_s=time.process_time() - started,
    )


def _rate(before: Traffic, after: Traffic, members: int) -> tuple[float, float, float]:
    scale = members * WINDOW_S
    return (
        (after.datagrams - before.datagrams) / scale,
        (after.bytes - before.bytes) / scale,
        (after.stream_bytes - before.stream_bytes) / scale,
    )


@dataclass(frozen=True)
class Detection:
    """Sorted detection times in seconds, from crashing one member in each of many seeded clusters."""

    suspected: tuple[float, ...]
    dead_first: tuple[float, ...]
    dead_last: tuple[float, ...]


def detection(
    members: int, *, runs: int, loss: float = 0.0, settings: GossipSettings | None = None, doubters: int = 0
) -> Detection:
    """Measure crash detection. `doubters` members have a connection to the victim, and notice its loss at once."""
    suspected, first, last = [], [], []
    for seed in range(runs):
        sim = Simulation(members, seed=seed, settings=settings, network=Network(loss=loss))
        victim = members - 1
        suspicion, death = sim.watch(victim, MemberChange.SUSPECTED), sim.watch(victim, MemberChange.FAILED)
        sim.run(3.0 + sim.rng.random())
        suspicion.times.clear()
        crash_at = sim.now
        sim.crash(victim)
        for index in range(min(doubters, victim)):
            sim.act(index, sim.cores[index].probe_soon(sim.now, node_name(victim)))
        sim.run(crash_at + 60.0, stop=lambda death=death: len(death.times) == members - 1)  # type: ignore[misc]
        suspected.append(min(suspicion.times.values()) - crash_at)
        first.append(min(death.times.values()) - crash_at)
        last.append(max(death.times.values()) - crash_at)
        assert len(death.times) == members - 1
    return Detection(tuple(sorted(suspected)), tuple(sorted(first)), tuple(sorted(last)))


@dataclass(frozen=True)
class FalsePositives:
    """Counts of false suspicions and false deaths in healthy clusters."""

    suspicions: int
    deaths: int
    probes: int
    probes_failed: int


def count_false_positives(
    members: int, *, loss: float, seconds: float, runs: int = 1, settings: GossipSettings | None = None
) -> FalsePositives:
    total = FalsePositives(0, 0, 0, 0)
    for seed in range(runs):
        sim = Simulation(members, seed=seed, settings=settings, network=Network(loss=loss))
        sim.run(seconds)
        total = FalsePositives(
            total.suspicions + sim.false_suspicions,
            total.deaths + sim.false_deaths,
            total.probes + sum(core.totals.probes for core in sim.cores),
            total.probes_failed + sum(core.totals.probes_failed for core in sim.cores),
        )
    return total


@dataclass(frozen=True)
class SlowMemberResult:
    """Accusations of healthy members by slow and by healthy ones, and all false suspicions and deaths."""

    by_slow: int
    by_healthy: int
    suspicions: int
    deaths: int


def slow_members(
    members: int, slow: int, *, seconds: float, seeds: Sequence[int], settings: GossipSettings
) -> SlowMemberResult:
    total = SlowMemberResult(0, 0, 0, 0)
    for seed in seeds:
        sim = Simulation(members, seed=seed, settings=settings, slow=range(2, 2 + slow))
        sim.run(seconds)
        total = SlowMemberResult(
            total.by_slow + sim.accusations_by[True],
            total.by_healthy + sim.accusations_by[False],
            total.suspicions + sim.false_suspicions,
            total.deaths + sim.false_deaths,
        )
    return total


def missed_by_gossip_alone(members: int, *, loss: float, clusters: int, settings: GossipSettings) -> float:
    """Return the share of updates that miss a member after 6 s, with state exchanges disabled."""
    alone = replace(settings, exchange_period_s=1e6, rejoin_period_s=1e6)
    missed = updates = 0
    for seed in range(clusters):
        sim = Simulation(members, seed=seed, settings=alone, network=Network(loss=loss))
        sim.run(3.0)
        told = sim.watch(1, MemberChange.UPDATED)
        for number in range(5):
            told.times.clear()
            sim.act(1, sim.cores[1].announce(sim.now, meta=bytes([number + 1])))
            sim.run(sim.now + 6.0)
            updates += 1
            missed += len(told.times) < members
    return missed / updates


def without_local_health(settings: GossipSettings) -> GossipSettings:
    return replace(settings, awareness_max=1)


def plain_swim(settings: GossipSettings) -> GossipSettings:
    """Return settings without local health and without shrinking suspicion timeouts."""
    return replace(settings, awareness_max=1, suspicion_max_mult=1)


@dataclass(frozen=True)
class PartitionResult:
    """The measurements of a two-way partition and its healing."""

    apart_s: float
    """The time until the larger side considered all of the smaller side dead.

    The smaller side takes longer, because a member that loses nearly all peers distrusts itself (awareness) and probes
    only every 4 s.
    """
    healed_s: float  # from the end of the partition until all members agree
    false_deaths: int  # after the end of the partition


def cut_and_heal(
    members: int, *, cut_s: float, seed: int = 1, smaller_side: int | None = None, loss: float = 0.0
) -> PartitionResult:
    smaller = members // 2 if smaller_side is None else smaller_side
    sim = Simulation(members, seed=seed, network=Network(loss=loss))
    sim.run(WARM_S)
    sim.cut(lambda index: int(index < smaller))
    cut_at = sim.now

    def is_apart() -> bool:
        return all(core.live_count == members - smaller for core in sim.cores[smaller:])

    apart_s = _until(sim, is_apart, cut_at + 120.0) - cut_at
    sim.run(cut_at + cut_s)
    sim.false_deaths = 0
    sim.cut(lambda _: 0)
    healed_at = sim.now
    return PartitionResult(apart_s, _until(sim, sim.agree, healed_at + 120.0) - healed_at, sim.false_deaths)


@dataclass(frozen=True)
class JoinResult:
    first_s: float  # from the last start until that member is established
    all_s: float  # from the last start until all members agree


def join_storm(members: int, *, stagger_s: float, seed: int = 1) -> JoinResult:
    """Start the members one after another, with the first three as seeds."""
    sim = Simulation(members, seed=seed, known=False)
    for index in range(members):
        sim.start(index, seeds=range(SEEDS) if index else ())
        sim.run(sim.now + stagger_s)
    last = sim.now - stagger_s
    first = _until(sim, lambda: sim.cores[-1].established, last + 60.0) - last
    return JoinResult(first, _until(sim, sim.agree, last + 60.0) - last)


def _until(sim: Simulation, holds, deadline: float) -> float:  # type: ignore[no-untyped-def]
    """Run in steps of 0.1 s until `holds` is true, and return the time. Raise AssertionError after the deadline."""
    while not holds():
        if sim.now > deadline:
            raise AssertionError(f"not reached at {sim.now:.1f} s of virtual time")
        sim.run(sim.now + 0.1)
    return sim.now
