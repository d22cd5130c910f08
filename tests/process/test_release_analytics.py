"""Analytics beside a release that has none, and what a release has stored of it."""

from __future__ import annotations

import pytest

from tests.cluster_process import Cluster
from tests.features.analytics.hands import QUICK, ask, rows
from tests.node_process import NodeProcess
from tests.process.test_upgrade import (
    LONG_RUN,
    OPTIONS,
    VERSIONS,
    WHEELS,
    first_and_newest,
    hand_over,
    upgrade,
    version,
)
from tests.process.test_upgrade import release as release
from tests.waiting import eventually
from thaiyyal.errors import ApiError

pytestmark = pytest.mark.timeout(180)

WITHOUT = WHEELS[VERSIONS.index("0.14.0")]
NODES = "SELECT count(*), count(node) FROM steps"
OCCUPIED = "SELECT count(*) - count(lost), sum(occupied['slots']) > 0 FROM steps"


def has(node, sql, expected):
    eventually(lambda: rows(node, sql) == expected, what=f"{sql}: {expected}")


@pytest.mark.parametrize(
    "release", [WITHOUT, pytest.param(WHEELS[0], marks=LONG_RUN)], ids=version, indirect=True
)
def test_the_history_of_a_release_without_analytics_is_taken_over(tmp_path, release):
    node = release.run(NodeProcess(tmp_path / "data", *OPTIONS)).start()
    try:
        with node.client() as client:
            for _ in range(3):
                client.run(QUICK)
        assert node.stop() == 0
        has(upgrade(node).start(), NODES, [[3, 0]])
        with node.client() as client:
            eventually(lambda: client.analytics.put_query("q", "SELECT 1"), what="the level")
            client.run(QUICK)
        has(node, NODES, [[4, 1]])
        assert ask(node, NODES)["gaps"] == []
    finally:
        node.kill()


@LONG_RUN
@pytest.mark.parametrize("release", [WITHOUT], ids=version, indirect=True)
def test_upgraded_nodes_answer_beside_earlier_voters_and_goals_wait_for_the_last_one(tmp_path, release):
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "v2", "w0"):
            (release.run if name in ("v0", "v1") else upgrade)(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=4)
        with cluster.nodes["w0"].client() as client:
            client.register_workflow(QUICK, workflow_id="quick")
            hand_over(cluster, "v2")
            client.run(workflow_id="quick")
            has(cluster.nodes["w0"], NODES, [[1, 0]])
            assert [rows(cluster.nodes["w0"], NODES) for _ in range(5)] == [[[1, 0]]] * 5
            with pytest.raises(ApiError, match="feature level 13"):
                client.analytics.put_goal("quick", share=0.9)
            hand_over(cluster, "v0")
            client.run(workflow_id="quick")
            has(cluster.nodes["v2"], NODES, [[2, 0]])
            has(cluster.nodes["w0"], NODES, [[2, 0]])
    finally:
        cluster.close()


@pytest.mark.parametrize(
    "release", first_and_newest(WHEELS[WHEELS.index(WITHOUT) + 1 :]), ids=version, indirect=True
)
def test_rows_that_only_the_tables_have_and_goals_and_queries_open(tmp_path, release, request):
    node = release.run(NodeProcess(tmp_path / "data", *OPTIONS, "--limit", "history_keep_max=1")).start()
    try:
        with node.client() as client:
            client.register_workflow(QUICK, workflow_id="quick")
            eventually(lambda: client.analytics.put_query("q", NODES), what="the level")
            client.analytics.put_goal("quick", share=0.9)
            for count in (1, 2, 3):
                client.run(workflow_id="quick")
                has(node, NODES, [[count, count]])
        node.kill()
        has(upgrade(node).start(), NODES, [[3, 3]])
        with node.client() as client:
            assert client.analytics.query("q")["sql"] == NODES
            assert client.analytics.goal("quick")["standing"]["met"] == 3
            uncounted = 3 if request.node.callspec.id == "0.15.0" else 0
            eventually(
                lambda: client.run(workflow_id="quick") and rows(node, OCCUPIED) == [[uncounted, True]],
                what="slots",
            )
    finally:
        node.kill()
