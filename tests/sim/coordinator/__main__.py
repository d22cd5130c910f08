"""Runs the cluster simulation, to reproduce one seed or to try many.

python -m tests.sim.coordinator --seed 4711               # reproduce the seed that a failure printed
python -m tests.sim.coordinator --seeds 1000 [--first 0]  # a soak run
python -m tests.sim.coordinator --schedules --seeds 1000  # schedules, with faults at their scheduled times
python -m tests.sim.coordinator --questions --seeds 1000  # approval reminders, with leader faults
python -m tests.sim.coordinator --prices --seeds 1000     # resource reservations and a price list
python -m tests.sim.coordinator --crowds --seeds 1000     # limits, breakers, dead letters and breakpoints
python -m tests.sim.coordinator --regions --seeds 1000    # three regions, which are lost, cut off and drained
python -m tests.sim.coordinator --payments --seeds 10000  # one node with real workflows, retries and an operator
python -m tests.sim.coordinator --sagas --seeds 10000     # payments with compensations, races and business keys
python -m tests.sim.coordinator --stalls --seeds 10000    # long pauses of workers, and late results

`--processes 2` divides the seeds between two processes.
"""

from __future__ import annotations

import argparse
import functools
import gc
import multiprocessing
import os
import sys
import tempfile
import time
import traceback
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from tests.sim.coordinator import payment_world, stall_world
from tests.sim.coordinator.approval_world import ApprovalWorld
from tests.sim.coordinator.cluster_mutants import MUTANTS
from tests.sim.coordinator.cluster_world import ClusterWorld, simulate
from tests.sim.coordinator.contention_world import ContentionWorld
from tests.sim.coordinator.multi_region_world import MultiRegionWorld
from tests.sim.coordinator.priced_world import PricedWorld
from tests.sim.coordinator.saga_world import SagaWorld
from tests.sim.coordinator.scheduled_world import ScheduledWorld


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.coordinator", description=__doc__)
    parser.add_argument("--seed", type=int)
    parser.add_argument("--seeds", type=int, default=100)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--faults-s", type=float)
    parser.add_argument("--schedules", action="store_true")
    parser.add_argument("--questions", action="store_true")
    parser.add_argument("--prices", action="store_true")
    parser.add_argument("--crowds", action="store_true")
    parser.add_argument("--regions", action="store_true")
    parser.add_argument("--payments", action="store_true")
    parser.add_argument("--sagas", action="store_true")
    parser.add_argument(
        "--late", action="store_true", help="with --payments or --sagas: lost workers report late"
    )
    parser.add_argument("--stalls", action="store_true")
    parser.add_argument("--processes", type=int, default=1)
    mutants = {mutant.name: mutant for mutant in MUTANTS}
    parser.add_argument(
        "--mutant", choices=mutants, metavar="NAME", help="break a rule of cluster_mutants.py"
    )
    options = parser.parse_args()
    kind = ScheduledWorld if options.schedules else ApprovalWorld if options.questions else ClusterWorld
    kind = PricedWorld if options.prices else ContentionWorld if options.crowds else kind
    kind = MultiRegionWorld if options.regions else kind
    if not options.mutant:
        return play(options, kind)
    mutant = mutants[options.mutant]
    with mutant.at_work():
        return play(options, mutant.kind)


def play(options: argparse.Namespace, kind: type[ClusterWorld]) -> int:
    """Run the requested seeds. Return 1 if any of them fails, and 0 otherwise."""
    seeds = (
        [options.seed] if options.seed is not None else range(options.first, options.first + options.seeds)
    )
    totals: Counter[str] = Counter()
    bad: list[int] = []
    began, cpu_before_s = time.perf_counter(), sum(os.times()[:4])
    gc.freeze()  # Garbage collection then skips the imported modules.
    with ExitStack() as stack:
        run, each = functools.partial(try_seed, options, kind), map
        if options.processes > 1:  # Forked processes inherit the mutant.
            each = stack.enter_context(multiprocessing.get_context("fork").Pool(options.processes)).imap
        for seed, counts in zip(seeds, each(run, seeds), strict=True):
            if counts is None:
                bad.append(seed)
            else:
                totals += counts
    seconds, cpu_s = time.perf_counter() - began, sum(os.times()[:4]) - cpu_before_s
    print(f"{len(seeds)} seeds, {len(bad)} failed {bad[:50]}, {dict(totals)}")
    print(f"{seconds:.1f} s, and {cpu_s / len(seeds):.3f} CPU seconds per seed")
    return 1 if bad else 0


def try_seed(options: argparse.Namespace, kind: type[ClusterWorld], seed: int) -> Counter[str] | None:
    """Run one seed, and return its counts. If it fails, print the reason and return None."""
    try:
        if options.stalls:
            return stall_world.simulate(seed).totals()
        if options.payments or options.sagas:
            writes = SagaWorld if options.sagas else payment_world.PaymentWorld
            return payment_world.simulate(
                seed, checks_recordings=seed % 10 == 0, kind=writes, has_late_results=options.late
            ).totals()
        memory = Path("/dev/shm")
        with tempfile.TemporaryDirectory(dir=memory if memory.exists() else None) as directory:
            return totals_of(simulate(seed, Path(directory), faults_s=options.faults_s, kind=kind))
    except Exception as error:
        if options.seed is not None:
            traceback.print_exception(error)
        else:
            cause = f" ({error.__cause__!r})" if error.__cause__ else ""
            print(f"seed {seed}: {type(error).__name__}: {error}{cause}"[:600], flush=True)
        return None


def totals_of(world: ClusterWorld) -> Counter[str]:
    """Count what a cluster simulation has exercised."""
    checks = world.checks
    totals = Counter(
        executions=len(checks.begun),
        acknowledged=len(checks.acked),
        write_runs=sum(checks.runs.values()),
        crashes=world.crashes,
        faults=sum(world.faults.values()),
        applies=checks.applies,
        states=checks.recordings.seen["states"],
        virtual_s=round(world.ended_at),
        failed=sum(checks.failures.values()),
        evicted=checks.evictions.total(),
    )
    if isinstance(world, ScheduledWorld):
        found = world.schedules
        backfilled = sum(len(times) for times in found.backfills.values())
        totals += Counter(due_times=found.decided, runs=found.started, backfilled=backfilled)
    return totals


if __name__ == "__main__":
    sys.exit(main())
