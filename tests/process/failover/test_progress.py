"""A project's long step continues from its last heartbeat after `kill -9` of the leader on which it ran."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import NodeProcess, node, run_cli
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)

CODE = """
import time
from thaiyyal import StepContext, WorkflowContext, step_type, workflow

@step_type("export_rows", effect="read")
def export_rows(ctx: StepContext, is_burst: bool) -> int:
    if ctx.heartbeat_details is not None:
        return ctx.heartbeat_details
    for done in range(1, 1201):
        ctx.heartbeat(done)
        time.sleep(0 if is_burst else 1)
    time.sleep(600)
    return 0

@workflow("export")
async def export(ctx: WorkflowContext, is_burst: bool) -> int:
    policy = ctx.with_policy(timeout_s=3600, retry={"max_attempts": 5})
    return await policy.call(export_rows, is_burst=is_burst)
"""


def start_export(via: NodeProcess, project: Path, *, is_burst: bool) -> str:
    assert run_cli("init", str(project)).returncode == 0
    (project / "workflows" / "export.py").write_text(CODE)
    applied = run_cli("apply", str(project), node=via, timeout_s=120)
    assert applied.returncode == 0, applied.stdout + applied.stderr
    return via.request("POST", "/v1/executions", {"workflow_id": "export", "inputs": {"is_burst": is_burst}})[
        "id"
    ]


def progress_of(via: NodeProcess, id: str) -> int:
    steps = via.request("GET", f"/v1/executions/{id}?steps=1")["steps"]
    return next((step["heartbeat"]["details"] for step in steps if "heartbeat" in step), 0)


def resumed_from(via: NodeProcess, id: str) -> Any:
    """Return the details that the second attempt got, after checking that the history shows the first as lost."""
    with via.client() as client:
        x = client.wait(id, timeout_s=90)
        assert x.status == "completed", x.error
    events = via.request("GET", f"/v1/executions/{id}/history")["events"]
    [lost] = [event for event in events if event["type"] == "attempt_failed"]
    assert (lost["step"], lost["detail"]["code"]) == ("export_rows", "coordinator_changed")
    # Time travel can rebuild the execution, although its recording has no heartbeats.
    assert via.request("GET", f"/v1/executions/{id}/at/{events[-1]['seq']}")["at"] == events[-1]["seq"]
    return x.final_output


def test_a_step_on_the_leader_resumes_on_another_node(tmp_path: Path) -> None:
    with running_cluster(tmp_path / "cluster") as cluster:
        leader = cluster.leader()
        others = {cluster.ids[name]: each for name, each in cluster.nodes.items() if each is not leader}
        for other in others:
            assert run_cli("cluster", "workers", "pause", other, node=leader).returncode == 0
        id = start_export(leader, tmp_path / "shop", is_burst=False)
        eventually(lambda: progress_of(leader, id), timeout_s=90, what="the first heartbeat")
        for other in others:
            assert run_cli("cluster", "workers", "resume", other, node=leader).returncode == 0
        survivor = next(iter(others.values()))
        eventually(lambda: progress_of(survivor, id) >= 13, timeout_s=90, what="13 rows")
        done = progress_of(survivor, id)
        leader.kill()
        assert done - 10 <= resumed_from(survivor, id) < 1200


def test_the_last_heartbeat_of_a_burst_survives_the_restart_of_a_single_node(tmp_path: Path) -> None:
    with node(tmp_path / "data") as single:
        id = start_export(single, tmp_path / "shop", is_burst=True)
        eventually(lambda: progress_of(single, id) == 1200, timeout_s=90, what="the last heartbeat")
        time.sleep(10)  # The manual promises a heartbeat of this age.
        single.kill()
        single.start()
        assert resumed_from(single, id) == 1200
