"""A cluster runs 32 partitions, and they survive a restart of all nodes."""

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.partitions import move_tenant, partition_view, request
from tests.waiting import eventually

WORKFLOW = {"nodes": [{"id": "n", "type": "number", "data": {"value": 7}}], "edges": []}
NAMES = [f"p{number}" for number in range(32)]


@pytest.mark.timeout(400)
def test_32_partitions_work_and_survive_a_restart_of_all_nodes(tmp_path):
    def run(node, tenant):
        status, view = request(
            node, "POST", "/v1/executions", {"workflow": WORKFLOW, "wait_s": 25}, tenant=tenant
        )
        assert (status, view.get("status")) == (200, "completed"), view
        return view["id"]

    with running_cluster(tmp_path, voters=3, options=("--slots", "1")) as cluster:
        first, second, third = cluster.nodes.values()
        for name in NAMES:
            first.request("POST", "/v1/cluster/partitions", {"name": name})
        for name in NAMES:
            eventually(lambda name=name: partition_view(first, name).get("voters_live") == 3, timeout_s=90)
            move_tenant(first, f"in-{name}", name)
        ids = {name: run(second, f"in-{name}") for name in NAMES}
        first.kill()
        second.kill()
        assert third.stop() == 0
        for node in cluster.nodes.values():
            node.launch()
        for node in cluster.nodes.values():
            node.wait_event("node.ready")
        for name, id in ids.items():
            assert request(third, "GET", f"/v1/executions/{id}", tenant=f"in-{name}")[0] == 200
        run(first, f"in-{NAMES[-1]}")
        assert not [
            each for node in cluster.alive() for each in node.events() if each["event"] == "partitions.failed"
        ]
