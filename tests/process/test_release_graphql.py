"""GraphQL beside a release that has none, and what a release has stored of it."""

from __future__ import annotations

import pytest

from node.coordinator.state.levels import LEVEL
from tests.cluster_process import Cluster
from tests.features.graphql.hands import QUICK
from tests.node_process import NodeProcess
from tests.process.test_upgrade import (
    LONG_RUN,
    OPTIONS,
    VERSIONS,
    WHEELS,
    first_and_newest,
    hand_over,
    level,
    upgrade,
    version,
)
from tests.process.test_upgrade import release as release
from tests.waiting import eventually
from thaiyyal import SyncClient
from thaiyyal.errors import ApiError

pytestmark = pytest.mark.timeout(180)

PAGE = "{ executions(first: 2, after: $after) { edges { cursor node { id workflow { id } steps { id } } } } }"


@LONG_RUN
@pytest.mark.parametrize("release", [WHEELS[VERSIONS.index("0.13.0")]], ids=version, indirect=True)
def test_queries_work_under_an_earlier_leader_and_what_it_would_not_know_waits_for_the_last_node(
    tmp_path, release
):
    cluster = Cluster(tmp_path, options=OPTIONS)
    try:
        for name in ("v0", "v1", "v2"):
            (release.run if name == "v0" else upgrade)(cluster.add(name, start=False)).start()
            cluster.note(name)
        cluster.wait_formed(voters=3, up=3)
        old, new = cluster.nodes["v0"], cluster.nodes["v2"]
        with new.client() as client:
            client.register_workflow(QUICK, workflow_id="quick")
            start = 'mutation { startExecution(workflowId: "quick", waitS: 20) { id } }'
            for leader in ("v0", "v2"):
                hand_over(cluster, leader)
                ids = [client.graphql(start).whole()["startExecution"]["id"] for _ in range(3)][::-1]
                edges = client.graphql(f"query($after: String) {PAGE}").whole()["executions"]["edges"]
                assert edges[1]["node"] == {
                    "id": ids[1],
                    "workflow": {"id": "quick"},
                    "steps": [{"id": "one"}],
                }
                rest = client.graphql(f"query($after: String) {PAGE}", {"after": edges[0]["cursor"]}).whole()
                assert [each["node"]["id"] for each in rest["executions"]["edges"]] == ids[1:]
                for too_early in (
                    lambda: client.graphql("{ changesCursor }"),
                    lambda: next(client.subscribe("subscription { changes { cursor } }")),
                    lambda: client.access.put_document("{ __typename }"),
                    lambda: client.access.create_token("wall", documents_only=True),
                ):
                    with pytest.raises(ApiError, match="feature level 12"):
                        too_early()
            assert old.stop() == 0
            upgrade(old).start()
            eventually(lambda: level(new)[0] == LEVEL, what="the level rises")
            eventually(lambda: client.graphql("{ changesCursor }").whole(), timeout_s=10, what="a cursor")
            assert client.access.put_document("{ __typename }").id
    finally:
        cluster.close()


@pytest.mark.parametrize(
    "release", first_and_newest(WHEELS[VERSIONS.index("0.14.0") :]), ids=version, indirect=True
)
def test_a_token_for_documents_runs_its_document_and_still_nothing_else(tmp_path, release):
    node = release.run(NodeProcess(tmp_path / "data", "--slots", "1")).start()
    try:
        with node.client() as client:
            document = client.access.put_document("{ whoAmI { role } }")
            token = client.access.create_token("wall", role="viewer", documents_only=True)
        node.kill()
        with SyncClient(upgrade(node).start().address, token=token.text) as wall:
            assert wall.graphql(document_id=document.id).whole() == {"whoAmI": {"role": "VIEWER"}}
            with pytest.raises(ApiError, match="forbidden"):
                wall.graphql("{ __typename }")
    finally:
        node.kill()
