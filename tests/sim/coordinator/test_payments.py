"""No write takes effect twice, and none is forgotten, under retries, operator actions and crashes (payment_world.py).

`python -m tests.sim.coordinator --payments --seeds 10000` runs many more seeds.
"""

from __future__ import annotations

from collections import Counter

import pytest

from tests.seeds import with_smoke
from tests.sim.coordinator.payment_mutants import MUTANTS
from tests.sim.coordinator.payment_world import simulate

SEEDS_PER_TEST = 20
SEEDS_THAT_FAILED = [
    122,  # A child waited for the slot of its own parent.
    829,  # `why` of the parent omitted a child that a separate retry had put in doubt.
    2052,  # A migration replaced a continued child that was waiting for its concurrency slot.
    7424,  # The same fault as in seed 2052.
    11136,  # A redriven round reused an attempt number, so its running child was started a second time.
]
VERDICTS = ("took effect under", "was sent again", "neither done nor shown", "interrupted the write")


@pytest.mark.parametrize("block", with_smoke(range(15)))
def test_no_write_is_repeated_or_forgotten(block):
    actions = Counter()
    for seed in range(block * SEEDS_PER_TEST, (block + 1) * SEEDS_PER_TEST):
        print(f"seed {seed}")
        actions += simulate(seed, checks_recordings=seed % 2 == 0).actions
    assert actions["retry"]
    assert actions["redrive"]


@pytest.mark.smoke
@pytest.mark.parametrize("seed", SEEDS_THAT_FAILED)
def test_a_seed_that_once_failed_passes(seed):
    simulate(seed, checks_recordings=True)


@pytest.mark.parametrize("answer", ["CHILD_WRITES", "CHILD_WITHOUT_EFFECTS"])
def test_a_recording_that_has_a_fact_about_a_child_is_replayed_exactly(answer):
    assert any(simulate(seed, checks_recordings=True).recordings.seen[answer] for seed in range(100))


def test_a_seed_replays_the_same_run():
    assert simulate(604).entries == simulate(604).entries


@pytest.mark.parametrize("name", MUTANTS)
def test_the_simulation_finds_a_missing_rule(name):
    with MUTANTS[name](), pytest.raises(AssertionError, match="|".join(VERDICTS)):
        simulate_until_failure()


def simulate_until_failure():
    for seed in range(1000):
        print(f"seed {seed}")
        simulate(seed)
