"""The seed that nobody has run before. `python -m tests` draws one for its whole run, so that the second look at a
test that failed tries what the first one did. `FRESH_SEED=N` repeats a run."""

from __future__ import annotations

import os
import random

VARIABLE = "FRESH_SEED"


def fresh_seed() -> int:
    """Above those that tests count through. Printed, for whoever reads of a failure."""
    seed = int(os.environ.get(VARIABLE) or random.SystemRandom().randrange(10**6, 10**9))
    print(f"fresh seeds as with {VARIABLE}={seed}", flush=True)
    return seed
