"""Provides a new random seed for each test run.

The runner draws one seed for all tests, so a rerun of a failed test uses the same one. `FRESH_SEED=N` repeats a run.
"""

from __future__ import annotations

import os
import random
from collections.abc import Iterable, Sequence

import pytest

VARIABLE = "FRESH_SEED"


def fresh_seed() -> int:
    """Return a seed above the range of fixed seeds, and print it so that a failure can be reproduced."""
    seed = int(os.environ.get(VARIABLE) or random.SystemRandom().randrange(10**6, 10**9))
    print(f"fresh seeds as with {VARIABLE}={seed}", flush=True)
    return seed


def some[T](cases: Sequence[T], count: int) -> list[T]:
    """Return `count` of many similar, expensive cases, chosen anew for each run. A soak run gets all of them."""
    if os.environ.get("THAIYYAL_SOAK") or len(cases) <= count:
        return list(cases)
    chosen = random.Random(int(os.environ.get(VARIABLE) or 0)).sample(range(len(cases)), count)
    return [cases[at] for at in sorted(chosen)]


def examples(count: int) -> int:
    """Return the number of examples for an expensive property test: `count` in a shard, and a quarter elsewhere."""
    return count if os.environ.get("THAIYYAL_SOAK") else count // 4


def with_smoke(seeds: Iterable[int], count: int = 1) -> list[object]:
    """Return the seeds as test parameters, of which the first `count` have the `smoke` marker."""
    return [
        pytest.param(seed, marks=pytest.mark.smoke if at < count else ()) for at, seed in enumerate(seeds)
    ]


def in_rounds(count: int) -> pytest.MarkDecorator:
    """Repeat a long property test in a shard, so that workers can share it. Its first argument is `round_`."""
    return pytest.mark.parametrize("round_", range(count if os.environ.get("THAIYYAL_SOAK") else 1))
