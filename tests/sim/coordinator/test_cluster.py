"""Tests that every guarantee of a cluster holds under all kinds of faults. See `cluster_world.py` and `checks.py`.

`CLUSTER_SIM_FRESH=1000` runs more random seeds. A failure prints the end of its trace and the command that reproduces
it. For a soak run, use `python -m tests.sim.coordinator --seeds 1000`.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

import pytest

from tests.seeds import fresh_seed, with_smoke
from tests.sim.coordinator.cluster_world import ClusterWorld, simulate

BLOCK = 8
REGRESSION_SEEDS = [22, 59, 68, 111, 257, 288]
"""Seeds that once found a bug. Their runs change whenever the simulation is extended."""
FRESH = int(os.environ.get("CLUSTER_SIM_FRESH", "16"))


def play(seed: int) -> ClusterWorld:
    memory = Path("/dev/shm")
    with tempfile.TemporaryDirectory(dir=memory if memory.exists() else None) as directory:
        return simulate(seed, Path(directory))


@pytest.mark.parametrize("block", with_smoke(range(6)))
def test_every_guarantee_holds_for_fixed_seeds(block: int) -> None:
    worlds = [play(seed) for seed in range(block * BLOCK, (block + 1) * BLOCK)]
    assert sum(sum(world.faults.values()) for world in worlds) > 40
    assert sum(len(world.checks.acked) for world in worlds) > 30
    assert sum(sum(world.checks.runs.values()) for world in worlds) > 60
    assert sum(world.checks.hedged for world in worlds) > 0
    assert sum(world.checks.evictions.total() for world in worlds) > 0


@pytest.mark.smoke
def test_every_guarantee_holds_for_seeds_that_once_failed() -> None:
    for seed in REGRESSION_SEEDS:
        play(seed)


def test_every_guarantee_holds_for_fresh_seeds() -> None:
    first = fresh_seed()
    for seed in range(first, first + FRESH):
        play(seed)


@pytest.mark.parametrize("seed", [3, 5])
def test_a_seed_gives_the_same_run(seed: int) -> None:
    one, two = play(seed), play(seed)
    assert one.checks.hashes == two.checks.hashes
    assert one.ended_at == two.ended_at
    assert one.crashes == two.crashes
