"""Tests that each scheduled time is decided once, even if the leader fails at that moment.

Each `started` decision must have one execution. See `scheduled_world.py` and `schedule_checks.py`.

`SCHEDULES_SIM_FRESH=1000` runs more random seeds, and `THAIYYAL_SOAK=1` runs 300. For a soak run, use `python -m
tests.sim.coordinator --schedules --seeds 1000`.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

import pytest

from tests.seeds import fresh_seed, with_smoke
from tests.sim.coordinator.cluster_world import simulate
from tests.sim.coordinator.scheduled_world import ScheduledWorld

pytestmark = pytest.mark.shard("sim-schedules")

BLOCK = 3
FRESH = int(os.environ.get("SCHEDULES_SIM_FRESH", "300" if os.environ.get("THAIYYAL_SOAK") else "3"))
FRESH_PER_TEST = 10  # Several short tests can run on all workers.


def play(seed: int) -> ScheduledWorld:
    memory = Path("/dev/shm")
    with tempfile.TemporaryDirectory(dir=memory if memory.exists() else None) as directory:
        world = simulate(seed, Path(directory), kind=ScheduledWorld)
    assert isinstance(world, ScheduledWorld)
    return world


@pytest.mark.parametrize("block", with_smoke(range(2)))
def test_each_scheduled_time_is_decided_once_while_the_leader_fails_at_that_time(block: int) -> None:
    worlds = [play(seed) for seed in range(block * BLOCK, (block + 1) * BLOCK)]
    assert sum(sum(world.faults.values()) for world in worlds) > 15
    assert sum(world.schedules.decided for world in worlds) > 50
    assert sum(world.schedules.started for world in worlds) > 5


@pytest.mark.parametrize(
    "seed",
    [
        531729832,  # A leader that was partitioned while deciding waited five times that long to continue.
        747025577,  # Two clocks are fast, one because the leader's clock was stepped.
        454827722,  # A re-elected leader took cluster time from its slow wall clock.
        368618057,  # A restarted leader's time lagged, and its successor used the time of an earlier leader.
        618678931,  # Higher-priority writes were granted the slots of writes that were already granted.
    ],
)
def test_seeds_that_have_failed(seed: int) -> None:
    play(seed)


@pytest.mark.parametrize("start", range(0, FRESH, FRESH_PER_TEST))
def test_fresh_seeds_decide_each_scheduled_time_once(start: int) -> None:
    first = fresh_seed()
    for seed in range(first, first + FRESH)[start : start + FRESH_PER_TEST]:
        play(seed)


def test_a_seed_gives_the_same_run_with_schedules() -> None:
    one, two = play(4), play(4)
    assert one.checks.hashes == two.checks.hashes
    assert one.ended_at == two.ended_at
