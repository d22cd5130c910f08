"""Tests a three-node cluster whose leader runs out of disk space."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.system.small_disk import fill, mounted

pytestmark = pytest.mark.timeout(300)

NUMBER = {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}]}


def test_no_start_fails_while_leadership_moves_from_a_full_disk(tmp_path: Path) -> None:
    with mounted("192m") as disk:
        (disk / "data").mkdir(mode=0o700)
        (tmp_path / "v0").symlink_to(disk / "data")
        with running_cluster(tmp_path, voters=3, options=("--slots", "1")) as cluster:
            full = cluster.nodes["v0"]
            assert cluster.leader() is full, "it has founded the cluster"
            fill(disk)
            with cluster.client() as client:
                started = []
                while cluster.leader() is full:
                    started.append(client.start(NUMBER).id)
                assert started
                for id in started:
                    assert client.wait(id, timeout_s=20).status == "completed"
