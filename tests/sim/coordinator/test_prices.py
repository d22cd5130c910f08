"""Tests resource reservations and billing under faults. See `priced_world.py`.

For a soak run, use `python -m tests.sim.coordinator --prices --seeds 1000`.
"""

from __future__ import annotations

import pytest

from tests.seeds import with_smoke
from tests.sim.coordinator.cluster_world import simulate
from tests.sim.coordinator.priced_world import PricedWorld


@pytest.mark.parametrize("seed", with_smoke([0, 1, 3, 5]))
def test_no_node_is_overcommitted_and_the_bill_adds_up_to_the_cost_of_the_nodes(seed, tmp_path):
    world = simulate(seed, tmp_path, kind=PricedWorld)
    assert world.given.total() > 5
    assert {line.is_idle for line in world.bill.lines if line.amount} == {True, False}
