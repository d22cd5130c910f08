"""A cluster of the last release is assigned regions, one restart at a time, and then gets a witness."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.schema.feature_levels import LEVEL_0_23
from tests.process.upgrade.test_rolling_upgrade import (
    LONG_RUN,
    OPTIONS,
    RATE_PAUSE_S,
    Release,
    level,
    order,
    upgrade,
)
from tests.process.upgrade.test_rolling_upgrade import release as release
from tests.support.nodes.cluster_load import Load, check_logs
from tests.support.nodes.cluster_process import Cluster
from tests.waiting import eventually

pytestmark = [pytest.mark.timeout(480), LONG_RUN]


def test_a_cluster_works_while_it_is_upgraded_and_given_regions(tmp_path: Path, release: Release) -> None:
    cluster = Cluster(tmp_path)

    def restart_in(name: str, region: str) -> None:
        node = cluster.nodes[name]
        assert node.stop() == 0
        node.options = (*node.options, "--region", region)
        upgrade(node).start()
        cluster.wait_formed(voters=3, up=3)
        load.wait_started(len(load.acknowledged) + 20)

    try:
        for name in ("v0", "v1", "v2"):
            release.run(cluster.add(name, options=OPTIONS, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        with Load(cluster, order, executions=1_000_000, clients=1, pause_s=4 * RATE_PAUSE_S) as load:
            restart_in("v2", "us")
            restart_in("v1", "eu")
            restart_in("v0", "eu")
            load.stop()
            assert {view.status for view in load.finish().values()} == {"completed"}
            load.check_ended_once()
        witness = cluster.add("ap", options=("--region", "ap", "--role", "witness"))
        assert level(witness)[0] >= LEVEL_0_23
        eventually(
            lambda: witness.request("GET", "/v1/regions")["survives_any_loss"], what="any region may be lost"
        )
        check_logs(cluster)
    finally:
        cluster.close()
