"""A partition that is overloaded, damaged, deleted or without quorum does not affect the others."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.partitions import create_partition, move_tenant, partition_view, request
from tests.waiting import eventually

OPTIONS = ("--slots", "2", "--load", "tests.process.workers.timed_steps")
TENANTS = {"default": "default", "eu": "shop", "us": "store"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("isolation"), voters=3, options=OPTIONS) as cluster:
        for name in ("eu", "us"):
            create_partition(cluster.nodes["v0"], name, voters=3)
            move_tenant(cluster.nodes["v0"], TENANTS[name], name)
        yield cluster


def start(node, partition, *, seconds=0, wait_s=20):
    workflow = {
        "language": 2,
        "nodes": [{"id": "t", "type": "take", "data": {"seconds": seconds}}],
        "edges": [],
    }
    body = {"workflow": workflow, "wait_s": wait_s}
    return request(node, "POST", "/v1/executions", body, tenant=TENANTS[partition])


def check_runs(nodes, *partitions):
    for node in nodes:
        for partition in partitions:
            status, view = start(node, partition)
            assert (status, view.get("status")) == (200, "completed"), view


def status_of(node, partition):
    return request(node, "GET", "/v1/status", partition=partition)[1]


def runners(cluster, partition):
    return [len(status_of(node, partition)["runners"]["runner_pids"]) for node in cluster.alive()]


def test_a_partition_with_a_backlog_borrows_the_slots_and_blocks_no_other(cluster):
    first = cluster.nodes["v0"]
    assert runners(cluster, "eu") == [0, 0, 0]
    ids = [start(first, "eu", seconds=200, wait_s=0)[1]["id"] for _ in range(60)]
    eventually(lambda: runners(cluster, "eu") == [2, 2, 2], timeout_s=30, what="eu has all slots")
    eventually(lambda: runners(cluster, "default") == [1, 1, 1], what="default has one runner on each node")
    check_runs(cluster.alive(), "default", "us")
    for id in ids:
        request(first, "POST", f"/v1/executions/{id}/terminate", {}, tenant="shop")


def test_deleting_a_partition_ends_its_requests_and_frees_its_files(cluster):
    first = cluster.nodes["v0"]

    def open_files():
        folders = [f"/proc/{node.pid}/fd" for node in cluster.alive()]
        return [os.path.realpath(f"{folder}/{name}") for folder in folders for name in os.listdir(folder)]

    def ask_until_gone(node):
        statuses = []
        while 404 not in statuses:
            statuses.append(request(node, "GET", "/v1/cluster/members", partition="spare", timeout_s=20)[0])
            asking.set()
        return statuses

    create_partition(first, "spare", voters=3)
    assert any("spare." in path for path in open_files())
    asking = threading.Event()
    with ThreadPoolExecutor(3) as threads:
        results = threads.map(ask_until_gone, cluster.alive())
        assert asking.wait(20)
        first.request("DELETE", "/v1/cluster/partitions/spare")
        assert {status for statuses in results for status in statuses} <= {200, 404, 503}
    eventually(lambda: not any("spare." in path for path in open_files()), what="no open file")
    eventually(lambda: not list(cluster.directory.glob("*/partitions/spare.*")), what="no folder")


def test_a_damaged_partition_without_quorum_stops_no_other_and_recovers(cluster):
    first, *damaged = cluster.nodes.values()
    logs = [next(node.data_dir.glob("partitions/eu.*/raft")) for node in damaged]
    for node, log in zip(damaged, logs, strict=True):
        assert node.stop() == 0
        log.rename(log.with_name("lost"))
        node.start()
        assert node.wait_event("partitions.failed")["partition"] == "eu"
    assert start(damaged[0], "eu")[0] == 503
    eventually(lambda: not status_of(first, "eu")["ready"], timeout_s=30, what="eu is not ready")
    check_runs(cluster.alive(), "default", "us")
    assert [request(node, "GET", "/readyz")[0] for node in cluster.alive()] == [200] * 3
    for log in logs:
        log.with_name("lost").rename(log)
    eventually(lambda: partition_view(first, "eu").get("voters_live") == 3, timeout_s=90, what="eu is back")
    for node in damaged:
        eventually(lambda node=node: status_of(node, "eu").get("ready"), timeout_s=90, what="eu is ready")
    check_runs(cluster.alive(), "eu")


def test_every_partition_has_a_leader_right_after_a_graceful_stop(cluster):
    name = cluster.name_of(partition_view(cluster.nodes["v0"], "us")["leader_id"])
    other = next(node for each, node in cluster.nodes.items() if each != name)
    assert cluster.nodes[name].stop() == 0
    for partition in TENANTS:
        assert status_of(other, partition)["raft"]["leader_id"] not in (None, cluster.ids[name])
    cluster.nodes[name].start()


def test_a_node_that_stops_while_it_creates_a_partition_joins_it_after_a_restart(cluster):
    first, last = cluster.nodes["v0"], cluster.nodes["v2"]
    first.request("POST", "/v1/cluster/partitions", {"name": "late"})
    assert last.stop() == 0
    last.start()
    eventually(
        lambda: partition_view(first, "late").get("voters_live") == 3, timeout_s=90, what="three voters"
    )
