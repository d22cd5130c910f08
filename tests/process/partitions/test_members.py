"""Tests that partitions are spread over the nodes, and that member operations consider all of them."""

import contextlib

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.partitions import create_partition, move_tenant, partition_view, request
from tests.waiting import eventually

MARKER = "MARKER-OF-SHOP"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("members"), options=("--home-after", "5")) as cluster:
        create_partition(cluster.nodes["v0"], "p", voters=3)
        yield cluster


def voters(cluster, partition):
    members = request(cluster.nodes["v0"], "GET", "/v1/cluster/members", partition=partition)[1]["members"]
    return {cluster.name_of(each["id"]) for each in members if each["vote"] in ("leader", "voter")}


def has_marker(node):
    """Return whether a file of the partition `p` contains the marker."""
    for path in node.data_dir.glob("partitions/p.*/**/*"):
        with contextlib.suppress(OSError):
            if MARKER.encode() in path.read_bytes():
                return True
    return False


def test_a_partition_whose_founder_dies_is_explained_and_can_be_deleted(cluster):
    first = cluster.nodes["v0"]
    leaders = {partition_view(first, name)["leader_id"] for name in ("default", "p")}
    [founder] = [node for name, node in cluster.nodes.items() if cluster.ids[name] not in leaders]
    cluster.pause(founder)
    first.request("POST", "/v1/cluster/partitions", {"name": "q"})
    founder.kill()

    def is_explained():
        listed = request(first, "GET", "/v1/cluster/partitions")[1]["partitions"]
        return any("partitions delete q" in (each["problem"] or "") for each in listed)

    eventually(is_explained, timeout_s=60)
    assert request(first, "DELETE", "/v1/cluster/partitions/q?force=true")[0] == 204
    founder.start()
    eventually(lambda: partition_view(first, "p").get("voters_live") == 3, timeout_s=30, every_s=0.2)


def test_leadership_is_transferred_in_the_named_partition(cluster):
    first = cluster.nodes["v0"]
    before = {name: partition_view(first, name)["leader_id"] for name in ("default", "p")}
    assert before["default"] != before["p"]
    assert eventually(lambda: request(first, "POST", "/v1/cluster/leadership", {}, partition="p")[0] == 200)
    term = partition_view(first, "p")["term"]
    assert term > 1
    assert eventually(lambda: request(first, "POST", "/v1/cluster/leadership", {"partition": "p"})[0] == 200)
    assert partition_view(first, "p")["term"] > term
    assert partition_view(first, "default")["leader_id"] == before["default"]


def test_a_new_node_takes_a_vote_and_gives_it_back_before_it_leaves(cluster):
    first = cluster.nodes["v0"]
    move_tenant(first, "shop", "p")
    assert request(first, "PUT", "/v1/kv/note", {"value": MARKER}, tenant="shop")[0] < 300
    joined = cluster.add("v3")
    eventually(lambda: "v3" in (found := voters(cluster, "p")) and len(found) == 3, timeout_s=90, every_s=0.3)
    assert voters(cluster, "default") == {"v0", "v1", "v2"}

    # The former voter receives no log any more, but must erase a tenant that leaves.
    [former] = cluster.nodes.keys() - voters(cluster, "p")
    eventually(lambda: has_marker(cluster.nodes[former]))
    move_tenant(first, "shop", "default")
    eventually(lambda: not any(map(has_marker, cluster.nodes.values())), timeout_s=90, every_s=0.5)

    other = cluster.nodes[min(voters(cluster, "p") - {"v0", "v3"})]
    other.kill()
    path = f"/v1/cluster/members/{cluster.ids['v3']}"
    eventually(lambda: partition_view(first, "p").get("voters_live") == 2, timeout_s=30, every_s=0.2)
    status, problem = request(first, "DELETE", f"{path}?force=true")
    assert (status, "partition p" in problem["detail"]) == (409, True)
    other.start()

    assert not first.request("POST", f"{path}/drain", {"give_up_vote": True})["drained"]
    joined.request("POST", "/v1/cluster/leave", {})
    assert joined.process.wait(90) == 0
    assert voters(cluster, "p") == {"v0", "v1", "v2"}
