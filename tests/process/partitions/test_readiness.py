"""A node is ready as long as one of its partitions has a leader."""

from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.partitions import create_partition, move_tenant, request
from tests.waiting import eventually

DISTANT = ("us0", "us1", "ap0")
WORKFLOW = {"nodes": [{"id": "n", "type": "number", "data": {"value": 7}}], "edges": []}


def test_a_node_restarts_and_serves_its_partition_while_default_has_no_quorum(tmp_path):
    cluster = Cluster(tmp_path, options=("--slots", "1"))
    try:
        for name in ("eu0", "us0", "us1", "ap0", "eu1", "eu2"):
            cluster.add(name, options=("--region", name[:2]))
        first, last = cluster.nodes["eu0"], cluster.nodes["eu2"]
        cluster.wait_formed(voters=5, up=6)
        eventually(
            lambda: all(cluster.members()[name]["vote"] == "voter" for name in DISTANT),
            timeout_s=40,
            what="their votes",
        )
        create_partition(first, "eu", voters=3, within=["eu"])
        move_tenant(first, "shop", "eu")
        for name in DISTANT:
            cluster.nodes[name].kill()
        assert last.stop() == 0
        last.start()
        eventually(
            lambda: not request(last, "GET", "/v1/status")[1].get("ready"),
            timeout_s=30,
            what="default is not ready",
        )
        assert request(last, "GET", "/readyz")[0] == 200
        body = {"workflow": WORKFLOW, "wait_s": 20}
        assert request(last, "POST", "/v1/executions", body, tenant="shop")[1].get("status") == "completed"
        for name in ("eu0", "eu1"):
            cluster.nodes[name].kill()
        eventually(lambda: request(last, "GET", "/readyz")[0] == 503, timeout_s=30, what="not ready")
        assert request(last, "GET", "/healthz")[0] == 200
    finally:
        cluster.close()
