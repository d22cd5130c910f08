"""A tenant's work runs in its own partition, through any node."""

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.partitions import create_partition, move_tenant, partition_view, request
from tests.waiting import eventually

WORKFLOW = {"nodes": [{"id": "n", "type": "number", "data": {"value": 7}}], "edges": []}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("partitions"), voters=3, workers=1) as cluster:
        first = cluster.nodes["v0"]
        create_partition(first, "eu", voters=3)
        move_tenant(first, "shop", "eu")
        yield cluster


def run(node, tenant):
    status, view = request(
        node, "POST", "/v1/executions", {"workflow": WORKFLOW, "wait_s": 20}, tenant=tenant
    )
    assert (status, view.get("status")) == (200, "completed"), view
    return view["id"]


def test_every_node_serves_the_tenant_from_its_partition(cluster):
    before = partition_view(cluster.nodes["v0"], "default")["commit_index"]
    ids = [run(node, "shop") for node in cluster.nodes.values() for _ in range(5)]
    for node in cluster.nodes.values():
        listed = request(node, "GET", "/v1/executions", tenant="shop")[1]["executions"]
        assert set(ids) <= {each["id"] for each in listed}
    assert partition_view(cluster.nodes["v0"], "default")["commit_index"] - before < len(ids)


def test_the_partition_survives_the_loss_of_its_leader_and_a_restart(cluster):
    id = run(cluster.nodes["w0"], "shop")
    name = cluster.name_of(partition_view(cluster.nodes["w0"], "eu")["leader_id"])
    cluster.nodes[name].kill()
    run(cluster.nodes["w0"], "shop")
    cluster.nodes[name].start()
    assert request(cluster.nodes[name], "GET", f"/v1/executions/{id}", tenant="shop")[0] == 200


def test_a_deleted_partition_leaves_no_files(cluster):
    first = cluster.nodes["v0"]
    create_partition(first, "spare", voters=3)
    assert request(first, "DELETE", "/v1/cluster/partitions/eu")[0] == 409
    assert request(first, "DELETE", "/v1/cluster/partitions/default")[0] == 409
    first.request("DELETE", "/v1/cluster/partitions/spare")
    eventually(lambda: not list(cluster.directory.glob("*/**/partitions/spare.*")), timeout_s=20)
