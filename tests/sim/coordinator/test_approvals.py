"""Tests approval reminders and escalation under leader faults. See `approval_world.py`.

For a soak run, use `python -m tests.sim.coordinator --questions --seeds 1000`.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.seeds import with_smoke
from tests.sim.coordinator.approval_world import ApprovalWorld
from tests.sim.coordinator.cluster_world import simulate


@pytest.mark.parametrize("seed", with_smoke(range(4)))
def test_each_reminder_is_sent_once_through_changes_of_leader(seed: int, tmp_path: Path) -> None:
    world = simulate(seed, tmp_path, kind=ApprovalWorld)
    assert isinstance(world, ApprovalWorld)
    assert world.terms > 0
    assert world.told["escalated"] > 0
    assert world.told["reminded"] > 5
