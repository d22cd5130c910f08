"""A cluster of the last release gains a partition, and is then upgraded node by node, with no failed request."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.coordinator.state.feature_levels import LEVEL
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
from tests.support.nodes.partitions import create_partition, move_tenant, partition_view, request
from tests.waiting import eventually

pytestmark = [pytest.mark.timeout(480), LONG_RUN]

WORKFLOW = {"language": 1, "nodes": [{"id": "n", "type": "number", "data": {"value": 7}}], "edges": []}


def test_a_cluster_works_while_it_gains_a_partition_and_is_upgraded(tmp_path: Path, release: Release) -> None:
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "v2"):
            release.run(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        first = cluster.nodes["v0"]

        def is_upgraded() -> bool:
            return level(first)[0] == partition_view(first, "eu").get("feature_level") == LEVEL

        def check_tenant_works() -> None:
            body = {"workflow": WORKFLOW, "wait_s": 20}
            for node in cluster.nodes.values():
                assert (
                    request(node, "POST", "/v1/executions", body, tenant="shop")[1]["status"] == "completed"
                )

        eventually(lambda: level(first)[0] == level(first)[1], what="the feature level of the release")
        with Load(cluster, order, executions=1_000_000, clients=1, pause_s=4 * RATE_PAUSE_S) as load:
            create_partition(first, "eu", voters=3)
            move_tenant(first, "shop", "eu")
            for node in cluster.nodes.values():
                assert node.stop() == 0
                upgrade(node).start()
                cluster.wait_formed(voters=3, up=3)
                eventually(lambda: partition_view(first, "eu").get("voters_live") == 3, what="three voters")
                load.wait_started(len(load.acknowledged) + 20)
                check_tenant_works()
            eventually(is_upgraded, what="the new feature level in both partitions")
            move_tenant(first, "shop", "default")
            check_tenant_works()
            load.stop()
            assert {view.status for view in load.finish().values()} == {"completed"}
            assert not [call.error for call in load.calls if call.error]
            load.check_ended_once()
        check_logs(cluster)
    finally:
        cluster.close()
