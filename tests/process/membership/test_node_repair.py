"""Tests a restart after a drain, `doctor` on a worker, and the repair of a damaged voter, on real nodes."""

from __future__ import annotations

import json
import shlex
import shutil
from pathlib import Path

import pytest

from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess, run_cli

pytestmark = pytest.mark.timeout(220)


def voters(cluster: Cluster) -> set[str]:
    return {name for name, each in cluster.members().items() if each["vote"] in ("leader", "voter")}


def error_after_damage(node: NodeProcess, path: Path) -> str:
    """Overwrite the file from its second page on, and return the error with which the node exits."""
    content = path.read_bytes()
    path.write_bytes(content[:4096].ljust(len(content), b"\xa5"))
    node.launch()
    assert node.wait() == 6
    error = node.log_text().rpartition("Error: ")[2]
    assert str(path) in error
    return error


def test_a_cluster_keeps_three_voters_through_a_restart_and_a_repair(tmp_path: Path) -> None:
    with running_cluster(tmp_path, workers=1, options=("--slots", "1")) as cluster:
        worker, damaged, old_id = cluster.nodes["w0"], cluster.nodes["v2"], cluster.ids["v2"]
        health = worker.request("GET", "/v1/cluster/health")["members"]
        assert {each["id"] for each in health if each["disk_free_bytes"]} == set(cluster.ids.values())
        findings = json.loads(run_cli("doctor", "--json", node=worker).stdout)["findings"]
        assert [each["verdict"] for each in findings if each["check"] == "services"] == ["ok"]

        assert run_cli("cluster", "drain", old_id, "--wait", node=worker).returncode == 0
        assert damaged.stop() == 0
        assert voters(cluster) == {"v0", "v1", "v2"}

        assert " mv " in error_after_damage(damaged, damaged.data_dir / "history.db")
        for path in damaged.data_dir.glob("history.db*"):
            path.unlink()
        damaged.start()
        cluster.wait_formed(voters=3, up=4)
        assert damaged.stop() == 0

        error = error_after_damage(damaged, damaged.data_dir / "live.db")
        create, move, _, remove, _ = (
            shlex.split(line) for line in error.splitlines() if line.startswith("    ")
        )
        healthy = cluster.nodes["v0"]
        token = run_cli(*create[1:], "-q", node=healthy).stdout.split()[0]
        shutil.move(*move[1:])
        options = list(damaged.options)
        options[options.index("--token") + 1] = token
        damaged.options = tuple(options)
        damaged.start()
        assert run_cli(*remove[1:], "--yes", node=healthy).returncode == 0
        cluster.note("v2")
        cluster.wait_formed(voters=3, up=4)
        assert (voters(cluster), cluster.ids["v2"] != old_id) == ({"v0", "v1", "v2"}, True)
