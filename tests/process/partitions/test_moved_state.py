"""A tenant's live executions, keys, values and dead letters keep working after it has moved."""

import contextlib
import json
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from itertools import cycle, pairwise

import pytest

from node.features.partitions.tenant_files.background import PURGES_FILE
from node.identity.master_keys import VARIABLE, new_key_text
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.partitions import create_partition, move_tenant, request
from tests.waiting import eventually


def workflow(*steps, **settings):
    nodes = [{"id": f"s{number}", **step} for number, step in enumerate(steps)]
    edges = [
        {"source": a["id"], "target": b["id"]}
        | ({"sourceHandle": "received"} if a["type"] == "wait_signal" else {})
        for a, b in pairwise(nodes)
    ]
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
    options, env = (
        ["--load", "tests.process.partitions.gated_steps"],
        {VARIABLE: new_key_text(os.urandom(32))},
    )
    with running_cluster(directory, voters=1, options=options, env=env) as cluster:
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

    def executions(self, query):
        return self.call("GET", f"/v1/executions?limit=200&{query}")["executions"]

    @contextlib.contextmanager
    def moving(self, first):
        """Move the tenant back and forth for the duration of the block, starting with the partition `first`."""

        def move():
            for to in cycle(sorted(("eu", "default"), key=lambda name: name != first)):
                move_tenant(self._node, self.name, to)
                if stop.is_set():
                    return

        stop = threading.Event()
        with ThreadPoolExecutor(1) as threads:
            moves = threads.submit(move)
            try:
                yield
            finally:
                stop.set()
            moves.result()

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


def test_a_backfill_of_workflows_with_sub_workflows_runs_each_time_once(node):
    archive = Tenant(node, "archive")
    archive.call("PUT", "/v1/schedules/daily", {"workflow": "parent", "when": {"cron": "0 12 * * *"}})
    archive.call(
        "POST", "/v1/schedules/daily/backfills", {"from": "2020-01-01", "to": "2020-01-31", "max": 4}
    )
    eventually(lambda: archive.executions("workflow=child"), timeout_s=30, what="the first runs")
    move_tenant(node, "archive", "eu")

    def finished():
        for child in archive.executions("workflow=child&status=waiting"):
            request(node, "POST", f"/v1/executions/{child['id']}/signals/go", {}, tenant="archive")
        [backfill] = archive.call("GET", "/v1/schedules/daily/backfills")["items"]
        return backfill["completed"] >= 30 and backfill["status"] == "done" and backfill

    with archive.moving("default"):
        backfill = eventually(finished, timeout_s=120, every_s=0.2)
    assert (backfill["started"], backfill["completed"], backfill["failed"]) == (30, 30, 0)
    assert [each["status"] for each in archive.executions("")] == ["completed"] * 60


def test_a_migration_waits_for_a_step_that_still_runs_in_the_source(node, tmp_path):
    bank = Tenant(node, "bank")
    bank.call("PUT", "/v1/secrets/TOKEN", {"value": "secret"})
    write, last = {"type": "gated_write", "data": {"folder": str(tmp_path)}}, WORKFLOWS["quick"]["nodes"][0]
    bank.call("POST", "/v1/workflows", {"id": "loan", "workflow": workflow(SIGNAL, write, SIGNAL)})
    batch = bank.call("POST", "/v1/executions:batch", {"executions": [{"workflow_id": "loan"}] * 100})
    busy = batch["executions"][0]["id"]
    bank.call("POST", f"/v1/executions/{busy}/signals/go", {})
    newer = workflow(SIGNAL, write, SIGNAL, last | {"id": "s3"})
    bank.call("POST", "/v1/workflows", {"id": "loan", "workflow": newer})
    try:
        eventually((tmp_path / "runs").exists, timeout_s=30)
        path = "/v1/workflows/loan/migrations"
        path += "/" + bank.call("POST", path, {"from": 1, "to": 2})["id"]
        bank.call("POST", "/v1/tenants/bank/move", {"to": "eu"})
        eventually(lambda: bank.call("GET", "/v1/tenants/bank")["partition"] == "eu", timeout_s=60)
        eventually(lambda: bank.call("GET", path)["moved"] == 99, timeout_s=60)
        assert bank.call("GET", path)["held"] == 1
    finally:
        (tmp_path / "go").touch()
    bank.wait_for(path, "completed")
    move_tenant(node, "bank", "eu")
    assert [bank.call("GET", path)[name] for name in ("total", "moved", "refused")] == [100, 100, 0]
    bank.call("POST", f"/v1/executions/{busy}/signals/go", {})
    bank.wait_for(f"/v1/executions/{busy}", "completed")
    assert bank.call("GET", f"/v1/executions/{busy}")["final_output"] == 2
    assert (tmp_path / "runs").read_text() == "run\n"


@pytest.mark.parametrize(
    ("step", "status"),
    [
        ({"type": "expression", "data": {"expression": "2"}}, "completed"),
        ({"type": "fail", "data": {"message": "no"}}, "turned_back"),
    ],
)
def test_a_canary_release_reaches_its_verdict(node, step, status):
    shop, path = Tenant(node, f"canary-{status}"), "/v1/workflows/quick/release"
    shop.call("POST", "/v1/workflows", {"id": "quick", "workflow": workflow(step), "hold": True})
    shop.call("POST", path, {"version": 2, "steps": [50], "every_s": 1, "min": 20})
    shop.start("quick", wait_s=20)
    move_tenant(node, shop.name, "eu")

    def verdict():
        shop.call("POST", "/v1/executions:batch", {"executions": [{"workflow_id": "quick"}] * 8})
        found = shop.call("GET", "/v1/workflows/quick/labels")["release"]["status"]
        return found != "running" and found

    with shop.moving("default"):
        assert eventually(verdict, timeout_s=120, every_s=0.2) == status


def test_bulk_changes_reach_every_dead_letter_once(node):
    queue = Tenant(node, "queue")
    queue.call("POST", "/v1/executions:batch", {"executions": [{"workflow_id": "broken"}] * 100})

    def change(action):
        def count():
            return queue.call("POST", "/v1/dead-letters:purge", {"all": True, "dry_run": True})["matched"]

        eventually(lambda: count() == 100, timeout_s=60)
        body = {"all": True, "resend_unknown": True} if action == "redrive" else {"all": True}
        result = queue.call("POST", f"/v1/dead-letters:{action}", body)
        assert (result["matched"], result["done"]) == (100, 100)

    with queue.moving("eu"):
        for _ in range(30):
            change("redrive")
            if queue.call("GET", "/v1/tenants/queue")["epoch"] >= 2:
                break
        change("purge")
    assert [each["status"] for each in queue.executions("workflow=broken")] == ["failed"] * 100
