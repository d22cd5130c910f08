"""Tests that steps run in their required region, whichever region is lost. See `multi_region_world.py`.

For a soak run, use `python -m tests.sim.coordinator --regions --seeds 1000`.
"""

from __future__ import annotations

import os
from collections import Counter

from tests.sim.coordinator.cluster_world import simulate
from tests.sim.coordinator.multi_region_world import REGIONS, MultiRegionWorld

SEEDS = range(60 if os.environ.get("THAIYYAL_SOAK") else 2)


def test_steps_run_in_their_required_region_and_attempts_of_a_write_never_overlap(tmp_path):
    worlds = [simulate(seed, tmp_path / str(seed), kind=MultiRegionWorld) for seed in SEEDS]
    assert sum((world.placed for world in worlds), Counter()).keys() == set(REGIONS)
    assert all(world.faults["region cut"] + world.faults["region lost"] for world in worlds)
    assert any(world.waited and world.checks.runs for world in worlds)
