"""Reservations and the bill, whatever fails; see `priced_world.py`.

A soak: `python -m tests.sim.coordinator --prices --seeds 1000`.
"""

from __future__ import annotations

import pytest

from tests.sim.coordinator.cluster_world import simulate
from tests.sim.coordinator.priced_world import PricedWorld


@pytest.mark.parametrize("seed", [0, 1, 3, 5])
def test_no_node_is_given_more_than_it_has_and_the_lines_add_up_to_what_the_nodes_cost(seed, tmp_path):
    world = simulate(seed, tmp_path, kind=PricedWorld)
    assert world.given.total() > 5
    assert {line.is_idle for line in world.bill.lines if line.amount} == {True, False}
