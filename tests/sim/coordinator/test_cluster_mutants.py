"""Tests that the cluster simulation detects every deliberately broken engine."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest

from tests.sim.coordinator.cluster_mutants import MUTANTS, LostResponseWorld, Mutant
from tests.sim.coordinator.cluster_world import simulate


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda m: m.name)
def test_some_seed_detects_the_mutant(mutant: Mutant) -> None:
    memory = Path("/dev/shm")
    with mutant.at_work():
        for seed in mutant.seeds:
            with tempfile.TemporaryDirectory(dir=memory if memory.exists() else None) as directory:
                try:
                    simulate(seed, Path(directory), kind=mutant.kind)
                except (AssertionError, ExceptionGroup) as error:
                    if isinstance(error, ExceptionGroup) and error.split(AssertionError)[1] is not None:
                        raise  # This is not a failed check: the mutant broke the engine in an unintended way.
                    print(f"seed {seed}: {error}")
                    return
    pytest.fail(f"{len(mutant.seeds)} seeds acquit an engine that is wrong: {mutant.name}")


@pytest.mark.smoke
def test_every_mutant_patches_code_that_exists() -> None:
    for mutant in MUTANTS:
        with mutant.at_work():  # This raises AttributeError after the patched code has moved.
            pass


@pytest.mark.parametrize("seed", range(3))
def test_the_correct_engine_survives_lost_responses(seed: int, tmp_path: Path) -> None:
    simulate(seed, tmp_path, kind=LostResponseWorld)
