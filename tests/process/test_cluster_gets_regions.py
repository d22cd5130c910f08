"""A cluster of the last release without regions gets them, one restart after the other, and then a witness."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.coordinator.state.levels import REGIONS_LEVEL
from tests.cluster_load import Load, check_logs
from tests.cluster_process import Cluster
from tests.process.test_upgrade import (
    LONG_RUN,
    OPTIONS,
    RATE_PAUSE_S,
    VERSIONS,
    WHEELS,
    Release,
    hand_over,
    level,
    order,
    upgrade,
)
from tests.process.test_upgrade import release as release
from tests.waiting import eventually

pytestmark = [pytest.mark.timeout(480), LONG_RUN]


@pytest.mark.parametrize("release", [WHEELS[VERSIONS.index("0.20.0")]], indirect=True)
def test_it_works_meanwhile_and_a_witness_is_refused_until_the_last_node_is_upgraded(
    tmp_path: Path, release: Release
) -> None:
    cluster = Cluster(tmp_path)

    def restart_in(name: str, region: str) -> None:
        node = cluster.nodes[name]
        assert node.stop() == 0
        node.options = (*node.options, "--region", region)
        upgrade(node).start()
        cluster.wait_formed(voters=3, up=3)
        load.wait_started(len(load.acknowledged) + 20)

    def join_through(name: str) -> None:
        options = list(witness.options)
        options[options.index("--join") + 1] = cluster.cluster_address(cluster.nodes[name])
        witness.options = tuple(options)

    try:
        for name in ("v0", "v1", "v2"):
            release.run(cluster.add(name, options=OPTIONS, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        witness = cluster.add("ap", options=("--region", "ap", "--role", "witness"), start=False)
        del cluster.nodes["ap"]  # no client asks it
        with Load(cluster, order, executions=1_000_000, clients=1, pause_s=4 * RATE_PAUSE_S) as load:
            restart_in("v2", "us")
            for leader, door in (("v0", "v0"), ("v0", "v2"), ("v2", "v2")):
                hand_over(cluster, leader)
                join_through(door)
                witness.launch()
                assert witness.wait() == 2, (leader, door)
                assert "all members are of release 0.21 or newer" in witness.log_text(), (leader, door)
            restart_in("v1", "eu")
            restart_in("v0", "eu")
            load.stop()
            assert {view.status for view in load.finish().values()} == {"completed"}
            load.check_ended_once()
        cluster.nodes["ap"] = witness.start()  # its token, which is good for one node, was not spent
        cluster.note("ap")
        assert level(witness)[0] >= REGIONS_LEVEL
        eventually(
            lambda: witness.request("GET", "/v1/regions")["survives_any_loss"], what="any region may be lost"
        )
        check_logs(cluster)
    finally:
        cluster.close()
