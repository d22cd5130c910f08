"""Tests that the cluster check predicts what a real start does, on nodes with different options.

- v0 leads and serves the queue `default`, without `--allow-http`.
- w0 serves `net` and `both`. It may call public addresses, and has neither the master key nor openpyxl.
- w1 serves `near` and `both`. It may call localhost, and is the only node with the step type `rare`.
"""

from __future__ import annotations

import json
import os
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.embedded_node import run_cli
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import SyncClient
from thaiyyal.errors import ApiError
from thaiyyal.models import ExecutionFailed

pytestmark = pytest.mark.shard("cluster")

STEP = 'from thaiyyal import step_type\n\n@step_type("{}", effect="read")\ndef step():\n    return 1\n'
Json = dict[str, Any]


class CountingHandler(BaseHTTPRequestHandler):
    asked = 0

    def do_GET(self) -> None:
        CountingHandler.asked += 1
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), CountingHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, url: str) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("checks")
    (folder / "common_steps.py").write_text(STEP.format("common"))
    (folder / "rare_steps.py").write_text(STEP.format("rare"))
    (folder / "no_excel.py").write_text('import sys\nsys.modules["openpyxl"] = None\n')
    shop = {"base_url": f"{url}/v1", "headers": {"X-Key": "{{ secrets.KEPT }}"}}
    lost = {"base_url": url, "headers": {"X-Key": "{{ secrets.LOST }}"}}
    (folder / "clients.json").write_text(json.dumps({"shop": shop, "lost": lost}))
    key = folder / "key"
    key.write_text(run_cli("cluster", "encryption", "create-key").stdout)
    key.chmod(0o600)
    path = os.pathsep.join([str(folder), os.environ.get("PYTHONPATH", "")])
    nodes = Cluster(folder, options=("--slots", "1"), env={"PYTHONPATH": path})
    with_key, common = f"--master-key-file {key}", "--load common_steps"
    try:
        nodes.add("v0", options=f"--queues default {with_key} {common}".split())
        nodes.add("w0", options=["--queues", "net,both", "--allow-http", "--load", "no_excel"])
        near = f"--allow-http --allow-localhost --http-clients {folder / 'clients.json'} --labels gpu=yes"
        nodes.add("w1", options=f"--queues near,both {near} {with_key} {common} --load rare_steps".split())
        nodes.wait_formed(voters=1, up=3)
        with nodes.client() as client:
            client.set_secret("KEPT", "very-secret")
            child = one_step("number", value=1) | {"inputs": {"size": {"required": True, "choices": ["S"]}}}
            client.register_workflow(child, workflow_id="child")
            client.register_workflow(one_step("http", url=url), workflow_id="caller")
        yield nodes
    finally:
        nodes.close()


@pytest.fixture
def client(cluster: Cluster) -> Iterator[SyncClient]:
    with cluster.nodes["v0"].client() as made:
        yield made


def one_step(type: str, queue: str | None = None, labels: Json | None = None, **data: Any) -> Json:
    policy = {"queue": queue, "labels": labels, "retry": {"max_attempts": 1}}
    return {"language": 2, "nodes": [{"id": "a", "type": type, "data": data, "policy": policy}]}


def after(first: Json, second: Json) -> Json:
    nodes = [first["nodes"][0], second["nodes"][0] | {"id": "b"}]
    return {"language": 2, "nodes": nodes, "edges": [{"source": "a", "target": "b"}]}


def obstacles(client: SyncClient, workflow: Json) -> list[tuple[str, str]]:
    answer = client.validate(workflow, cluster=True)
    assert answer["valid"], answer
    assert answer["runs"] == (not answer["obstacles"])
    return [(found["path"].removeprefix("nodes[0]."), found["code"]) for found in answer["obstacles"]]


SECRET = {"X-Key": "is {{ secrets.KEPT }}"}
ROWS = one_step("expression", expression="[{a: 1}]")


@pytest.mark.parametrize(
    "workflow",
    [
        one_step("http", "near", {"gpu": "yes", "prefer:ssd": "yes"}, url="URL/a", headers=SECRET),
        one_step("http", "near", client="shop", url="/orders/{{ 1 }}"),
        one_step("http", "near", url="{{ 'URL' }}/a"),
        one_step("common", "near"),
        one_step("rare", "near") | {"language": 1},
        one_step("sub_workflow", workflow_id="child", inputs={"size": "S"}),
        after(ROWS, one_step("format", output_type="EXCEL")),
    ],
)
def test_a_workflow_without_obstacles_runs(client: SyncClient, url: str, workflow: Json) -> None:
    workflow = json.loads(json.dumps(workflow).replace("URL", url))
    asked = CountingHandler.asked
    assert obstacles(client, workflow) == []
    assert CountingHandler.asked == asked
    assert client.run(workflow, timeout_s=30).error is None


@pytest.mark.parametrize(
    ("workflow", "path", "code"),
    [
        (one_step("http", url="{{ 'URL' }}"), "data.url", "http_not_allowed"),
        (one_step("http", "net", url="URL"), "data.url", "url_refused"),
        (one_step("http", "net", url="URL") | {"language": 1}, "data.url", "url_refused"),
        (one_step("http", "net", url="URL/{{ 1 }}"), "data.url", "url_refused"),
        (one_step("http", "near", url="orders"), "data.url", "url_refused"),
        (one_step("http", "near", client="shop", url="../x"), "data.url", "url_refused"),
        (one_step("http", "near", client="shpo", url="/"), "data.client", "http_client_unknown"),
        (one_step("http", "near", client="lost", url="/"), "data.client", "secret_missing"),
        (one_step("http", "near", url="URL", query={"k": "{{ secrets.X }}"}), "data.query.k", "secret_missing"),
        (one_step("http", "net", url="{{ 'URL' }}", headers=SECRET), "data.headers.X-Key", "key_missing"),
        (one_step("common", "net"), "type", "module_missing"),
        (one_step("task", "net", step="common"), "data.step", "module_missing"),
        (after(one_step("common"), one_step("number", "net", value=1)), "type", "module_missing"),
        (after(ROWS, one_step("format", "net", output_type="excel")), "nodes[1].data.output_type", "extra_missing"),
        (one_step("sub_workflow", workflow_id="nobody"), "data.workflow_id", "workflow_missing"),
        (one_step("sub_workflow", workflow_id="child", version=2), "data.version", "workflow_missing"),
        (one_step("sub_workflow", workflow_id="child@test"), "data.workflow_id", "workflow_missing"),
        (one_step("sub_workflow", workflow_id="child@1", version=2), "data.workflow_id", "workflow_missing"),
        (one_step("sub_workflow", workflow_id="child@1", inputs={}), "data.inputs", "inputs_invalid"),
        (one_step("sub_workflow", workflow_id="child", inputs={}), "data.inputs", "inputs_invalid"),
        (one_step("sub_workflow", workflow_id="child", inputs={"size": "M"}), "data.inputs.size", "inputs_invalid"),
        (one_step("sub_workflow", workflow_id="caller"), "data.workflow_id", "http_not_allowed"),
    ],
)  # fmt: skip
def test_a_reported_obstacle_makes_a_real_run_fail(
    client: SyncClient, url: str, workflow: Json, path: str, code: str
) -> None:
    workflow = json.loads(json.dumps(workflow).replace("URL", url))
    assert obstacles(client, workflow) == [(path, code)]
    assert "obstacles" not in client.validate(workflow)
    with pytest.raises(ExecutionFailed, check=transcribed()):
        client.run(workflow, timeout_s=30)


def test_a_missing_failure_handler_is_an_obstacle(client: SyncClient) -> None:
    workflow = one_step("number", value=1) | {"policy": {"on_failure": "nobody"}}
    assert obstacles(client, workflow) == [("policy.on_failure", "workflow_missing")]


def waits_for(client: SyncClient, workflow: Json, code: str) -> None:
    id = client.start(workflow).id

    def waits() -> bool:
        why = client.why(id)
        assert code in [each["code"] for each in why["reasons"]], why
        return True

    eventually(waits, what=code)
    client.cancel(id)


@pytest.mark.parametrize(
    ("workflow", "path"),
    [
        (one_step("number", "gpu", value=1), "policy.queue"),
        (one_step("number", "net", {"gpu": "yes"}, value=1), "policy.labels"),
    ],
)
def test_a_step_that_no_worker_takes_waits(client: SyncClient, workflow: Json, path: str) -> None:
    assert obstacles(client, workflow) == [(path, "no_worker")]
    waits_for(client, workflow, "no_worker")


def test_a_paused_queue_or_worker_is_an_obstacle_until_it_is_resumed(
    cluster: Cluster, client: SyncClient
) -> None:
    workflow = one_step("number", "net", value=1)
    client.pause_queue("net")
    assert obstacles(client, workflow) == [("policy.queue", "queue_paused")]
    waits_for(client, workflow, "queue_paused")
    client.pause_queue("net", on=False)
    pause = f"/v1/cluster/members/{cluster.ids['w0']}/pause"
    cluster.nodes["v0"].request("POST", pause, {})
    assert obstacles(client, workflow) == [("policy.queue", "workers_paused")]
    eventually(lambda: ("net", 0) in [(q["name"], q["slots"]) for q in client.queues()], what="no slots")
    waits_for(client, workflow, "workers_paused")
    cluster.nodes["v0"].request("POST", pause, {"on": False})
    assert obstacles(client, workflow) == []


def test_the_module_check_is_the_same_whichever_node_gets_the_request(cluster: Cluster) -> None:
    with cluster.nodes["w0"].client() as lacking, cluster.nodes["w1"].client() as having:
        assert not lacking.validate(one_step("common"))["valid"]
        assert obstacles(lacking, one_step("common")) == []
        assert lacking.run(one_step("common"), timeout_s=30).error is None
        assert having.validate(one_step("rare", "near"))["valid"]
        # The leader must load the module too.
        assert obstacles(having, one_step("rare", "near")) == [("type", "module_missing")]
        with pytest.raises(ApiError, match="rare"):
            having.start(one_step("rare", "near"))


def test_a_tenant_sees_only_its_own_resources_and_no_node_names(
    cluster: Cluster, client: SyncClient, url: str
) -> None:
    workflow = after(
        one_step("http", "both", url=url, headers=SECRET), one_step("sub_workflow", workflow_id="child")
    )
    told = client.validate(workflow, cluster=True)["obstacles"][0]
    assert told["message"] == transcribed(cluster.ids["w0"], "2")
    assert "--allow-localhost" in told["advice"]
    token = client.access.create_token("viewer", role="viewer", tenant="other").text
    with SyncClient(cluster.nodes["w1"].address, token=token) as other:
        answer = other.validate(workflow, cluster=True)
        codes = [found["code"] for found in answer["obstacles"]]
        assert codes == ["forbidden", "url_refused", "secret_missing", "workflow_missing"]
        assert not [id for id in cluster.ids.values() if id in json.dumps(answer)]
        with pytest.raises(ApiError, check=transcribed()):
            other.start(workflow)


def test_a_node_without_the_key_is_an_obstacle_for_a_tenant_with_encrypted_values(
    cluster: Cluster, client: SyncClient
) -> None:
    cluster.nodes["v0"].request("POST", "/v1/encryption/data-keys", {"tenant": "sealed"})
    token = client.access.create_token("sealed", role="admin", tenant="sealed").text
    with SyncClient(cluster.nodes["v0"].address, token=token) as encrypted_client:
        assert obstacles(encrypted_client, one_step("number", "near", value=1)) == []
        assert encrypted_client.run(one_step("number", "near", value=1), timeout_s=30).final_output == 1
        assert obstacles(encrypted_client, one_step("number", "net", value=1)) == [("", "key_missing")]
        with pytest.raises(ExecutionFailed, check=transcribed()):
            encrypted_client.run(one_step("number", "net", value=1), timeout_s=30)


def test_a_policy_that_denies_the_start_is_an_obstacle(cluster: Cluster, client: SyncClient) -> None:
    token = client.access.create_token("ruled", role="admin", tenant="ruled").text
    workflow = one_step("sub_workflow", workflow_id="payout")
    with SyncClient(cluster.nodes["v0"].address, token=token) as ruled:
        ruled.register_workflow(one_step("number", value=1), workflow_id="payout")
        assert obstacles(ruled, workflow) == []
        ruled.access.put_rules(
            '@id("no") forbid (principal, action == Action::"executions:start", resource == Workflow::"payout");'
        )
        assert obstacles(ruled, workflow) == [("data.workflow_id", "forbidden")]
        with pytest.raises(ApiError, check=transcribed()):
            ruled.start(workflow)


def test_all_errors_are_reported_at_once_with_their_fields_and_positions(client: SyncClient) -> None:
    cases = [{"when": "true", "output_path": "x"}, {"when": "1 + * 2", "output_path": "y"}]
    steps = [
        one_step("set", values={"fine": "{{ 1 }}", "total": "ä {{  1 + * }}", "list": ["{{ 1"]}),
        one_step("switch", cases=cases),
        one_step("set", values={"x": "{{ 1 + node.nobody }}"}),
    ]
    nodes = [step["nodes"][0] | {"id": id} for step, id in zip(steps, "abc", strict=True)]
    edges = [{"source": "a", "target": "z"}, {"source": "b", "target": "c", "sourceHandle": "x"}]
    workflow = {"language": 2, "nodes": nodes, "edges": edges}
    problems = client.validate(workflow, cluster=True)["problems"]
    assert [(found["path"], found.get("position")) for found in problems] == [
        ("nodes[0].data.values.total", 10),
        ("nodes[0].data.values.list[0]", 0),
        ("nodes[1].data.cases[1].when", 4),
        ("edges[0].target", None),
        ("nodes[2].data.values.x", 7),
    ]
    plain = [found["path"] for found in client.validate(workflow)["problems"]]
    assert plain == ["nodes[0].data.values", "nodes[1].data.cases", "edges[0].target"]
    assert obstacles(client, {"language": 2}) == []
    assert not client.validate(json.dumps(one_step("set", values={"\ud800": "{{"})), cluster=True)["runs"]
    half = client.validate(after(one_step("set"), one_step("number", "gpu", value=1)), cluster=True)
    assert (len(half["problems"]), len(half["obstacles"])) == (1, 1)


def test_the_command_prints_each_obstacle_with_its_line(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "flow.yaml"
    file.write_text(
        "language: 2\nnodes:\n- id: a\n  type: number\n  data: {value: 1}\n  policy: {queue: gpu}\n"
    )
    assert run_cli("validate", str(file)).returncode == 0
    result = run_cli("validate", "--cluster", "-n", cluster.nodes["v0"].address, str(file))
    assert result.returncode == 1
    told = " ".join(result.stdout.split())
    assert told == transcribed(":6:19", "nodes[0].policy.queue", "gpu")
