"""Tests nodes that are paused with SIGSTOP and resume with stale state.

A paused leader is replaced, and after it resumes, it neither commits nor serves stale data. A paused worker gets no new
tasks. Its attempts are resolved without it, and a late result ends the doubt about its write.
"""

from __future__ import annotations

import json
import os
import re
import socket
import time
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.nodes.cluster_load import Load, check_engines, check_logs
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.login import headers
from tests.support.nodes.node_process import NodeProcess
from tests.support.servers.ledger import Ledger, ledger
from tests.waiting import eventually
from thaiyyal.client import Execution, Start

SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
PAUSE_S = 10.0 if SOAK else 5.0
WORK_S = 6.0  # The write finishes in its runner while the node is paused.
OPTIONS = ("--slots", "1", "--allow-http", "--allow-localhost", "--load", "tests.process.cluster_steps")
OPTIONS += ("--limit", "write_grace_s=4")
pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def sink() -> Iterator[Ledger]:
    with ledger() as opened:
        yield opened


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("pause"), voters=3, options=OPTIONS) as formed:
        for name in ("w0", "w1"):
            formed.add(name, options=("--labels", f"host={name}"))
        formed.wait_formed(voters=3, up=5)
        yield formed
        check_logs(formed)


def pays(sink: Ledger, name: str, *, attempts_max: int, seconds: float, **policy: Any) -> dict[str, Any]:
    """Return a workflow with one write, which waits for `seconds` and then posts to the ledger."""
    data = {"url": sink.url(name), "n": "{{ inputs.n }}", "seconds": seconds}
    retry = {"max_attempts": attempts_max, "initial_interval_s": 0.05, "max_interval_s": 0.1}
    step = {"id": "pay", "type": "pays", "data": data, "policy": {"retry": retry, **policy}}
    return {"language": 2, "nodes": [step], "edges": []}


SIGNAL = {
    "language": 2,
    "nodes": [{"id": "w", "type": "wait_signal", "data": {"name": "go"}}],
    "edges": [],
}


class QueuedRequest:
    """A request that waits in the socket of a paused process, and is read as soon as the process resumes."""

    def __init__(self, node: NodeProcess, method: str, path: str, body: Any = None) -> None:
        content = b"" if body is None else json.dumps(body).encode()
        host = node.address.removeprefix("http://")
        head = f"{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Type: application/json\r\n"
        head += "".join(f"{name}: {value}\r\n" for name, value in headers(node.address).items())
        self._socket = socket.create_connection(host.split(":"), timeout=60)
        self._socket.sendall(head.encode() + f"Content-Length: {len(content)}\r\n\r\n".encode() + content)

    def answer(self) -> tuple[int, Any]:
        """Return the status and JSON body of the response."""
        received = b""
        with self._socket:
            while part := self._socket.recv(65536):
                received += part
        head, _, body = received.partition(b"\r\n\r\n")
        return int(head.split()[1]), json.loads(body)


def test_a_paused_leader_is_replaced_and_serves_nothing_stale_when_it_resumes(
    cluster: Cluster, sink: Ledger
) -> None:
    stale = cluster.leader()
    others = [node for node in cluster.alive() if node is not stale]
    term = cluster.view(others[0])["term"]
    with others[0].client() as client:
        waiting = [client.start(SIGNAL).id for _ in range(5)]
        untouched = client.start(SIGNAL).id
    payment = pays(sink, "leader", attempts_max=4, seconds=0.05)

    def make(number: int) -> Start:
        return Start(workflow=payment, inputs={"n": number}, idempotency_key=f"pause-{number}")

    addresses = [node.address for node in others]
    with Load(
        cluster, make, executions=int(PAUSE_S * 40), batch=4, pause_s=0.25, addresses=addresses
    ) as load:
        load.wait_started(8)
        cluster.pause(stale)
        paused = time.monotonic()
        try:
            eventually(
                lambda: cluster.view(others[0])["leader_id"] not in (None, cluster.ids[stale.data_dir.name]),
                timeout_s=10,
                what="another leader",
            )
            failover = time.monotonic() - paused
            with others[1].client() as client:
                for number, execution_id in enumerate(waiting):
                    client.signal(execution_id, "go", number)
                    assert client.wait(execution_id, timeout_s=20).status == "completed"
            time.sleep(max(0.0, paused + PAUSE_S - time.monotonic()))
            reads = [QueuedRequest(stale, "GET", f"/v1/executions/{id}") for id in waiting for _ in range(4)]
            starts = [
                QueuedRequest(
                    stale, "POST", "/v1/executions", {"workflow": SIGNAL, "idempotency_key": f"stale-{n}"}
                )
                for n in range(5)
            ]
            signals = QueuedRequest(stale, "POST", f"/v1/executions/{untouched}/signals/go", {"payload": 7})
        finally:
            cluster.resume(stale)
        answers = [queued.answer() for queued in (*reads, *starts, signals)]
        for number, (status, view) in enumerate(answers[: len(reads)]):
            if status == 200:
                assert view["status"] == "completed", "a stale read"
                assert view["final_output"]["payload"] == number // 4
            else:
                assert status == 503, view
        accepted = [view["id"] for status, view in answers[len(reads) : -1] if status < 300]
        status = answers[-1][0]
        with others[0].client() as client:
            for execution_id in accepted:  # An acknowledged start must be known to the other nodes.
                assert not client.get(execution_id).is_terminal
                client.cancel(execution_id)
            ended = client.signal(untouched, "go", 7) if status >= 300 else client.get(untouched)
            assert client.wait(ended.id, timeout_s=10).final_output["payload"] == 7
        views = load.finish()
        assert {view.status for view in views.values()} == {"completed"}
        load.check_ended_once()
    assert sink.effects("leader") == dict.fromkeys(views, 1)
    sink.check_attempts("leader", attempts_max=4)
    after = cluster.view(others[0])
    assert after["term"] > term
    cluster.wait_formed(voters=3, up=5, timeout_s=30)
    check_engines(cluster)
    print(f"leader paused: another one known after {failover:.2f} s; {len(accepted)} of 5 late starts taken")


def ran_on(cluster: Cluster, name: str, execution: Execution) -> bool:
    """Return whether the execution's `who` step ran on this node."""
    return bool(execution.final_output == cluster.nodes[name].pid)


def test_a_paused_worker_gets_no_work_and_its_late_results_end_the_doubt(
    cluster: Cluster, sink: Ledger
) -> None:
    worker = cluster.nodes["w0"]
    once = pays(sink, "worker-once", attempts_max=1, seconds=WORK_S, labels={"host": "w0"})
    twice = pays(sink, "worker-twice", attempts_max=2, seconds=WORK_S)
    who = {"language": 2, "nodes": [{"id": "w", "type": "who", "data": {}}], "edges": []}
    pinned = {
        "language": 2,
        "nodes": [{"id": "w", "type": "who", "data": {}, "policy": {"labels": {"host": "w0"}}}],
        "edges": [],
    }
    with cluster.client() as client:
        batch = [Start(workflow=once, inputs={"n": n}) for n in range(4)]
        batch += [Start(workflow=twice, inputs={"n": n}) for n in range(40)]
        started = [view.id for view in client.batch(batch) if isinstance(view, Execution)]
        singles, doubles = started[:4], started[4:]
        leader = cluster.leader()
        had = eventually(
            lambda: (
                all(client.get(id, steps=True).steps[0].status == "running" for id in singles)  # type: ignore[index]
                and cluster.members(leader)["w0"]["running"]
            ),
            timeout_s=WORK_S - 1.0,
            what="its writes run",
            every_s=0.02,
        )
        assert had >= 4, had
        dropped = dropped_total(cluster)
        cluster.pause(worker)
        paused = time.monotonic()
        seen: list[str] = []
        try:
            eventually(
                lambda: track_status(cluster, "w0", seen) in ("deaf", "down"),
                timeout_s=5,
                what="it is not up",
            )
            ended = [client.wait(id, timeout_s=20) for id in singles]
            decided = time.monotonic() - paused
            for view in ended:
                assert view.status == "failed", view
                assert view.error is not None
                assert view.error.code == "outcome_unknown", view
            for id in doubles:
                assert client.wait(id, timeout_s=20).status == "completed"
            later = [client.run(who, timeout_s=20) for _ in range(20)]
            assert not any(ran_on(cluster, "w0", view) for view in later)
            waits = client.start(pinned, wait_s=1.0)
            assert not waits.is_terminal
            eventually(lambda: track_status(cluster, "w0", seen) == "down", timeout_s=30, what="it is down")
            time.sleep(max(0.0, paused + WORK_S - time.monotonic()))
        finally:
            cluster.resume(worker)
        eventually(lambda: cluster.members()["w0"]["status"] == "up", what="the worker is back")
        assert ran_on(cluster, "w0", client.wait(waits.id, timeout_s=20))
        eventually(
            lambda: dropped_total(cluster) > dropped, timeout_s=10, what="late results come and are dropped"
        )
        for id in singles:
            view = client.get(id, steps=True)
            assert view.status == "failed", "terminal is terminal"
            step = eventually(
                lambda id=id: (found := client.get(id, steps=True).steps[0]).late_result and found
            )
            assert (step.in_doubt, step.late_result.error) == (False, None)
            failed = [
                event for event in client.history(id) if event.type in ("attempt_failed", "step_failed")
            ]
            assert [(event.type, event.attempt) for event in failed] == [("step_failed", 1)]
            client.retry(id)
            assert client.wait(id, timeout_s=20).final_output == step.late_result.result
    sink.check_attempts("worker-once", attempts_max=1)
    assert sink.effects("worker-twice") == dict.fromkeys(range(40), 1)
    assert max(len(rows) for rows in sink.by_key("worker-twice").values()) <= 2
    check_engines(cluster)
    print(f"worker paused with {had} attempts: seen as {seen}; all writes decided after {decided:.2f} s")


def track_status(cluster: Cluster, name: str, seen: list[str]) -> str:
    """Return the member's status according to the leader, and append it to `seen` if it changed."""
    status = str(cluster.members(cluster.leader())[name]["status"])
    if not seen or seen[-1] != status:
        seen.append(status)
    return status


def dropped_total(cluster: Cluster) -> int:
    """Return the number of reports that the leader dropped as late."""
    engine = cluster.leader().request("GET", "/v1/status")["engine"]
    return int(engine["reports_dropped_total"]) + int(engine.get("stale_total", 0))


def test_an_isolated_voter_reports_when_it_lost_contact(cluster: Cluster) -> None:
    """The other voters are paused, so no peer connection is closed."""
    leader = cluster.leader()
    last, other = (node for node in cluster.alive() if node is not leader and node.data_dir.name[0] != "w")
    cluster.pause(leader)
    cluster.pause(other)
    try:
        said = eventually(
            lambda: re.search(r"\b[1-9]\d* s\b.*\b1\b.*\b3\b", cluster.view(last)["next"]),
            what="the one that is left says so",
        )
        assert said is not None
    finally:
        cluster.resume(leader)
        cluster.resume(other)
    cluster.wait_formed(voters=3, up=5, timeout_s=30)
