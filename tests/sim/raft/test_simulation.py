"""Tests Raft voters under faults in virtual time. See `world.py`.

A failure prints the command that reproduces it. For a soak run, use `python -m tests.sim.raft --seeds 1000`.
"""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.seeds import fresh_seed, with_smoke
from tests.sim.raft.world import Plan, plan_for, run

RECORDED = 300
"""The number of fixed seeds, counted from 0. They cover all kinds of plans."""
FRESH = 300
"""The number of new random seeds per run. `RAFT_SIM_FRESH` overrides it."""


@pytest.mark.parametrize("block", with_smoke(range(10), 2))
def test_every_guarantee_holds_for_fixed_seeds(block: int) -> None:
    size = RECORDED // 10
    for seed in range(block * size, (block + 1) * size):
        run(plan_for(seed))


def test_every_guarantee_holds_for_fresh_seeds() -> None:
    first = fresh_seed()
    for seed in range(first, first + int(os.environ.get("RAFT_SIM_FRESH", FRESH))):
        run(plan_for(seed))


@pytest.mark.smoke
def test_a_final_command_that_a_leader_change_discards_is_proposed_again() -> None:
    run(plan_for(801806369))


@pytest.mark.smoke
@pytest.mark.parametrize("voters", [1, 3, 5, 7])
@pytest.mark.parametrize("storm", [False, True])
def test_each_group_size_survives_crashes(voters: int, storm: bool) -> None:
    acks = reads = 0
    for seed in range(12):
        outcome = run(plan_for(seed, voters=voters, storm=storm, crash="power", net="wild"))
        acks += outcome.acks
        reads += outcome.reads
    assert acks > 50
    assert reads > 20, "the runs did too little to say anything"


def test_every_guarantee_holds_while_leaders_with_stalled_disks_are_confirmed_and_replaced() -> None:
    outcomes = [run(plan_for(seed, stalls=True)) for seed in range(60)]
    assert sum(outcome.slow_disk_transfers for outcome in outcomes) > 5
    assert sum(outcome.confirmations_during_stalls for outcome in outcomes) > 20


@pytest.mark.smoke
def test_without_faults_nothing_is_refused_for_long_and_nobody_is_deposed() -> None:
    outcome = run(Plan(seed=1, net="tcp", crash="none", snapshots=True, faults_s=0.9))
    assert outcome.terms <= 3


@pytest.mark.parametrize("seed", [3, 14, 159])
def test_a_seed_gives_the_same_run_whatever_the_hash_seed(seed: int) -> None:
    code = (
        "from tests.sim.raft.world import plan_for, run;"
        f"o = run(plan_for({seed}, members=True, voters=5)); print(o.trace, o.events, o.acks)"
    )
    runs = {
        subprocess.run(
            [sys.executable, "-c", code],
            env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": os.getcwd()},
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for hash_seed in ("0", "1", "4242")
    }
    assert len(runs) == 1
