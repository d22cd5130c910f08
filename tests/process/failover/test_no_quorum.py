"""Tests what the last voter reports after quorum is lost. It must not pass checks that it cannot verify.

Earlier tests on the same cluster cover tenant access and nodes that leave.
"""

from __future__ import annotations

import json
import re
import urllib.request
from collections.abc import Iterator

import pytest

from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess, run_cli
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import ApiError, SyncClient

pytestmark = pytest.mark.timeout(240)
NUMBER = {"nodes": [{"id": "n", "type": "number", "data": {"value": 7}}]}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("quorum"), voters=3, workers=1) as running:
        yield running


def stale(node: NodeProcess, path: str) -> tuple[dict[str, object], dict[str, str]]:
    with urllib.request.urlopen(f"{node.address}{path}?consistency=stale", timeout=10) as answer:
        return json.load(answer), dict(answer.headers)


def test_every_node_accepts_the_same_tokens_and_isolates_tenants(cluster: Cluster) -> None:
    worker, leader = cluster.nodes["w0"], cluster.leader()
    follower = next(node for name, node in cluster.nodes.items() if name[0] == "v" and node is not leader)
    with worker.client() as admin, pytest.raises(ApiError, check=transcribed()):
        admin.access.create_token("shop", role="author", tenant="shop")
    with follower.client() as admin:
        tokens = {
            name: admin.access.create_token(name, role="author", tenant=name) for name in ("shop", "bank")
        }
    with SyncClient(follower.address, token=tokens["shop"].text) as shop:
        done = shop.run(NUMBER, timeout_s=60)
        for node in (worker, follower, leader):
            with SyncClient(node.address, token=tokens["bank"].text) as bank:
                assert bank.list().executions == ()
                with pytest.raises(ApiError) as refused:
                    bank.history(done.id)
                assert refused.value.code == "not_found"
        with follower.client() as admin:
            admin.access.revoke_token(tokens["shop"].id)

        def refused_now() -> bool:
            try:
                shop.list()
            except ApiError as error:
                return error.status == 401
            return False

        eventually(refused_now, timeout_s=20, what="the revoked token is refused")


def test_nodes_exit_after_leaving(cluster: Cluster) -> None:
    spare = cluster.add("v3")
    follower = next(
        node
        for name, node in cluster.nodes.items()
        if name[0] == "v" and node not in (cluster.leader(), spare)
    )
    for node in (cluster.nodes["w0"], follower):
        name = node.data_dir.name
        done = run_cli("cluster", "leave", "--yes", node=node)
        assert done.returncode == 0, done.stderr
        assert node.wait() == 0
        del cluster.nodes[name]
        assert cluster.ids[name] not in {member["id"] for member in cluster.members().values()}
    cluster.wait_formed(voters=3, up=3, timeout_s=60)


def test_the_last_voter_reports_its_local_view(cluster: Cluster) -> None:
    left = next(node for node in cluster.alive() if node is not cluster.leader())
    started = left.request("POST", "/v1/executions", {"workflow": NUMBER, "wait_s": 20})
    eventually(
        lambda: stale(left, f"/v1/executions/{started['id']}")[0]["status"] == "completed",
        timeout_s=10,
        what="the replica has followed",
    )
    name = left.data_dir.name
    gone = [node for node in cluster.alive() if node is not left]
    for node in gone:
        node.kill()
    eventually(lambda: cluster.view(left)["leader_id"] is None, what="it knows of no leader", every_s=0.3)

    page, headers = stale(left, "/v1/executions")
    assert started["id"] in [item["id"] for item in page["executions"]]  # type: ignore[attr-defined]
    assert float(headers["X-Age-Seconds"]) >= 0
    one, headers = stale(left, f"/v1/executions/{started['id']}")
    assert one["status"] == "completed"
    assert int(headers["X-Applied-Index"]) > 0

    def others() -> set[str]:
        return {member["status"] for known, member in cluster.members(left).items() if known != name}

    assert "up" not in others()
    eventually(lambda: others() == {"down"}, timeout_s=30, what="gossip has noticed", every_s=0.3)
    status = run_cli("status", node=left)
    assert status.returncode == 0
    assert re.search(rf"\d+ s\b.*{cluster.ids[name]}\b.*\b1\b.*\b3\b.*\b2\b", status.stdout)
    assert "version" in status.stdout
    waits = left.wait_event("node.waits")
    assert waits["about"] == "voters"
    voters = [node for node in gone if node.data_dir.name.startswith("v")]
    assert all(cluster.cluster_address(node) in waits["msg"] for node in voters)
    assert waits["what_to_type"] == f"thaiyyal-node cluster recover --single --data-dir {left.data_dir}"
    doctor = run_cli("doctor", "--json", node=left)
    assert doctor.returncode == 1
    findings = {finding["check"]: finding for finding in json.loads(doctor.stdout)["findings"]}
    assert findings["leader"]["verdict"] == "fail"
    assert findings["nodes"]["verdict"] == "warn"
    for check in ("stuck executions", "rescued attempts", "replication", "queues", "clocks"):
        assert findings[check]["verdict"] == "unknown", findings[check]
