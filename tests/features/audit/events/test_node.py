"""Tests that the audit log records the lifecycle events of real nodes."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node, run_cli
from tests.support.nodes.node_process import NodeProcess
from tests.waiting import eventually

pytestmark = pytest.mark.shard("audit")


def records(process: EmbeddedNode | NodeProcess, action: str, count: int = 1) -> list[dict[str, Any]]:
    """Wait for at least `count` records of `action`, and return them oldest first."""

    def look() -> Any:
        found = process.request("GET", f"/v1/audit?action={action}")["records"]
        return len(found) >= count and found[::-1]

    return eventually(look, what=f"{count} of {action}")


def cluster_of(directory: Path) -> str:
    return json.loads((directory / "security" / "cluster.json").read_text())["cluster_id"]


def test_settings_tokens_reads_and_a_restore_are_in_the_log(tmp_path: Path):
    data, backup = tmp_path / "data", tmp_path / "backup"
    with embedded_node(data, "--allow-http") as process:
        body = {"name": "short", "role": "viewer", "tenant": "shop", "ttl_s": 1}
        token = process.request("POST", "/v1/access/tokens", body)
        (expired,) = records(process, "expireApiToken")
        assert (expired["target"], expired["tenant"]) == (token["id"], "shop")
        first = records(process, "changeNodeSettings")
        assert "worker.language.allow_http=true" in "".join(each["about"] for each in first)
        assert [each["how"] for each in records(process, "useLogin")] == ["local"]
        assert len(records(process, "listAudit")) == 1
        process.stop()
    with embedded_node(data) as process:
        changed = records(process, "changeNodeSettings", len(first) + 1)[len(first) :]
        assert [each["about"] for each in changed] == ["worker.language.allow_http=default"]
        assert records(process, "listAudit")[1]["count"] >= 3, "told at the stop"
        assert run_cli("cluster", "backup", str(backup), node=process).returncode == 0
    assert run_cli("cluster", "restore", str(backup), "--data-dir", str(tmp_path / "new")).returncode == 0
    with embedded_node(tmp_path / "new") as process:
        (restored,) = records(process, "restoreCluster")
        assert restored["target"] == f"{cluster_of(data)} after record {restored['number'] - 1}"
        assert restored["who"].startswith("local:")
        assert len(records(process, "expireApiToken")) == 1


def test_each_node_records_its_settings_and_a_recovered_cluster_its_origin(tmp_path: Path):
    with closing(Cluster(tmp_path, options=("--slots", "1"))) as cluster:
        first = cluster.add("v0")
        cluster.add("v1")
        cluster.add("w0")
        eventually(
            lambda: (
                {each["target"] for each in records(first, "changeNodeSettings")} == {*cluster.ids.values()}
            ),
            what="the settings of all nodes",
        )
        eventually(
            lambda: cluster.members()["v1"]["vote"] in ("learner", "voter"), what="another node with the log"
        )
    before = cluster_of(first.data_dir)
    assert (
        run_cli("cluster", "recover", "--single", "--yes", "--data-dir", str(first.data_dir)).returncode == 0
    )
    with embedded_node(first.data_dir) as process:
        (recovered,) = records(process, "recoverCluster")
        assert recovered["target"] == f"{before} after record {recovered['number'] - 1}"
