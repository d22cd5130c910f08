"""A tenant's live executions, keys, values and dead letters keep working after it has moved."""

import json
import os
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from node.features.partitions.tenant_files.background import PURGES_FILE
from node.identity.master_keys import VARIABLE, new_key_text
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.partitions import create_partition, move_tenant, request
from tests.waiting import eventually


def workflow(*steps, **settings):
    nodes = [{"id": f"s{number}", **step} for number, step in enumerate(steps)]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(nodes)]
    return {"language": 2, "nodes": nodes, "edges": edges, **settings}


SIGNAL = {"type": "wait_signal", "data": {"name": "go", "timeout": "720h"}}
PERSONAL = {"subject": "inputs.email", "inputs": {"email": {"class": "personal"}}}
WORKFLOWS = {
    "personal": workflow(SIGNAL, **PERSONAL),
    "customer": workflow(SIGNAL, policy={"key": "inputs.customer"}),
    "child": workflow(SIGNAL),
    "parent": workflow({"type": "sub_workflow", "data": {"workflow_id": "child"}}),
    "broken": workflow(
        {"type": "fail", "data": {"message": "no"}, "policy": {"on_exhausted": "dead_letter"}}
    ),
    "quick": workflow({"type": "expression", "data": {"expression": "1 + 1"}}),
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    directory = tmp_path_factory.mktemp("moved-state")
    with running_cluster(directory, voters=1, env={VARIABLE: new_key_text(os.urandom(32))}) as cluster:
        create_partition(cluster.nodes["v0"], "eu", voters=1)
        yield cluster.nodes["v0"]


class Tenant:
    """Sends the requests of one tenant, which has all `WORKFLOWS`."""

    def __init__(self, node, name):
        self._node, self.name = node, name
        for id, definition in WORKFLOWS.items():
            self.call("POST", "/v1/workflows", {"id": id, "workflow": definition})

    def call(self, method, path, body=None, *, key=None):
        headers = {"Idempotency-Key": key} if key else None
        status, response = request(self._node, method, path, body, tenant=self.name, headers=headers)
        assert status < 300, response
        return response

    def start(self, workflow_id, key=None, **body):
        return self.call("POST", "/v1/executions", {"workflow_id": workflow_id, **body}, key=key)["id"]

    def wait_for(self, path, status):
        eventually(
            lambda: self.call("GET", path)["status"] == status, timeout_s=60, what=f"{path} is {status}"
        )

    def dead_letters(self):
        return [each["id"] for each in self.call("GET", "/v1/dead-letters")["dead_letters"]]


def test_the_state_of_a_tenant_works_after_moves_in_both_directions_and_a_restart(node):
    shop = Tenant(node, "shop")
    finished = shop.start("quick", "finished", wait_s=20)
    customers = [shop.start("customer", inputs={"customer": f"c{n}"}) for n in range(3)]
    parent = shop.start("parent")
    shop.start("broken")
    [letter] = eventually(shop.dead_letters, what="a dead letter")
    revision = shop.call("PUT", "/v1/kv/cursor", {"value": 1}, key="put")["revision"]
    shop.call("PUT", "/v1/secrets/TOKEN", {"value": "secret"})
    eventually(lambda: shop.call("GET", "/v1/status")["engine"]["executions_sleeping"] >= 3, what="sleep")

    move_tenant(node, "shop", "eu")

    assert shop.start("quick", "finished", wait_s=20) == finished
    assert shop.call("PUT", "/v1/kv/cursor", {"value": 1}, key="put")["revision"] == revision
    assert shop.call("PUT", "/v1/kv/cursor", {"value": 2, "if_revision": revision})["revision"] > revision
    shop.call("POST", "/v1/executions/customer%2Fc0/signals/go", {})
    shop.wait_for(f"/v1/executions/{customers[0]}", "completed")
    shop.start("broken")
    eventually(lambda: len(shop.dead_letters()) == 2, what="a second dead letter")
    letters = shop.dead_letters()
    assert letters[1] == letter

    move_tenant(node, "shop", "default")
    node.kill()
    node.start()

    assert shop.dead_letters() == letters
    shop.call("POST", f"/v1/dead-letters/{letter}/purge", {})
    assert [each["name"] for each in shop.call("GET", "/v1/secrets")["secrets"]] == ["TOKEN"]
    [child] = shop.call("GET", "/v1/executions?workflow=child")["executions"]
    for id in (child["id"], customers[1]):
        shop.call("POST", f"/v1/executions/{id}/signals/go", {})
    for id in (parent, customers[1]):
        shop.wait_for(f"/v1/executions/{id}", "completed")
        last = shop.call("GET", f"/v1/executions/{id}/history")["events"][-1]["seq"]
        shop.call("GET", f"/v1/executions/{id}/at/{last}")
    assert request(node, "GET", "/v1/status", partition="eu")[1]["engine"]["executions_live"] == 0


def test_a_legal_hold_blocks_an_erasure_in_the_target_until_it_is_released(node):
    clinic, email = Tenant(node, "clinic"), "ann@example.org"
    id = clinic.start("personal", inputs={"email": email})
    clinic.call("PUT", "/v1/data/holds/case", {"subject": email, "why": "court"})
    erasure = clinic.call("POST", "/v1/data/erasures", {"subject": email, "why": "asked", "now": True})["id"]

    move_tenant(node, "clinic", "eu")

    assert clinic.call("GET", f"/v1/data/erasures/{erasure}")["status"] not in ("scrubbing", "done")
    clinic.call("DELETE", "/v1/data/holds/case")
    clinic.wait_for(f"/v1/data/erasures/{erasure}", "done")
    assert email not in str(clinic.call("GET", f"/v1/executions/{id}"))
    assert clinic.call("GET", f"/v1/executions/{id}")["status"] == "terminated"


def test_an_erasure_and_a_scrub_wait_until_the_source_has_erased_its_copy(node):
    bank, email, obstacle = Tenant(node, "bank"), "bob@example.org", node.data_dir / PURGES_FILE
    bank.start("personal", inputs={"email": email})
    obstacle.unlink(missing_ok=True)
    obstacle.mkdir()  # The source cannot record the end of its scrub.
    try:
        move_tenant(node, "bank", "eu")
        erasure = bank.call("POST", "/v1/data/erasures", {"subject": email, "why": "asked", "now": True})[
            "id"
        ]
        for path in (f"/v1/data/erasures/{erasure}", "/v1/data:scrub"):
            eventually(
                lambda path=path: (
                    [each["names"] for each in bank.call("GET", path)["waits_for"]] == [["default"]]
                ),
                timeout_s=60,
            )
    finally:
        obstacle.rmdir()
    bank.wait_for(f"/v1/data/erasures/{erasure}", "done")
    assert "bank" in json.loads(obstacle.read_bytes())


def test_a_schedule_that_was_set_in_the_source_starts_once_in_the_target(node):
    reports, due = Tenant(node, "reports"), datetime.now(UTC) + timedelta(seconds=6)
    when = {"at": due.strftime("%Y-%m-%dT%H:%M:%S"), "zone": "UTC"}
    reports.call("PUT", "/v1/schedules/once", {"workflow": "quick", "when": when})

    move_tenant(node, "reports", "eu")

    eventually(lambda: reports.call("GET", "/v1/executions")["executions"], timeout_s=30, what="the run")
    move_tenant(node, "reports", "default")
    [run] = reports.call("GET", "/v1/executions")["executions"]
    assert datetime.fromisoformat(run["created_at"]) > due - timedelta(seconds=1.1)
