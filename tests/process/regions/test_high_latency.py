"""Tests five nodes with latencies of 80, 150 and 200 ms, jitter and packet loss. Requires `THAIYYAL_SOAK=1`."""

from __future__ import annotations

import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.rigs.regions_rig import Rig, regions
from tests.waiting import eventually

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def rig(tmp_path_factory):
    steps = ("--slots", "1", "--load", "tests.process.regions.high_latency_steps")
    with regions(tmp_path_factory.mktemp("far"), step_options=steps) as made:
        yield made


def lossy(rig: Rig) -> None:
    hosts = {node.host: node.region for node in rig.nodes.all}
    rig.network.treat(
        [(a, b) for a in hosts for b in hosts if hosts[a] != hosts[b]], loss=0.01, jitter_s=0.005
    )


def begin_write(rig: Rig, seconds: float, folder: Path) -> str:
    """Start a write in us-east, and return the execution ID once the step is running."""
    node = rig.node("us-east")
    data = {"seconds": seconds, "started_file": str(folder / "started")}
    step = {"id": "w", "type": "writes_for", "data": data, "policy": {"region": "us-east"}}
    started = node.ask("POST", "/v1/executions", {"workflow": {"language": 2, "nodes": [step], "edges": []}})
    eventually((folder / "started").exists, what="the write to start")
    return started["id"]


def status_of(rig: Rig, execution: str) -> str:
    with rig.client(rig.node("us-east"), attempts_max=20) as client:
        return client.wait(execution, timeout_s=60).status


def terms(rig: Rig) -> set[int]:
    return {node.ask("GET", "/v1/status")["raft"]["term"] for node in rig.nodes.all}


def test_large_entries_and_packet_loss_cause_no_election_and_stop_no_write(rig, tmp_path):
    before, leader = terms(rig), rig.leader()
    lossy(rig)
    execution = begin_write(rig, 20, tmp_path)

    def put(number: int) -> None:
        leader.ask("PUT", f"/v1/kv/k{number % 40}", {"value": secrets.token_hex(15_000)}, timeout_s=30)

    with ThreadPoolExecutor(30) as threads:
        list(threads.map(put, range(150)))
    assert status_of(rig, execution) == "completed"
    assert terms(rig) == before
    rig.heal()


def test_a_remote_write_survives_a_partition_of_the_leader_region_which_rejoins_quickly(rig, tmp_path):
    assert rig.leader().region == "eu-west"
    execution = begin_write(rig, 10, tmp_path)
    rig.cut("eu-west")
    assert status_of(rig, execution) == "completed"
    time.sleep(30)  # By now, TCP's backoff is as long again, and gossip no longer contacts dead members.
    healed_at = time.monotonic()
    rig.heal()
    print(f"whole again after {time.monotonic() - healed_at:.1f} s")
    assert len(terms(rig)) == 1
