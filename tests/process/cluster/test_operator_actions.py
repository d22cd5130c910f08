"""Tests that operator actions survive `kill -9` of the leader, and that the next leader performs them once."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest

from tests.features.editor.test_runs.builders import build_workflow
from tests.support.nodes.cluster_load import check_engines, check_logs, kill, restart
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.servers.ledger import Behaviour, Ledger, ledger
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import Start, SyncClient

COUNT = 40
pytestmark = pytest.mark.timeout(240)


@pytest.fixture(scope="module")
def sink() -> Iterator[Ledger]:
    with ledger() as opened:
        yield opened


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, sink: Ledger) -> Iterator[Cluster]:
    with running_cluster(
        tmp_path_factory.mktemp("operations"),
        voters=3,
        options=("--slots", "1", "--load", "tests.process.cluster_steps"),
    ) as formed:
        yield formed
        check_logs(formed)


def payload(sink: Ledger, name: str) -> dict[str, Any]:
    """Return a workflow that waits for a signal, makes a payment and computes a result."""
    once = {"retry": {"max_attempts": 1}}
    pays = {"url": sink.url(name), "n": "{{inputs.n}}", "seconds": 0.05}
    return {
        "language": 2,
        "workflow_id": name,
        "nodes": [
            {"id": "go", "type": "wait_signal", "data": {"name": "go"}},
            {"id": "pay", "type": "pays", "data": pays, "policy": once},
            {"id": "end", "type": "expression", "data": {"expression": "input.body.n * 2"}},
        ],
        "edges": [{"source": "go", "target": "pay"}, {"source": "pay", "target": "end"}],
    }


def begin(client: SyncClient, sink: Ledger, name: str) -> dict[str, int]:
    """Start `COUNT` executions that wait for a signal. Return the input `n` by execution ID."""
    workflow_id = client.register_workflow(payload(sink, name), name=name).id
    begun = {}
    for n, answer in enumerate(
        client.batch([Start(workflow_id=workflow_id, inputs={"n": n}) for n in range(COUNT)])
    ):
        assert not isinstance(answer, Exception), answer
        begun[answer.id] = n
    return begun


def replace_leader(cluster: Cluster) -> None:
    """Kill the leader, and restart it once another has been elected."""
    name = cluster.leader().data_dir.name
    kill(cluster, name)
    cluster.leader()
    restart(cluster, name)
    eventually(lambda: cluster.view()["voters_live"] == 3, what="three voters again")


def login(cluster: Cluster) -> str:
    """Return the authenticated subject of the tests, regardless of the name that they claim."""
    subject: str = cluster.leader().request("GET", "/v1/whoami")["subject"]
    return subject


def test_paused_executions_stay_paused_across_a_failover_and_then_run_once(
    cluster: Cluster, sink: Ledger
) -> None:
    sink.behave = lambda attempt: Behaviour()
    with cluster.client() as client:
        begun = begin(client, sink, "shop")
        for id in begun:
            assert client.pause(id, reason="month end", by="ann").status == "paused"
        for id in begun:
            client.signal(id, "go")
        replace_leader(cluster)
        assert {client.get(id).status for id in begun} == {"paused"}
        assert sink.of("shop") == []
        why = client.why(next(iter(begun)))
        assert login(cluster) in why["text"]
        assert next(reason["code"] for reason in why["reasons"]) == "paused"
        for id in begun:
            client.resume(id)
        for id, n in begun.items():
            assert client.wait(id, timeout_s=60).final_output == n * 2
    assert set(Counter(attempt.key for attempt in sink.of("shop")).values()) == {1}
    check_engines(cluster)


def test_failed_executions_are_retried_once_while_the_leader_is_killed(
    cluster: Cluster, sink: Ledger
) -> None:
    sink.behave = lambda attempt: Behaviour(status=503)
    with cluster.client(total_max_s=120.0) as client:
        begun = begin(client, sink, "kiosk")
        for id in begun:
            client.signal(id, "go")
        assert {client.wait(id, timeout_s=60).status for id in begun} == {"failed"}
        sink.behave = lambda attempt: Behaviour()
        for number, id in enumerate(begun):
            client.retry(id, by="ann", resend_unknown=True)
            if number == COUNT // 2:
                kill(cluster, name := cluster.leader().data_dir.name)
        for id, n in begun.items():
            ended = client.wait(id, timeout_s=60)
            retries = 1
            # The killed leader was also a worker, so the payment may be in doubt.
            if ended.status == "failed":
                assert ended.error is not None
                assert ended.error.code == "outcome_unknown"
                client.retry(id, by="ann", reason="the ledger was looked at", resend_unknown=True)
                ended = client.wait(id, timeout_s=60)
                retries = 2
            assert ended.final_output == n * 2
            types = [event.type for event in client.history(id)]
            assert types.count("execution_retried") == retries
        assert {item.id for item in client.list(workflow="kiosk", limit=500).executions} == set(begun)
        assert len(client.list(workflow="kiosk", limit=500).executions) == COUNT
    restart(cluster, name)
    paid = sink.effects("kiosk")
    assert paid == Counter(begun.values()), "what was in doubt was sent again under its key, and paid once"
    eventually(lambda: cluster.view()["voters_live"] == 3, what="three voters again")
    check_engines(cluster)


def test_queues_and_workers_stay_paused_through_the_loss_of_the_leader(
    cluster: Cluster, sink: Ledger
) -> None:
    sink.behave = lambda attempt: Behaviour()
    with cluster.client() as client:
        begun = begin(client, sink, "depot")
        client.pause_queue("default", by="ann", reason="repair")
        worker = next(id for id, member in cluster.members().items() if member["vote"] != "leader")
        node_id = cluster.members()[worker]["id"]
        client.cluster.pause(node_id, by="ann")
        for id in begun:
            client.signal(id, "go")
        replace_leader(cluster)
        assert sink.of("depot") == []
        (queue,) = client.queues()
        who = queue["paused_by"], queue["claimed_by"]
        assert (queue["name"], *who) == ("default", login(cluster), "ann")
        why = client.why(next(iter(begun)))
        assert next(reason["code"] for reason in why["reasons"]) == "queue_paused"
        client.pause_queue("default", on=False)
        for id, n in begun.items():
            assert client.wait(id, timeout_s=60).final_output == n * 2
        member = cluster.members()[worker]
        assert (member["paused"], member["running"]) == (True, 0)
        assert (member["paused_by"], member["claimed_by"]) == who
        assert not client.cluster.pause(node_id, on=False).paused
    assert set(Counter(attempt.key for attempt in sink.of("depot")).values()) == {1}


def test_the_commands_terminate_skip_and_fork_from_any_node(cluster: Cluster, sink: Ledger) -> None:
    sink.behave = lambda attempt: Behaviour(delay_s=3.0)
    via = next(node for node in cluster.alive() if node is not cluster.leader())
    with cluster.client() as client:
        (slow, skipped, *_) = begin(client, sink, "stand")
        client.signal(slow, "go")
        eventually(lambda: sink.of("stand"), what="it is being paid")
        ended = run_cli("executions", "terminate", slow, "--reason", "wrong", "--json", node=via)
        assert ended.returncode == 0, ended.stderr
        assert json.loads(ended.stdout)[0]["status"] == "terminated"
        why = run_cli("why", skipped, node=via).stdout
        assert f"thaiyyal-node executions signal {skipped} go --payload JSON" in why
        assert run_cli("executions", "skip", skipped, "go", "--by", "ann", node=via).returncode == 0
        assert client.get(skipped, steps=True).steps is not None
        assert client.wait(skipped, timeout_s=60).final_output == 2
        forked = run_cli(
            "executions", "fork", skipped, "end", "--result", 'pay={"body": {"n": 21}}', "--json", node=via
        )
        assert forked.returncode == 0, forked.stderr
        made = json.loads(forked.stdout)[0]
        assert made["origin"] == skipped
        assert client.wait(made["id"], timeout_s=30).final_output == 42
        assert client.get(slow).status == "terminated"
        refused = run_cli("executions", "retry", slow, node=via)
        assert (refused.returncode, refused.stderr) == (4, transcribed("terminated"))
    assert len(sink.of("stand")) == 2, "the fork paid nothing"


def test_a_follower_saves_a_draft_and_tests_a_step_on_the_values_of_an_execution(cluster: Cluster) -> None:
    one, other = (node for node in cluster.alive() if node is not cluster.leader())
    flow = build_workflow({"price": "inputs.n * 10", "amount": "input + 1"}, "price>amount")
    one.request("PUT", "/v1/drafts/order", {"workflow": flow})
    assert other.request("GET", "/v1/drafts/order")["workflow"] == flow
    with one.client() as client:
        ran = client.run(flow, inputs={"n": 2}, timeout_s=30).id
        assert client.test_runs.evaluate(flow, "amount", "input + 2", execution=ran).value == 22
        tried = client.test_runs.run(flow, "amount", execution=ran)
    assert other.request("GET", f"/v1/trials/{tried.id}")["results"] == tried.results == {"amount": 21}
