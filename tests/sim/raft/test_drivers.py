"""The real driver, journal and snapshots under power losses, on a virtual clock; see `drivers.py`."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.seeds import fresh_seed, with_smoke
from tests.sim.raft.drivers import run_drivers


@pytest.mark.parametrize("block", with_smoke(range(4)))
def test_recorded_seeds_lose_nothing(block: int, tmp_path: Path) -> None:
    acknowledged = crashes = scrubs = 0
    for seed in range(block * 10, block * 10 + 10):
        world = run_drivers(seed, tmp_path / str(seed))
        acknowledged += len(world.acknowledged)
        crashes += world.crashes
        scrubs += world.scrubs
    assert acknowledged > 500
    assert crashes > 30
    assert scrubs > 0


def test_fresh_seeds_lose_nothing(tmp_path: Path) -> None:
    first = fresh_seed()
    for seed in range(first, first + 20):
        run_drivers(seed, tmp_path / str(seed))


@pytest.mark.smoke
def test_disks_that_ignore_syncs_are_detected(tmp_path: Path) -> None:
    """This validates the simulation: if syncs do nothing, a power loss must lose acknowledged data."""
    convicted = 0
    for seed in range(12):
        try:
            run_drivers(seed, tmp_path / str(seed), lying_disks=True)
        except Exception:
            convicted += 1
    assert convicted >= 6
