"""Clusters on hosts of their own, broken on purpose (jepsen-style/run.py): promises hold, and broken ones are seen."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.node_process import ROOT
from tests.seeds import fresh_seed

SOAK = os.environ.get("THAIYYAL_SOAK") == "1"
RUN = [sys.executable, str(ROOT / "jepsen-style" / "run.py")]
NOT_POSSIBLE = 3
MIX = (
    "kill-leader,pause-leader,partition-leader,partition-one-way,kill-worker,lossy-network,clock-one,power-one,"
    "kill-writing"
)

REGIONS = "--regions 2,2,1 --delays 80,150,200"
OF_REGIONS = "region-lost,region-cut,region-slow"
SMALL = "--regions 1,1,1 --delays 80,150,200"

BROKEN = {  # what a node does wrong -> the run that must see it, and whose verdict that is
    "early-timer": ("--nodes 1 --faults none --time 5 --workloads timers", "timers"),
    "repeated-writes": ("--nodes 1 --faults none --time 8 --workloads register", "register"),
    "no-slots": ("--nodes 1 --faults none --time 5 --workloads queue", "queue"),
    "lost-events": ("--nodes 1 --faults none --time 5 --workloads history", "history"),
    "stale-reads": ("--nodes 3 --faults none --time 10 --workloads register", "register"),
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
IN_CI = ("early-timer", "repeated-writes")


def run(directory: Path, *options: str, timeout_s: float = 280) -> subprocess.CompletedProcess[str]:
    """One run; skips the test where the machine does not allow it, and says why."""
    command = [*RUN, "--out", str(directory), *options]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=timeout_s, check=False)
    if done.returncode == NOT_POSSIBLE and "not possible here" in done.stderr:
        pytest.skip(done.stderr.strip().splitlines()[-1])
    return done


@pytest.mark.parametrize("which", ["11", "13100498", "770746446", "another"] if SOAK else ["11"])
def test_every_promise_holds_through_faults(which: str, tmp_path: Path) -> None:
    seed = int(which) if which.isdigit() else fresh_seed()
    faults = "all" if SOAK else MIX
    done = run(tmp_path / "run", "--faults", faults, "--time", "90", "--seed", str(seed))
    assert done.returncode == 0, f"seed {seed}:\n{done.stdout}\n{done.stderr}"
    if left_out := [line for line in done.stdout.splitlines() if line.startswith("left out: ")]:
        pytest.skip(f"every promise held, but not everything was tried here; {'; '.join(left_out)}")


def test_every_promise_holds_when_the_region_of_the_leader_never_comes_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LAB_STABLE_S", "1")
    options = (
        f"{REGIONS} --workers 0 --faults region-gone --workloads effects,values,reads --time 12 --seed 1"
    )
    done = run(tmp_path / "run", *options.split())
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"


@pytest.mark.skipif(not SOAK, reason="LEFT OUT: ten minutes each of faults in regions (THAIYYAL_SOAK=1)")
@pytest.mark.timeout(1500)
@pytest.mark.parametrize("faults", [OF_REGIONS, f"{OF_REGIONS},region-gone", "all"])
def test_every_promise_holds_through_faults_in_regions(faults: str, tmp_path: Path) -> None:
    seed = fresh_seed()
    done = run(
        tmp_path / "run", *f"{REGIONS} --faults {faults} --time 600 --seed {seed}".split(), timeout_s=1400
    )
    assert done.returncode == 0, f"seed {seed}:\n{done.stdout}\n{done.stderr}"


@pytest.mark.skipif(not SOAK, reason="LEFT OUT: a minute of waiting in vain (THAIYYAL_SOAK=1)")
def test_a_cluster_whose_majority_was_in_the_region_that_is_gone_is_convicted(tmp_path: Path) -> None:
    options = "--regions 2,1 --delays 80 --workers 0 --faults region-gone --workloads none --time 10"
    done = run(tmp_path / "run", *options.split())
    assert done.returncode == 1, f"{done.stdout}\n{done.stderr}"
    assert f"{'decisions':12} BROKEN" in done.stdout


@pytest.mark.parametrize("name", BROKEN if SOAK else IN_CI)
def test_a_node_that_breaks_a_promise_is_convicted(name: str, tmp_path: Path) -> None:
    options, judge = BROKEN[name]
    done = run(tmp_path / "run", "--broken", name, "--workers", "0", "--seed", "1", *options.split())
    assert done.returncode == 1, f"{name} was not seen:\n{done.stdout}\n{done.stderr}"
    assert f"{judge:12} BROKEN" in done.stdout


@pytest.mark.skipif(
    not SOAK,
    reason="LEFT OUT: ten minutes with a fault a minute (THAIYYAL_SOAK=1), and an hour with every fault for itself "
    "(jepsen-style/matrix.py)",
)
@pytest.mark.timeout(1200)
def test_a_cluster_bears_a_fault_a_minute(tmp_path: Path) -> None:
    command = [
        sys.executable,
        str(ROOT / "jepsen-style" / "soak.py"),
        "--minutes",
        "10",
        "--out",
        str(tmp_path),
    ]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode == NOT_POSSIBLE and "no cluster" in done.stderr:
        pytest.skip(done.stderr.strip().splitlines()[-1])
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
