"""Tests maintenance under load: rolling restarts, drains, removals, invalid join tokens and voter replacement.

No accepted execution may fail, and clients may see nothing worse than a lost connection.
"""

from __future__ import annotations

import http.client
import json
import os
import re
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import TracebackType
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.support.nodes import login
from tests.support.nodes.cluster_load import Load, check_engines, check_logs, kill, restart
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess, run_cli
from tests.support.servers.ledger import Ledger, ledger
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import RetrySettings, Start

SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
OPTIONS = ("--slots", "1", "--allow-http", "--allow-localhost", "--load", "tests.process.cluster_steps")
CANNOT_START = 5  # Exit statuses; see docs/reference/cli.md.
DATA_UNUSABLE = 6
pytestmark = pytest.mark.timeout(400)

SUM = {
    "language": 2,
    "nodes": [
        {"id": "who", "type": "who", "data": {"seconds": 0.02}},
        {"id": "sum", "type": "expression", "data": {"expression": "inputs.n + 1"}},
    ],
    "edges": [{"source": "who", "target": "sum"}],
}


@pytest.fixture(scope="module")
def sink() -> Iterator[Ledger]:
    with ledger() as opened:
        yield opened


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("life"), voters=3, workers=2, options=OPTIONS) as formed:
        yield formed
        check_logs(formed)


class PlainClient:
    """A client that knows one node and never retries. It sends requests in sequence, each on a new connection."""

    def __init__(self, node: NodeProcess) -> None:
        self.name = node.data_dir.name
        self._address = node.address
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._ask, name=f"client of {self.name}", daemon=True)
        self.answered = 0
        self.not_connected = 0
        self.not_ready = 0
        self.failures: list[str] = []

    def __enter__(self) -> PlainClient:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stopped.set()
        self._thread.join()

    def _ask(self) -> None:
        number = 0
        while not self._stopped.wait(0.03):
            number += 1
            body = json.dumps({"workflow": SUM, "inputs": {"n": number}, "wait_s": 20}).encode()
            try:
                status, answer = self._post(body)
            except (OSError, http.client.HTTPException) as error:
                self.not_connected += 1
                if not isinstance(error, ConnectionError):
                    self.failures.append(repr(error))
                continue
            if status == 503 and answer["code"] == "unavailable" and "starting" in answer["detail"]:
                self.not_ready += 1  # Nothing was accepted, and /readyz reports the same to load balancers.
            elif status >= 300:
                self.failures.append(f"{status} {answer}")
            else:
                self.answered += 1
                if answer["status"] != "completed" or answer["final_output"] != number + 1:
                    self.failures.append(json.dumps(answer)[:500])

    def _post(self, body: bytes) -> tuple[int, Any]:
        """Start an execution. The credential is read after connecting, because the node replaces it at each start."""
        with closing(http.client.HTTPConnection(urlsplit(self._address).netloc, timeout=40)) as connection:
            connection.connect()
            headers = {"Content-Type": "application/json", **login.headers(self._address)}
            connection.request("POST", "/v1/executions", body, headers)
            answer = connection.getresponse()
            return answer.status, json.loads(answer.read())


def payments(cluster: Cluster, sink: Ledger, name: str, executions: int, *, pause_s: float) -> Load:
    """Return a load of writes that are never retried, so an interrupted write fails its execution."""
    data = {"url": sink.url(name), "n": "{{ inputs.n }}", "seconds": 0.2}
    policy = {"retry": {"max_attempts": 1}}
    pay = {
        "language": 2,
        "nodes": [{"id": "pay", "type": "pays", "data": data, "policy": policy}],
        "edges": [],
    }

    def make(number: int) -> Start:
        return Start(workflow=pay, inputs={"n": number}, idempotency_key=f"{name}-{number}")

    return Load(
        cluster, make, executions=executions, batch=2, clients=2, pause_s=pause_s, retry=RetrySettings()
    )


def check_payments(load: Load, sink: Ledger, name: str) -> None:
    """Assert that no payment failed or was sent twice, and that no call of the multi-node client failed."""
    views = load.finish(60)
    assert {view.status for view in views.values()} == {"completed"}, Counter(
        (view.status, view.error) for view in views.values()
    )
    assert [call for call in load.calls if call.error] == []
    assert sink.effects(name) == dict.fromkeys(views, 1)
    sink.check_attempts(name, attempts_max=1)
    load.check_ended_once()


def test_a_rolling_restart_of_all_nodes_fails_nothing(cluster: Cluster, sink: Ledger) -> None:
    with payments(cluster, sink, "rolling", 100_000, pause_s=0.2) as load:
        load.wait_started(10)
        clients = [PlainClient(node) for node in cluster.nodes.values()]
        for client in clients:
            client.__enter__()
        try:
            for name, node in cluster.nodes.items():
                assert node.stop() == 0, node.log_text()[-3000:]
                restart(cluster, name)
                cluster.wait_formed(voters=3, up=5, timeout_s=30)
            time.sleep(0.5)
        finally:
            for client in clients:
                client.__exit__(None, None, None)
        load.stop()
        check_payments(load, sink, "rolling")
        print(
            f"rolling restart: {len(load.acknowledged)} executions and "
            f"{sum(client.answered for client in clients)} plain requests; of these not connected "
            f"{[client.not_connected for client in clients]}, not ready {[client.not_ready for client in clients]}"
        )
    for client in clients:
        assert client.failures == [], (client.name, client.failures[:3])
        assert client.answered > 20
    check_engines(cluster)


def test_a_drained_worker_gets_no_tasks_and_nothing_fails(cluster: Cluster, sink: Ledger) -> None:
    with payments(cluster, sink, "drain-worker", 120, pause_s=0.1) as load, cluster.client() as client:
        load.wait_started(10)
        with PlainClient(cluster.nodes["w0"]) as plain:
            client.cluster.drain(cluster.ids["w0"])
            eventually(lambda: cluster.members()["w0"]["drained"], what="drained")
            for number in range(20):
                ran = client.run(SUM, inputs={"n": number}, timeout_s=20).node_results["who"]
                assert ran != cluster.nodes["w0"].pid
            load.wait_all_started()
            assert cluster.members()["w0"]["running"] == 0
            client.cluster.drain(cluster.ids["w0"], on=False)
        check_payments(load, sink, "drain-worker")
        assert plain.failures == []
        assert plain.not_connected == 0
    eventually(lambda: cluster.members(cluster.leader())["w0"]["status"] == "up", what="it works again")


def test_a_drained_leader_hands_over_and_leaves_and_nothing_fails(cluster: Cluster, sink: Ledger) -> None:
    cluster.add("v3")
    leader = cluster.leader()
    name = leader.data_dir.name
    with payments(cluster, sink, "drain-leader", 400, pause_s=0.1) as load, cluster.client() as client:
        load.wait_started(10)
        with PlainClient(leader) as plain:
            began = time.monotonic()
            client.cluster.drain(cluster.ids[name], give_up_vote=True)
            eventually(lambda: cluster.members()[name]["drained"], what="its vote is another's", every_s=0.2)
            took = time.monotonic() - began
            assert cluster.leader() is not leader
            view = cluster.view()
            assert (view["voters"], view["losses_survived"]) == (3, 1), view
        assert plain.failures == []
        assert plain.not_connected == 0
        done = run_cli("cluster", "leave", "--yes", node=leader)
        assert done.returncode == 0, done.stderr
        assert leader.wait() == 0
        del cluster.nodes[name]
        assert cluster.ids[name] not in {member["id"] for member in cluster.members().values()}
        check_payments(load, sink, "drain-leader")
        print(f"the leader was drained in {took:.1f} s, a new voter included; then it left")
    cluster.wait_formed(voters=3, up=5, timeout_s=30)
    check_engines(cluster)


def test_a_killed_node_is_removed_and_exits_when_restarted(cluster: Cluster) -> None:
    via = cluster.leader()
    refused = run_cli("cluster", "remove", cluster.ids["w1"], "--yes", node=via)
    assert refused.returncode == 4, refused.stdout
    assert "drain" in refused.stderr
    kill(cluster, "w1")

    def is_given_up() -> bool:
        seen = cluster.members(via)["w1"]
        return seen["status"] == "down" and seen["gossip"] == "dead"

    eventually(is_given_up, timeout_s=30, what="everybody takes it for dead")
    done = run_cli("cluster", "remove", cluster.ids["w1"], "--yes", node=via)
    assert done.returncode == 0, done.stderr
    assert "w1" not in cluster.members(via)
    worker = cluster.nodes.pop("w1")
    worker.launch()
    try:
        assert worker.wait() == DATA_UNUSABLE
        said, *commands = worker.log_text().splitlines()[-4:]
        assert said == transcribed(cluster.ids["w1"])
        assert [command.split()[0] for command in commands] == ["thaiyyal-node", "mv", "thaiyyal-node"]
        assert f"--data-dir {worker.data_dir}" in commands[-1]
        assert commands[-1].endswith(" --token TOKEN")
        assert "tnj1-" not in worker.log_text(), "a token is a secret"
        assert cluster.ids["w1"] not in {member["id"] for member in cluster.members(via).values()}
    finally:
        worker.kill()


def try_to_join(cluster: Cluster, directory: Path, token: str) -> tuple[int, str]:
    """Start a node that tries to join with this token, and return its exit status and log."""
    via = cluster.cluster_address(cluster.leader())
    options = ["--cluster", "127.0.0.1:0", "--join", via, "--token", token, "--slots", "1"]
    node = NodeProcess(directory / "stranger", *options)
    node.launch()
    return node.wait(), node.log_text()


@pytest.mark.parametrize("kind", ["used", "expired", "revoked", "unknown", "of another cluster", "no token"])
def test_an_invalid_join_token_is_rejected_with_advice(cluster: Cluster, tmp_path: Path, kind: str) -> None:
    leader = cluster.leader()
    made = leader.request(
        "POST", "/v1/cluster/tokens", {"role": "voter", "ttl_s": 1 if kind == "expired" else 600, "uses": 1}
    )
    token: str = made["text"]
    prefix, fingerprint, secret = token.split("-")
    if kind == "used":
        first = NodeProcess(
            tmp_path / "first",
            *("--cluster", "127.0.0.1:0", "--join", cluster.cluster_address(leader), "--token", token),
            *("--slots", "1"),
        )
        try:
            node_id = first.start().wait_event("node.ready")["node_id"]
        finally:
            first.kill()
        leader.request("DELETE", f"/v1/cluster/members/{node_id}?force=1")
    elif kind == "expired":
        time.sleep(1.2)
    elif kind == "revoked":
        leader.request("DELETE", f"/v1/cluster/tokens/{made['id']}")
    elif kind == "unknown":
        token = f"{prefix}-{fingerprint}-{secret[::-1]}"
    elif kind == "of another cluster":
        with running_cluster(tmp_path / "other", voters=1, options=("--slots", "1")) as other:
            token = other.leader().request("POST", "/v1/cluster/tokens", {"role": "voter"})["text"]
            secret = token.split("-")[2]
    else:
        token = "please"
    before = len(cluster.members())
    status, said = try_to_join(cluster, tmp_path, token)
    print(f"{kind}: {said.strip().splitlines()[-1]}")
    assert status in (2, CANNOT_START), said
    assert "Traceback" not in said
    assert re.findall(r"^Error: .*", said, re.MULTILINE) == [transcribed()], said
    assert len(cluster.members()) == before
    assert secret not in said


def test_a_voter_that_is_dead_for_long_is_replaced(tmp_path: Path) -> None:
    with running_cluster(tmp_path, voters=3, options=("--slots", "1", "--replace-after", "5s")) as cluster:
        cluster.add("v3")
        cluster.wait_formed(voters=3, up=4)
        leader = cluster.leader()
        seats = cluster.members(leader)
        [standby] = [name for name, member in seats.items() if member["vote"] in ("standby", "learner")]
        victim = next(name for name, member in seats.items() if member["vote"] == "voter")
        kill(cluster, victim)
        killed = time.monotonic()
        assert leader.request("GET", "/v1/cluster")["voters"] == 3

        def replaced() -> bool:
            seats = cluster.members(leader)
            view = cluster.view(leader)
            return bool(
                seats[standby]["vote"] == "voter"
                and seats[victim]["vote"] not in ("voter", "leader")
                and view["voters_live"] == view["voters"] == 3
            )

        eventually(replaced, what=f"{standby} votes instead of {victim}", every_s=0.2)
        took = time.monotonic() - killed
        assert took > 5.0, "not before --replace-after"
        print(f"a dead voter was replaced {took:.1f} s after it was killed")
        with cluster.client() as client:
            assert (
                client.run({"nodes": [{"id": "a", "type": "number", "data": {"value": 4}}]}).final_output == 4
            )
        restart(cluster, victim)
        cluster.wait_formed(voters=3, up=4)
        assert cluster.members(cluster.leader())[victim]["vote"] in ("standby", "learner")
        check_engines(cluster)
        check_logs(cluster)
