"""Runs the simulation of tenant moves, to reproduce one seed or to try many.

python -m tests.sim.partitions --seeds 10000   # must find nothing
python -m tests.sim.partitions --seed 4711     # reproduces a failure, with its traceback
python -m tests.sim.partitions --mutants       # must find a fault for each removed rule
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter

from tests.sim.partitions.mutants import MUTANTS, first_fault
from tests.sim.partitions.world import simulate


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seed", type=int, help="run only this seed")
    parser.add_argument("--seeds", type=int, default=1000, help="the number of seeds")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--mutants", action="store_true", help="remove each rule in turn")
    options = parser.parse_args()
    seeds = range(options.first, options.first + options.seeds)
    if options.seed is not None:
        print(dict(simulate(options.seed)))
        return 0
    if options.mutants:
        faults = {mutant.name: first_fault(mutant, seeds) for mutant in MUTANTS}
        for name, fault in faults.items():
            print(f"{name}\n    {fault or 'NOT DETECTED'}")
        return 0 if all(faults.values()) else 1
    totals: Counter[str] = Counter()
    failed = 0
    for seed in seeds:
        try:
            totals += simulate(seed)
        except Exception as error:
            failed += 1
            print(f"seed {seed}: {type(error).__name__}: {error}"[:400], flush=True)
    print(f"{failed} of {len(seeds)} seeds failed, in {time.process_time():.0f} CPU seconds: {dict(totals)}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
