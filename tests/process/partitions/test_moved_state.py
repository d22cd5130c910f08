"""A tenant's live executions, keys, values and dead letters keep working after it has moved."""

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.partitions import create_partition, move_tenant, request
from tests.waiting import eventually


def workflow(*steps, **settings):
    nodes = [{"id": f"s{number}", **step} for number, step in enumerate(steps)]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in zip(nodes, nodes[1:], strict=False)]
    return {"language": 2, "nodes": nodes, "edges": edges, **settings}


SIGNAL = {"type": "wait_signal", "data": {"name": "go", "timeout": "720h"}}
WORKFLOWS = {
    "customer": workflow(SIGNAL, policy={"key": "inputs.customer"}),
    "child": workflow(SIGNAL),
    "parent": workflow({"type": "sub_workflow", "data": {"workflow_id": "child"}}),
    "broken": workflow(
        {"type": "fail", "data": {"message": "no"}, "policy": {"on_exhausted": "dead_letter"}}
    ),
    "quick": workflow({"type": "expression", "data": {"expression": "1 + 1"}}),
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("moved-state"), voters=1, workers=0) as cluster:
        create_partition(cluster.nodes["v0"], "eu", voters=1)
        yield cluster


def test_the_state_of_a_tenant_works_after_moves_in_both_directions_and_a_restart(cluster):
    node = cluster.nodes["v0"]

    def call(method, path, body=None, *, tenant="shop", **options):
        status, response = request(node, method, path, body, tenant=tenant, **options)
        assert status < 300, response
        return response

    def start(name, key, **body):
        return call(
            "POST", "/v1/executions", {"workflow_id": name, **body}, headers={"Idempotency-Key": key}
        )["id"]

    def wait_until_completed(id):
        eventually(
            lambda: call("GET", f"/v1/executions/{id}")["status"] == "completed", what=f"the end of {id}"
        )

    def letters():
        return [each["id"] for each in call("GET", "/v1/dead-letters")["dead_letters"]]

    for name, definition in WORKFLOWS.items():
        call("POST", "/v1/workflows", {"id": name, "workflow": definition})
    finished = start("quick", "finished", wait_s=20)
    customers = [start("customer", f"c{n}", inputs={"customer": f"c{n}"}) for n in range(3)]
    parent = start("parent", "parent")
    start("broken", "first")
    [letter] = eventually(letters, what="a dead letter")
    first_write = {"headers": {"Idempotency-Key": "put"}}
    revision = call("PUT", "/v1/kv/cursor", {"value": 1}, **first_write)["revision"]
    call("PUT", "/v1/secrets/TOKEN", {"value": "secret"})
    eventually(
        lambda: call("GET", "/v1/status")["engine"]["executions_sleeping"] >= 3, what="sleeping executions"
    )

    move_tenant(node, "shop", "eu")

    assert start("quick", "finished", wait_s=20) == finished
    assert call("PUT", "/v1/kv/cursor", {"value": 1}, **first_write)["revision"] == revision
    assert call("PUT", "/v1/kv/cursor", {"value": 2, "if_revision": revision})["revision"] > revision
    call("POST", "/v1/executions/customer%2Fc0/signals/go", {})
    wait_until_completed(customers[0])
    start("broken", "second")
    eventually(lambda: len(letters()) == 2, what="a second dead letter")
    in_eu = letters()
    assert in_eu[1] == letter

    move_tenant(node, "shop", "default")
    node.kill()
    node.start()

    assert letters() == in_eu
    call("DELETE", f"/v1/dead-letters/{letter}")
    assert [each["name"] for each in call("GET", "/v1/secrets")["secrets"]] == ["TOKEN"]
    [child] = call("GET", "/v1/executions?workflow_id=child")["executions"]
    for id in (child["id"], customers[1]):
        call("POST", f"/v1/executions/{id}/signals/go", {})
    for id in (parent, customers[1]):
        wait_until_completed(id)
        last = call("GET", f"/v1/executions/{id}/history")["events"][-1]["seq"]
        call("GET", f"/v1/executions/{id}/at/{last}")
    assert request(node, "GET", "/v1/status", partition="eu")[1]["engine"]["executions_live"] == 0
