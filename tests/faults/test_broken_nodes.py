"""Tests that the checkers of `jepsen-style/` detect nodes with deliberate bugs."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.faults.lab_run import run

pytestmark = pytest.mark.shard("fault-checkers")

SMALL = "--regions 1,1,1 --delays 80,150,200"

BROKEN = {  # bug -> (options of a run that exposes it, the checker that must report it)
    "early-timer": ("--nodes 1 --faults none --time 5 --workloads timers", "timers"),
    "repeated-writes": ("--nodes 1 --faults none --time 8 --workloads register", "register"),
    "no-slots": ("--nodes 1 --faults none --time 5 --workloads queue", "queue"),
    "new-child": ("--nodes 1 --faults none --time 20 --workloads payments", "payments"),
    "lost-events": ("--nodes 1 --faults none --time 5 --workloads history", "history"),
    "impatient-stop": ("--nodes 1 --faults none --time 12 --workloads isolation", "isolation"),
    "stale-reads": ("--nodes 3 --faults none --time 10 --workloads register", "register"),
    "stale-queries": ("--nodes 1 --faults none --time 8 --workloads handlers", "handlers"),
    "wall-clock-lease": (
        "--nodes 3 --faults partition-leader --time 25 --workloads register",
        "register",
    ),
    "lost-tail": ("--nodes 3 --faults kill-all --time 12 --workloads executions", "executions"),
    "early-acknowledgement": ("--nodes 1 --faults kill-all --time 12 --workloads executions", "executions"),
    "applied-twice": ("--nodes 3 --faults none --time 8 --workloads executions", "replicas"),
    "late-mark": ("--nodes 3 --faults kill-leader --time 50 --workloads schedules", "schedules"),
    "double-dispatch": ("--nodes 3 --faults pause-leader --time 25 --workloads effects", "effects"),
    "no-attempt-check": (
        "--nodes 1 --workers 1 --faults pause-random --time 25 --workloads effects",
        "effects",
    ),
    "anywhere": (f"{SMALL} --faults none --time 10 --workloads placed", "placed"),
    "no-floor": (f"{SMALL} --faults none --time 15 --workloads reads", "reads"),
    "long-lease": (f"{SMALL} --faults region-cut --time 40 --workloads placed", "placed"),
    "one-copy": (f"{SMALL} --faults region-gone --time 20 --workloads values", "values"),
}


def test_losing_the_region_with_the_majority_is_reported_as_a_violation(tmp_path: Path) -> None:
    options = "--regions 2,1 --delays 80 --workers 0 --faults region-gone --workloads none --time 10"
    done = run(tmp_path / "run", *options.split())
    assert done.returncode == 1, f"{done.stdout}\n{done.stderr}"
    assert f"{'decisions':12} BROKEN" in done.stdout


@pytest.mark.parametrize("name", BROKEN)
def test_a_node_that_breaks_a_guarantee_is_detected(name: str, tmp_path: Path) -> None:
    options, checker = BROKEN[name]
    done = run(tmp_path / "run", "--broken", name, "--workers", "0", "--seed", "1", *options.split())
    assert done.returncode == 1, f"{name} was not seen:\n{done.stdout}\n{done.stderr}"
    assert f"{checker:12} BROKEN" in done.stdout
