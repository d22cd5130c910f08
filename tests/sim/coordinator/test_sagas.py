"""Every write is compensated exactly once and in order, or is shown as unresolved (saga_world.py).

`python -m tests.sim.coordinator --sagas --seeds 10000 --processes 2` runs many more seeds.
"""

from __future__ import annotations

from collections import Counter

import pytest

from tests.seeds import with_smoke
from tests.sim.coordinator.payment_mutants import SAGA_MUTANTS
from tests.sim.coordinator.payment_world import simulate
from tests.sim.coordinator.saga_world import SagaWorld

SEEDS_PER_TEST = 8


@pytest.mark.parametrize("block", with_smoke(range(25)))
def test_every_write_is_compensated_once_and_in_order(block):
    totals = Counter()
    for seed in range(block * SEEDS_PER_TEST, (block + 1) * SEEDS_PER_TEST):
        print(f"seed {seed}")
        totals += simulate(seed, checks_recordings=seed % 2 == 0, kind=SagaWorld).totals()
    assert totals["compensations"]


@pytest.mark.parametrize("seed", [51, 630, 7809])
def test_a_sleeping_parent_wakes_when_the_leader_must_continue_its_child(seed):
    simulate(seed, kind=SagaWorld)


def test_a_seed_replays_the_same_run():
    assert simulate(3, kind=SagaWorld).entries == simulate(3, kind=SagaWorld).entries


@pytest.mark.parametrize("name", SAGA_MUTANTS)
def test_the_simulation_finds_a_broken_rule(name):
    mutant, verdict = SAGA_MUTANTS[name]
    with mutant(), pytest.raises(AssertionError, match=verdict):
        simulate_until_failure()


def simulate_until_failure():
    for seed in range(300):
        print(f"seed {seed}")
        simulate(seed, kind=SagaWorld)
