"""Tests that tenant moves keep their guarantees in the simulation, and that each rule is necessary."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.sim.partitions.mutants import MUTANTS, Mutant, first_fault
from tests.sim.partitions.world import simulate


def run(seeds: range) -> Counter[str]:
    totals: Counter[str] = Counter()
    for seed in seeds:
        try:
            totals += simulate(seed)
        except Exception as error:
            raise AssertionError(f"reproduce with `python -m tests.sim.partitions --seed {seed}`") from error
    return totals


@pytest.mark.smoke
def test_a_few_seeds_move_the_tenant_and_lose_nothing() -> None:
    assert run(range(25))["opened"] > 25


@pytest.mark.parametrize("first", range(0, 10_000, 1000))
def test_every_guarantee_holds_for_a_thousand_seeds(first: int) -> None:
    totals = run(range(first, first + 1000))
    assert all(
        totals[each] > 10 for each in ("opened", "handed_attempts", "cancelled", "resumed", "recovered")
    )


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_some_seed_detects_the_mutant(mutant: Mutant) -> None:
    assert first_fault(mutant, range(3000))
