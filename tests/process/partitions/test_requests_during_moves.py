"""Requests, streams and running steps continue while their tenant moves."""

import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from urllib.request import Request, urlopen

import pytest

from node.identity.master_keys import new_key_text
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.partitions import create_partition, move_tenant, request
from tests.waiting import eventually

QUICK = {
    "language": 2,
    "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1"}}],
    "edges": [],
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    options = ["--load", "tests.process.partitions.gated_steps"]
    env = {"THAIYYAL_MASTER_KEY": new_key_text(b"k" * 32)}
    with running_cluster(
        tmp_path_factory.mktemp("moves"), voters=3, workers=1, options=options, env=env
    ) as cluster:
        create_partition(cluster.nodes["v0"], "eu", voters=3)
        yield cluster


def call(node, tenant, method, path, body=None, **options):
    status, response = request(node, method, path, body, tenant=tenant, timeout_s=90, **options)
    assert status < 300, f"{method} {path}: {response}"
    return response


def stream(node, tenant, path, body=None):
    headers = {"X-Thaiyyal-Tenant": tenant, "Accept": "text/event-stream", "Content-Type": "application/json"}
    return urlopen(Request(node.address + path, body and json.dumps(body).encode(), headers), timeout=90)


def messages(response):
    return (json.loads(line[5:]) for line in response if line.startswith(b"data:"))


def test_no_request_fails_and_nothing_starts_twice(cluster):
    first, nodes, stop = cluster.nodes["v0"], list(cluster.nodes.values()), threading.Event()
    call(first, "busy", "POST", "/v1/workflows", {"id": "quick", "workflow": QUICK})
    hook = (
        "/v1/hooks/"
        + call(first, "busy", "PUT", "/v1/webhooks/h", {"workflow": "quick", "inputs": {}})["url"].partition(
            "/v1/hooks/"
        )[2]
    )
    start = {"workflow_id": "quick"}

    def waiting_start(node, number):
        view = call(node, "busy", "POST", "/v1/executions", start | {"wait_s": 60})
        assert view["status"] == "completed"
        return [view["id"]]

    def start_and_read(node, number):
        id = call(node, "busy", "POST", "/v1/executions", start)["id"]
        query = {"query": f'{{ execution(id: "{id}") {{ id }} }}'}
        assert call(node, "busy", "POST", "/v1/graphql", query)["data"] == {"execution": {"id": id}}
        assert call(node, "busy", "GET", f"/v1/executions/{id}?wait_s=60")["status"] == "completed"
        return [id]

    def batch(node, number):
        views = call(node, "busy", "POST", "/v1/executions:batch", {"executions": [start] * 3})["executions"]
        return [view["id"] for view in views]

    def webhook(node, number):
        return [call(node, None, "POST", hook, {})["execution_id"]]

    def write(node, number):
        call(node, "busy", "PUT", f"/v1/kv/k{number}", {"value": 1, "if_revision": 0})
        call(node, "busy", "DELETE", f"/v1/kv/k{number}")
        name = call(node, "busy", "PUT", "/v1/payloads", [number])["payload"]
        assert call(node, "busy", "GET", f"/v1/payloads/{name}") == [number]
        return []

    def repeat(work):
        turns = itertools.takewhile(lambda _: not stop.wait(0.02), enumerate(itertools.cycle(nodes)))
        return [id for number, node in turns for id in work(node, number)]

    with ThreadPoolExecutor(5) as pool:
        clients = [
            pool.submit(repeat, each) for each in (waiting_start, start_and_read, batch, webhook, write)
        ]
        try:
            for target in ("eu", "default", "eu"):
                move_tenant(first, "busy", target)
        finally:
            stop.set()
        ids = [id for client in clients for id in client.result()]

    page = call(first, "busy", "GET", "/v1/executions?limit=5")
    listed = [each["id"] for each in page["executions"]]
    move_tenant(first, "busy", "default")
    while page["cursor"]:
        page = call(first, "busy", "GET", f"/v1/executions?limit=200&cursor={page['cursor']}")
        listed += [each["id"] for each in page["executions"]]
    assert sorted(listed) == sorted(ids)


def test_a_running_write_and_those_who_wait_for_it_continue(cluster, tmp_path):
    node = cluster.nodes["w0"]
    call(node, "slow", "PUT", "/v1/secrets/TOKEN", {"value": "secret"})
    step = {"id": "a", "type": "gated_write", "data": {"folder": str(tmp_path)}}
    size = {"id": "b", "type": "expression", "data": {"expression": "input.length"}}
    workflow = {"language": 2, "nodes": [step, size], "edges": [{"source": "a", "target": "b"}]}
    with ThreadPoolExecutor(1) as pool:
        try:
            waiting = pool.submit(
                call, node, "slow", "POST", "/v1/executions", {"workflow": workflow, "wait_s": 60}
            )
            eventually(lambda: (tmp_path / "runs").exists() or waiting.done(), timeout_s=30)
            assert not waiting.done(), waiting.result()
            [id] = [each["id"] for each in call(node, "slow", "GET", "/v1/executions")["executions"]]
            events = stream(node, "slow", f"/v1/executions/{id}/events")
            lines = stream(node, "slow", f"/v1/executions/{id}/logs/live")
            emitted = stream(node, "slow", f"/v1/executions/{id}/stream")
            changes = stream(node, "slow", "/v1/graphql", {"query": "subscription { changes { missed } }"})
            call(node, "slow", "POST", "/v1/tenants/slow/move", {"to": "eu"})
            eventually(
                lambda: call(node, "slow", "GET", "/v1/tenants/slow")["partition"] == "eu", timeout_s=60
            )
            assert call(node, "slow", "GET", f"/v1/executions/{id}")["status"] == "running"
            # The source has not seen this quota and accepts the result, so the target must accept it too.
            call(node, "default", "PUT", "/v1/access/quotas/slow", {"payload_bytes_max": 1})
        finally:
            (tmp_path / "go").touch()
        view = waiting.result()
    assert (view["id"], view["status"], view["final_output"]) == (id, "completed", 100_000)
    assert (tmp_path / "runs").read_text() == "run\n"
    with events, lines, emitted, changes:
        history = call(node, "slow", "GET", f"/v1/executions/{id}/history")["events"]
        assert [each["seq"] for each in messages(events)] == [each["seq"] for each in history]
        assert [each.get("text") for each in messages(lines)] == ["before", "after", None]
        assert list(messages(emitted))[1:-1] == ["before", "after"]
        assert any(each["data"]["changes"]["missed"] for each in messages(changes))
    move_tenant(node, "slow", "eu")
    eventually(
        lambda: len(call(node, "slow", "GET", f"/v1/executions/{id}/logs")["lines"]) == 2, timeout_s=30
    )
