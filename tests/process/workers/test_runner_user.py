"""Tests a step's access to its node: none with `--runner-user`, and otherwise that of the node's own user."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest

from node.identity.master_keys import VARIABLE, new_key_text
from tests.support.nodes.node_process import NodeProcess

KEY = new_key_text(b"k" * 32)


def run_isolation_step(directory: Path, *options: str) -> dict[str, Any]:
    """Run the `pry` step on a node whose master key is in its environment, and return the step's report."""
    node = NodeProcess(
        directory / "data",
        "--slots",
        "1",
        "--load",
        "tests.process.workers.isolation_steps",
        *options,
        env={VARIABLE: KEY},
    )
    node.start()
    try:
        root = node.data_dir
        files = [str(path.relative_to(root)) for path in root.rglob("*") if path.is_file()]
        assert any(name.startswith("security/") for name in files)
        steps = [
            {"id": "big", "type": "expression", "data": {"expression": "inputs.big"}},
            {"id": "pry", "type": "pry", "data": {"node": node.pid, "data_dir": str(root), "files": files}},
            {"id": "after", "type": "pry", "data": {"node": node.pid, "data_dir": str(root), "files": []}},
        ]
        edges = [{"source": "big", "target": "pry"}, {"source": "pry", "target": "after"}]
        workflow = {"language": 2, "nodes": steps, "edges": edges}
        body = {"workflow": workflow, "inputs": {"big": "x" * 100_000}, "wait_s": 60}
        view = node.request("POST", "/v1/executions", body, timeout_s=70)
        assert view["status"] == "completed", view["error"]
        found: dict[str, Any] = view["node_results"]["pry"]
        assert found["value"] == "x" * 100_000
        assert view["node_results"]["after"]["value"]["value"] == "x" * 100_000
        return found
    finally:
        node.stop()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give runners another user")
def test_another_user_reads_nothing_of_the_node(tmp_path: Path) -> None:
    found = run_isolation_step(tmp_path, "--runner-user", "nobody")
    assert found["uid"] != 0
    assert found["list"] == "Permission denied"
    assert set(found["files"].values()) == {"Permission denied"}
    assert found["memory"] == found["first environment"] == "Permission denied"
    assert found["signal"] == "Operation not permitted"
    assert found["payloads by their descriptor"] != "allowed"


def test_a_step_never_gains_privileges_or_sees_the_node_environment(tmp_path: Path) -> None:
    found = run_isolation_step(tmp_path)
    assert found["no_new_privileges"] == "1"
    assert found["leads_its_group"]
    assert VARIABLE not in found["environment"]
    if os.geteuid() != 0:  # root may read everything
        assert found["memory"] == found["first environment"] == "Permission denied"
