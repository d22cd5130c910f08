"""Injects faults into clusters on virtual hosts (jepsen-style/run.py), and checks that every guarantee holds."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.faults.lab_run import NOT_POSSIBLE, run
from tests.seeds import fresh_seed
from tests.support.nodes.node_process import ROOT

pytestmark = pytest.mark.also_in("endurance-faults")

ENDURANCE = os.environ.get("THAIYYAL_ENDURANCE") == "1"
endurance_only = pytest.mark.skipif(not ENDURANCE, reason="`make soak SHARD=endurance-faults` runs it")
MIX = (
    "kill-leader,pause-leader,partition-leader,partition-one-way,kill-worker,lossy-network,clock-one,power-one,"
    "kill-writing"
)
PARTITIONS_AND_KILLS = (
    "partition-halves,partition-leader,partition-workers,kill-leader,kill-random,kill-worker"
)
STALLS = "stall-disk,stall-node,stall-process"

REGIONS = "--regions 2,2,1 --delays 80,150,200"
OF_REGIONS = "region-lost,region-cut,region-slow"


@pytest.mark.parametrize("which", ["11", "13100498", "770746446", "another"] if ENDURANCE else ["11"])
def test_every_guarantee_holds_under_faults(which: str, tmp_path: Path) -> None:
    seed = int(which) if which.isdigit() else fresh_seed()
    faults = "all" if ENDURANCE else MIX
    done = run(tmp_path / "run", "--faults", faults, "--time", "90", "--seed", str(seed))
    assert done.returncode == 0, f"seed {seed}:\n{done.stdout}\n{done.stderr}"
    if left_out := [line for line in done.stdout.splitlines() if line.startswith("left out: ")]:
        pytest.skip(f"every promise held, but not everything was tried here; {'; '.join(left_out)}")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("workload", ["payments", "trips"])
def test_no_money_is_lost_under_partitions_and_kills(workload: str, tmp_path: Path) -> None:
    seed, time_s = (fresh_seed(), 300) if ENDURANCE else (1, 60)
    options = f"--workloads {workload} --faults {PARTITIONS_AND_KILLS} --time {time_s} --seed {seed}"
    done = run(tmp_path / "run", *options.split(), timeout_s=time_s + 300)
    assert done.returncode == 0, f"seed {seed}:\n{done.stdout}\n{done.stderr}"


def test_no_payment_is_in_doubt_beside_steps_that_time_out_block_leak_and_crash(tmp_path: Path) -> None:
    seed, time_s, nodes = (fresh_seed(), 120, 3) if ENDURANCE else (1, 20, 1)
    options = f"--workloads isolation --faults none --nodes {nodes} --workers 0 --time {time_s} --seed {seed}"
    done = run(tmp_path / "run", *options.split())
    assert done.returncode == 0, f"seed {seed}:\n{done.stdout}\n{done.stderr}"


@pytest.mark.timeout(900)
def test_no_payment_is_in_doubt_after_stalled_disks_and_pauses(tmp_path: Path) -> None:
    seed, time_s = (fresh_seed(), 300) if ENDURANCE else (202, 28)
    options = f"--workloads stalls --faults {STALLS} --workers 0 --time {time_s} --seed {seed}"
    done = run(tmp_path / "run", *options.split(), timeout_s=time_s + 300)
    assert done.returncode == 0, f"seed {seed}:\n{done.stdout}\n{done.stderr}"


def test_every_guarantee_holds_when_the_region_of_the_leader_never_comes_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LAB_STABLE_S", "1")
    options = (
        f"{REGIONS} --workers 0 --faults region-gone --workloads effects,values,reads --time 12 --seed 1"
    )
    done = run(tmp_path / "run", *options.split())
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"


@endurance_only
@pytest.mark.timeout(1500)
@pytest.mark.parametrize("faults", [OF_REGIONS, f"{OF_REGIONS},region-gone", "all"])
def test_every_guarantee_holds_under_faults_in_regions(faults: str, tmp_path: Path) -> None:
    seed = fresh_seed()
    done = run(
        tmp_path / "run", *f"{REGIONS} --faults {faults} --time 600 --seed {seed}".split(), timeout_s=1400
    )
    assert done.returncode == 0, f"seed {seed}:\n{done.stdout}\n{done.stderr}"


@endurance_only
@pytest.mark.timeout(1200)
def test_a_cluster_survives_one_fault_per_minute(tmp_path: Path) -> None:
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
