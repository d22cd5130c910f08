"""Tests that dead letters survive a failover, and that a bulk redrive takes effect once across a second failover."""

from __future__ import annotations

import json
import threading
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.nodes.cluster_load import check_engines, check_logs, kill, restart
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.servers.ledger import Attempt, Behaviour, Ledger, ledger
from tests.waiting import eventually
from thaiyyal.api.dead_letters import DeadLetterBulkResult
from thaiyyal.client import Start

COUNT = 150
pytestmark = [pytest.mark.smoke, pytest.mark.slow, pytest.mark.timeout(240)]


@pytest.fixture(scope="module")
def sink() -> Iterator[Ledger]:
    with ledger() as opened:
        yield opened


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, sink: Ledger) -> Iterator[Cluster]:
    with running_cluster(
        tmp_path_factory.mktemp("letters"),
        voters=3,
        options=("--slots", "1", "--load", "tests.process.cluster_steps"),
    ) as formed:
        yield formed
        check_logs(formed)


def payload(sink: Ledger, name: str) -> dict[str, Any]:
    pays = {"url": sink.url(name), "n": "{{input.n}}", "seconds": 0.05}
    return {
        "language": 2,
        "workflow_id": name,
        "nodes": [
            {"id": "order", "type": "set", "data": {"values": {"n": "{{inputs.n}}"}}},
            {
                "id": "pay",
                "type": "pays",
                "data": pays,
                "policy": {"retry": {"max_attempts": 1}, "on_exhausted": "dead_letter"},
            },
            {"id": "end", "type": "expression", "data": {"expression": "input.body.n * 2"}},
        ],
        "edges": [{"source": "order", "target": "pay"}, {"source": "pay", "target": "end"}],
    }


def create_dead_letters(cluster: Cluster, sink: Ledger, name: str, count: int) -> dict[str, int]:
    """Start `count` executions while the sink is down. Return the input `n` by execution ID."""
    sink.behave = lambda attempt: Behaviour(status=503)
    with cluster.client() as client:
        workflow_id = client.register_workflow(payload(sink, name), name=name).id
        starts = [
            Start(workflow_id=workflow_id, inputs={"n": n}, idempotency_key=f"{name}-{n}")
            for n in range(count)
        ]
        begun = {}
        for n, answer in enumerate(client.batch(starts)):
            assert not isinstance(answer, Exception), answer
            begun[answer.id] = n
        eventually(
            lambda: client.dead_letters.redrive_all(workflow=name, dry_run=True).matched == count,
            what="all are dead letters",
        )
    return begun


def test_dead_letters_survive_a_failover_and_are_redriven_once_across_another(
    cluster: Cluster, sink: Ledger
) -> None:
    begun = create_dead_letters(cluster, sink, "shop", COUNT)
    with cluster.client() as client:
        before = {letter.id: letter.raw for letter in client.dead_letters.export(workflow="shop")}
    assert {raw["execution_id"] for raw in before.values()} == set(begun)
    assert {raw["error"]["code"] for raw in before.values()} == {"ledger"}

    first = cluster.leader().data_dir.name
    kill(cluster, first)
    cluster.leader()
    with cluster.client() as client:
        after = {letter.id: letter.raw for letter in client.dead_letters.export(workflow="shop")}
        (group,) = client.dead_letters.groups(workflow="shop")
    assert after == before
    assert group.count == COUNT
    restart(cluster, first)
    eventually(lambda: cluster.view()["voters_live"] == 3, what="three voters again")

    sink.behave = lambda attempt: Behaviour()
    asked = len(sink.of("shop"))
    changes: list[DeadLetterBulkResult] = []

    def redrive() -> None:
        with cluster.client(total_max_s=120.0) as client:
            changes.append(
                client.dead_letters.redrive_all(workflow="shop", code="ledger", resend_unknown=True)
            )

    # The client falls back to the surviving nodes.
    second = cluster.leader().data_dir.name
    redriving = threading.Thread(target=redrive)
    redriving.start()
    eventually(lambda: len(sink.of("shop")) > asked + 5, what="some are paid", every_s=0.005)
    kill(cluster, second)
    redriving.join(120)
    assert len(changes) == 1, "the change of many was finished at the next leader"
    assert changes[0].matched <= COUNT
    cluster.leader()
    with cluster.client() as client:

        def settled() -> bool:
            """Resolve in-doubt payments manually, and return whether all executions have completed."""
            for letter in client.dead_letters.list(workflow="shop", limit=500)[0]:
                assert letter.error["code"] == "outcome_unknown", letter
                assert letter.generation == 1
                client.dead_letters.resolve(
                    letter.id, {"receipt": 0, "body": {"n": begun[letter.execution_id]}}
                )
            return all(client.get(id).status == "completed" for id in begun)

        eventually(settled, what="all have ended", every_s=0.5)
        for id, n in begun.items():
            assert client.get(id).final_output == n * 2
    keys = Counter(attempt.key for attempt in sink.of("shop"))
    assert set(keys.values()) == {1}, "no key was sent twice"
    assert {key.partition(":pay")[2] for key in keys} <= {"", ":r1"}, "no letter was taken twice"
    assert max(sink.effects("shop").values()) == 1
    restart(cluster, second)
    eventually(lambda: cluster.view()["voters_live"] == 3, what="three voters again")
    for node in cluster.alive():  # All replicas agree.
        stats = node.request("GET", "/v1/status")["engine"]["dead_letters"]
        assert (stats["waiting"], stats["made_total"]) == (
            0,
            stats["redriven_total"] + stats["resolved_total"],
        )
        assert stats["redriven_total"] == COUNT
    check_engines(cluster)


def test_the_command_edits_redrives_and_purges(cluster: Cluster, sink: Ledger, tmp_path: Path) -> None:
    begun = create_dead_letters(cluster, sink, "kiosk", 3)

    def refuses(attempt: Attempt) -> Behaviour:
        return Behaviour(status=200 if attempt.body["n"] == 70 else 503)

    sink.behave = refuses
    via = cluster.alive()[-1]
    listed = run_cli("dead-letters", "list", "--workflow", "kiosk", "--json", node=via)
    letters = json.loads(listed.stdout)["dead_letters"]
    assert len(letters) == 3
    edited = letters[0]
    done = run_cli("dead-letters", "redrive", edited["id"], "--input", '{"n": 70}', "--yes", node=via)
    assert done.returncode == 0, done.stderr
    with cluster.client() as client:
        view = client.wait(edited["execution_id"], timeout_s=30)
        assert (view.status, view.final_output) == ("completed", 140)
        purged = run_cli("dead-letters", "delete", "--workflow", "kiosk", "--yes", node=via)
        assert purged.stdout == "2 of 2 deleted\n"
        for id in begun.keys() - {edited["execution_id"]}:
            view = client.wait(id, timeout_s=30)
            assert (view.status, view.error and view.error.code) == ("failed", "ledger")
