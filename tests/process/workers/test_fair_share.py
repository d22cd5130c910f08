"""Tests fair sharing of time and capacity reservation for a large step. `THAIYYAL_SOAK=1` measures for a minute."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.nodes.node_process import NodeProcess, node, run_cli
from thaiyyal import SyncClient

WATCHED_S, LEEWAY = (60, 0.05) if os.environ.get("THAIYYAL_SOAK") else (8, 0.2)
AGING_S = 3
STEPS = "tests.process.workers.timed_steps"

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def served(tmp_path: Path) -> Iterator[NodeProcess]:
    options = ("--slots", "1", "--resources", "cpu=2,memory=1GiB", "--limit", f"aging_s={AGING_S}")
    with node(tmp_path / "node", "--load", STEPS, *options) as started:
        yield started


def taking(seconds: float, **resources: object) -> dict[str, object]:
    step = {"id": "it", "type": "take", "data": {"seconds": seconds}}
    return {
        "language": 2,
        "nodes": [step | {"policy": {"resources": resources}} if resources else step],
        "edges": [],
    }


def test_tenants_with_tasks_of_10_ms_and_of_1_s_have_half_of_the_time_each(tmp_path):
    with node(tmp_path / "node", "--load", STEPS, "--slots", "1") as served:
        assert run_cli("cluster", "queues", "pause", "default", node=served).returncode == 0
        for tenant, seconds in (("short", 0.01), ("long", 1.0)):
            with SyncClient(served.address, tenant=tenant) as client:
                client.register_workflow(taking(seconds), workflow_id="take")
                for _ in range(int((0.7 * WATCHED_S + 8) / seconds)):
                    client.start(workflow_id="take")
        assert run_cli("cluster", "queues", "resume", "default", node=served).returncode == 0
        time.sleep(WATCHED_S)
        lines = served.request("GET", "/v1/usage?by=tenant")["usage"]
    had = {line["tenant"]: line["wall_s"] for line in lines}
    print(f"the short tasks had {had['short'] / sum(had.values()):.1%} of {sum(had.values()):.1f} s")
    assert had["short"] / sum(had.values()) == pytest.approx(0.5, abs=LEEWAY)


def test_a_step_that_needs_the_whole_node_starts_while_small_ones_keep_coming(served):
    with served.client() as client:
        client.register_workflow(taking(2.0, cpu=0.5, memory="200MiB"), workflow_id="small")
        small = [client.start(workflow_id="small").id]
        whole = client.start(taking(0.0, cpu=2, memory="1GiB")).id
        asked, reasons = time.time(), []
        while client.get(whole).status != "completed":
            assert time.time() < asked + 60
            small.append(client.start(workflow_id="small").id)
            reasons += client.why(whole)["reasons"]
            time.sleep(0.5)
        ran = client.get(whole).final_output
        others = [client.wait(id).final_output for id in small]
    details = [reason["detail"] for reason in reasons if reason["code"] == "no_room"]
    assert any(detail["needs"] == {"cpu": 2, "memory": 1 << 30} and detail["kept"] for detail in details), (
        reasons
    )
    assert not any(other["began"] < ran["ended"] and ran["began"] < other["ended"] for other in others)
    assert any(other["began"] > ran["ended"] for other in others)
    before = [other for other in others if other["ended"] <= ran["began"]]
    print(f"it began after {ran['began'] - asked:.1f} s, behind {len(before)} small ones")
    assert len(before) <= 1 + AGING_S / 0.5 + 4, "those that came before it had aged, and what may pass"
