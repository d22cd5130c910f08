"""Steps run where they must, whichever region is lost; see `spread_world.py`.

A soak: `python -m tests.sim.coordinator --regions --seeds 1000`.
"""

from __future__ import annotations

import os
from collections import Counter

from tests.sim.coordinator.cluster_world import simulate
from tests.sim.coordinator.spread_world import REGIONS, SpreadWorld

SEEDS = range(60 if os.environ.get("THAIYYAL_SOAK") else 2)


def test_required_regions_hold_and_no_write_begins_again_before_it_was_stopped(tmp_path):
    worlds = [simulate(seed, tmp_path / str(seed), kind=SpreadWorld) for seed in SEEDS]
    assert sum((world.placed for world in worlds), Counter()).keys() == set(REGIONS)
    assert all(world.faults["region cut"] + world.faults["region lost"] for world in worlds)
    assert any(world.waited and world.checks.runs for world in worlds)
