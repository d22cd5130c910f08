"""Tests that a random seed or a scripted scenario detects every deliberately broken core."""

from __future__ import annotations

import pytest

from raft.errors import LogWentBack
from tests.sim.raft.mutants import MUTANTS, Mutant
from tests.sim.raft.world import plan_for, run


@pytest.mark.smoke
@pytest.mark.parametrize("mutant", [m for m in MUTANTS if m.schedule], ids=lambda m: m.name)
def test_the_scripted_scenario_detects_the_mutant(mutant: Mutant) -> None:
    assert mutant.schedule is not None
    assert isinstance(mutant.wrong, type)
    with pytest.raises(AssertionError):
        mutant.schedule(mutant.wrong)  # type: ignore[arg-type]


@pytest.mark.parametrize("mutant", [m for m in MUTANTS if not m.schedule], ids=lambda m: m.name)
def test_some_seed_detects_the_mutant(mutant: Mutant) -> None:
    for seed in range(mutant.seeds):
        try:
            run(plan_for(seed, **mutant.where), mutant.node_type)
        except AssertionError, LogWentBack:  # A core may itself detect that acknowledged entries were lost.
            return
    pytest.fail(f"{mutant.seeds} seeds acquit a core that is wrong: {mutant.name}")
