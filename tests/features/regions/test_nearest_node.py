"""Tests requests to the nearest node of a real multi-region cluster, first intact and then with us-east cut off.

The short run has one voter per region. The soak run has a 2-2-1 layout, full latencies and a worker.
"""

from __future__ import annotations

import base64
import json
import os
import threading
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from email.message import Message
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.support.rigs.regions_rig import Node, Rig, regions
from thaiyyal.client import ApiError, RetrySettings, SyncClient

from lab.nodes import wait_until  # isort: skip

pytestmark = pytest.mark.shard("regions")

IS_SOAK = os.environ.get("THAIYYAL_SOAK") == "1"


def one_step(kind: str, **data: Any) -> dict[str, Any]:
    return {"language": 2, "nodes": [{"id": "only", "type": kind, "data": data}], "edges": []}


ECHO = one_step("expression", expression="inputs")
WAITS = one_step("wait_signal", name="go")


class Response(NamedTuple):
    status: int
    headers: Message
    body: Any

    @property
    def allows_local_read(self) -> bool:
        return "X-Applied-Index" in self.headers and "X-Age-Seconds" in self.headers


def send(node: Node, token: str, request: str, body: Any = None, **headers: str) -> Response:
    method, path = request.split()
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    if token:
        named["Authorization"] = f"Bearer {token}"
    data = None if body is None else json.dumps(body).encode()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        answer = opener.open(urllib.request.Request(node.api + path, data, named, method=method), timeout=20)
    except urllib.error.HTTPError as refusal:
        answer = refusal
    with answer:
        content = answer.read()
    is_json = "json" in answer.headers.get("Content-Type", "")
    return Response(answer.status, answer.headers, json.loads(content) if is_json else content.decode())


class World(NamedTuple):
    rig: Rig
    voter: Node
    worker: Node
    """A worker in the soak run; otherwise the voter."""

    def ask(self, node: Node, request: str, body: Any = None, **headers: str) -> Response:
        return send(node, self.rig.token, request, body, **headers)

    def until(self, condition: Callable[[], bool]) -> None:
        wait_until(condition, 30.0, "it has not come about", self.worker)

    def client(self, node: Node, **retry: Any) -> SyncClient:
        return SyncClient(node.api, token=self.rig.token, retry=RetrySettings(**retry))


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    directory: Path = tmp_path_factory.mktemp("nearest")
    (key := directory / "master.key").write_text(base64.b64encode(os.urandom(32)).decode())
    key.chmod(0o600)
    encryption = ("--slots", "1", "--encrypt-payloads", "--master-key-file", str(key))
    how = {"workers": ("us-east",)} if IS_SOAK else {"voters": (1, 1, 1), "round_trips_ms": (20, 30, 40)}
    with regions(directory / "nodes", step_options=encryption, **how) as rig:
        yield World(rig, rig.node("us-east"), rig.node("us-east", -1))


def test_reads_are_served_in_their_region_and_see_its_latest_writes(world: World) -> None:
    leader = world.rig.leader()
    for node in dict.fromkeys((world.voter, world.worker, leader)):
        for version in (1, 2):
            definition = one_step("wait_signal", name=f"go{version}")
            assert (
                world.ask(node, "POST /v1/workflows", {"id": f"w{node.host}", "workflow": definition}).status
                < 300
            )
            shown = world.ask(node, f"GET /v1/workflows/w{node.host}")
            assert (shown.body["version"], shown.allows_local_read) == (version, True)
        id = world.ask(node, "POST /v1/executions", {"workflow": WAITS}).body["id"]
        listed = world.ask(node, "GET /v1/executions")
        assert (listed.body["executions"][0]["id"], listed.allows_local_read) == (id, True)
        world.ask(node, f"POST /v1/executions/{id}/cancel", {})
        found = world.ask(node, f"GET /v1/executions/{id}")
        assert (found.body["status"][:6], found.allows_local_read) == ("cancel", True)
        assert world.ask(node, f"GET /v1/executions/{id}?wait_s=10").body["status"] == "cancelled"
        assert "event: execution_cancelled" in world.ask(node, f"GET /v1/executions/{id}/events").body
        assert not world.ask(node, f"GET /v1/executions/{id}?consistency=strong").allows_local_read
        assert not world.ask(node, "GET /v1/workflows", X_Thaiyyal_Consistency="strong").allows_local_read
        assert world.ask(node, "GET /v1/executions/no-such").status == 404
        world.ask(node, "PUT /v1/kv/k", {"value": node.host})
        assert not world.ask(node, "GET /v1/kv/k").allows_local_read
    assert world.ask(world.worker, "GET /v1/workflows?consistency=stale").status == 400
    assert world.ask(world.worker, "GET /v1/workflows", X_Thaiyyal_Consistency="weak").status == 400


def test_a_cut_off_region_serves_reads_and_rejects_writes_and_its_client_fails_over(world: World) -> None:
    rig, voter, worker = world
    eu = rig.node("eu-west")
    reader = world.ask(eu, "POST /v1/access/tokens", {"name": "r", "role": "viewer"}).body["text"]
    rules = 'forbid (principal, action, resource == Workflow::"hidden") when { context.login_age < 0 };'
    assert world.ask(eu, "PUT /v1/access/rules", {"text": rules}).status == 200
    assert world.ask(eu, "PUT /v1/kv/k", {"value": 0}).status < 300
    big = {"text": "x" * 100_000}
    with world.client(eu) as client:
        ended, waiting = client.run(ECHO, inputs=big), client.start(WAITS)
        classified = client.run(
            ECHO | {"inputs": {"card": {"type": "string", "class": "payment"}}}, inputs={"card": "4242"}
        )
        first = client.start(ECHO, idempotency_key="answer lost", tags={"of": "lost"})
    world.until(lambda: world.ask(worker, f"GET /v1/executions/{first.id}").allows_local_read)
    world.until(lambda: voter.ask("GET", "/v1/status")["payloads"]["missing"] == 0)

    assert world.ask(worker, f"GET /v1/executions/{classified.id}").body["final_output"] == {"card": "4242"}

    seen: list[str] = []

    def follow() -> None:
        with world.client(worker) as follower:
            seen.extend(event.type for event in follower.events(waiting.id))

    def wait() -> None:
        with world.client(voter) as waiter:
            waited.append(waiter.wait(waiting.id, timeout_s=60).status)

    waited: list[str] = []
    threads = [threading.Thread(target=each, daemon=True) for each in (follow, wait)]
    for thread in threads:
        thread.start()
    world.until(lambda: bool(seen))

    rig.cut("us-east")
    with world.client(voter, failback_interval_s=0.2) as client:
        # The request is forwarded to an unreachable leader, so its outcome is unknown.
        started = client.start(ECHO, tags={"of": "cut"})
        assert client.wait(started.id).status == "completed"
        assert [each.id for each in client.list(tag=("of", "cut")).executions] == [started.id]
        world.until(lambda: send(worker, "", "GET /readyz").body["status"] == "reads_only")
        with world.client(worker) as other:
            assert other.start(ECHO, idempotency_key="answer lost", tags={"of": "lost"}).id == first.id
            other.signal(waiting.id, "go")
        for thread in threads:
            thread.join(30)
        assert (seen[-1], seen.count(seen[0]), waited) == ("execution_completed", 1, ["completed"])

        for node in dict.fromkeys((voter, worker)):
            found = send(node, reader, f"GET /v1/executions/{ended.id}")
            assert (found.body["final_output"], found.allows_local_read) == (big, True)
            for path in ("whoami", "workflows", "executions", f"executions/{ended.id}/logs", "statistics"):
                assert send(node, reader, f"GET /v1/{path}").status == 200, path
            query = {"query": f'{{ execution(id: "{ended.id}") {{ status }} }}'}
            assert send(node, reader, "POST /v1/graphql", query, Content_Type="application/json").body["data"]
            masked = send(node, reader, f"GET /v1/executions/{classified.id}")
            assert (masked.status, "4242" in json.dumps(masked.body["final_output"])) == (200, False)
            assert world.ask(node, "GET /v1/kv/k?consistency=stale").allows_local_read
            for request, body in (
                ("POST /v1/executions", {"workflow": ECHO}),
                ("POST /v1/executions", {"workflow": ECHO, "inputs": {"other": "y" * 100_000}}),
                ("POST /v1/executions:batch", {"executions": [{"workflow": ECHO}]}),
                ("PUT /v1/kv/k", {"value": 1}),
                ("GET /v1/kv/k", None),
                (f"GET /v1/executions/{classified.id}", None),  # the access cannot be recorded
                ("GET /v1/access/tokens", None),
                (f"GET /v1/executions/{ended.id}?consistency=strong", None),
                (f"GET /v1/executions/{started.id}", None),
                (f"GET /v1/executions/{started.id[-10:]}", None),
            ):
                status, headers, problem = world.ask(node, request, body)
                assert (status, problem["code"], headers["Retry-After"]) == (503, "unavailable", "1"), request
                assert "us-east" in problem["detail"]
                assert problem["elsewhere"]["region"] == "eu-west"
                assert eu.api in problem["elsewhere"]["addresses"]
            assert send(node, "", "GET /readyz").status == 503
            assert send(node, "", "GET /readyz?reads=1").status == 200
        with (
            world.client(voter, region_failover=False, attempts_max=1) as staying,
            pytest.raises(ApiError) as refused,
        ):
            staying.start(ECHO)
        assert refused.value.region == "eu-west"
        if not IS_SOAK:
            return

        for words in (
            ("executions", "show", ended.id),
            (
                "executions",
                "list",
            ),
            ("executions", "history", ended.id),
            ("workflows", "show", f"w{worker.host}"),
        ):
            done = rig.command(worker, *words)
            assert (done.returncode, "eu-west" in done.stderr) == (0, False), (words, done.stderr)
        for node in (voter, worker):
            node.kill()
        for node in (voter, worker):
            node.launch()

        def reads_again(node: Node) -> bool:
            return send(node, reader, f"GET /v1/executions/{ended.id}").allows_local_read

        world.until(lambda: reads_again(voter) and reads_again(worker))
        assert world.ask(worker, "PUT /v1/kv/k", {"value": 1}).body["elsewhere"]["region"] == "eu-west"
        rig.heal()
        world.until(lambda: client.status()["node_id"] == voter.id)
        assert [each.id for each in client.list(tag=("of", "cut")).executions] == [started.id]
        assert [each.id for each in client.list(tag=("of", "lost")).executions] == [first.id]


@pytest.mark.slow
def test_only_the_cut_off_leader_region_rejects_writes_in_a_partition_or_a_drill(world: World) -> None:
    rig = world.rig
    lost = rig.leader()
    region = "us-east" if lost.region == "eu-west" else "eu-west"
    rig.cut(lost.region)
    with (
        world.client(lost) as left,
        world.client(rig.node(region, -1), attempts_max=1) as during_the_election,
    ):
        assert during_the_election.start(ECHO).id
        assert left.run(ECHO, tags={"of": "deposed"}).status == "completed"
        assert len(left.list(tag=("of", "deposed")).executions) == 1
    assert world.ask(lost, "GET /v1/executions").allows_local_read
    rig.heal()

    def drill_begins() -> bool:
        return world.ask(world.voter, "POST /v1/regions/us-east/drill", {"for_s": 20}).status < 300

    world.until(drill_begins)
    world.until(lambda: send(world.worker, "", "GET /readyz").body["status"] == "reads_only")
    assert world.ask(world.worker, "GET /v1/executions").allows_local_read
    with world.client(world.worker) as client:
        assert client.run(ECHO).status == "completed"
