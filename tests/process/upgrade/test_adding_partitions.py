"""A cluster of the last release is upgraded node by node, and then gains a partition, with no failed request."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.feature_levels import LEVEL_0_23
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
from tests.support.nodes.partitions import create_partition, move_tenant, request
from tests.waiting import eventually

pytestmark = [pytest.mark.timeout(480), LONG_RUN]

WORKFLOW = {"nodes": [{"id": "n", "type": "number", "data": {"value": 7}}], "edges": []}


def test_a_cluster_works_while_it_is_upgraded_and_gains_a_partition(tmp_path: Path, release: Release) -> None:
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "v2"):
            release.run(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        last, *others = cluster.nodes.values()
        with Load(cluster, order, executions=1_000_000, clients=1, pause_s=4 * RATE_PAUSE_S) as load:
            for node in (*others, last):
                if node is last:  # One node of the old release is enough to refuse a partition.
                    assert request(others[0], "POST", "/v1/cluster/partitions", {"name": "eu"})[0] == 409
                assert node.stop() == 0
                upgrade(node).start()
                cluster.wait_formed(voters=3, up=3)
                load.wait_started(len(load.acknowledged) + 20)
            eventually(lambda: level(last)[0] >= LEVEL_0_23, what="the new cluster feature level")
            create_partition(last, "eu", voters=3)
            move_tenant(last, "shop", "eu")
            for node in cluster.nodes.values():
                body = {"workflow": WORKFLOW, "wait_s": 20}
                assert (
                    request(node, "POST", "/v1/executions", body, tenant="shop")[1]["status"] == "completed"
                )
            load.wait_started(len(load.acknowledged) + 20)
            load.stop()
            assert {view.status for view in load.finish().values()} == {"completed"}
            assert not [call.error for call in load.calls if call.error]
            load.check_ended_once()
        check_logs(cluster)
    finally:
        cluster.close()
