"""Tests migrations on three nodes, with a failover, a full restart and classified values."""

from __future__ import annotations

import json
import os
from collections import Counter

import pytest

from tests.features.workflows.migrations.driver import DEAD_LETTER, signal, value, write
from tests.support.nodes.cluster_load import check_engines, check_logs, kill, restart
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.rigs.classified_data import Person, flow, node_options, step
from tests.support.servers.ledger import ledger
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import Start

EXECUTIONS = 1000 if os.environ.get("THAIYYAL_SOAK") else 200
# On a busy machine, a worker's lease can expire during the burst of starts, which interrupts its writes.
RETRIED = {"policy": {"retry": {"max_attempts": 5}}}
pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("migrations")
    with running_cluster(directory, voters=3, workers=0, options=node_options(directory)) as formed:
        yield formed
        check_engines(formed)
        check_logs(formed)


def test_classified_results_stay_encrypted_and_classify_values_derived_by_the_new_version(cluster):
    admin = Person(cluster.leader())
    marks = {"inputs": {"name": {"class": "personal"}}, "subject": "inputs.name"}
    known = step("known", "condition", condition="inputs.name != ''")
    edges = "known.true>name name>greet"
    old = flow(
        known, value("name", "inputs.name"), value("greet", "1 / 0", DEAD_LETTER), edges=edges, **marks
    )
    new = flow(known, value("name", "'nobody'"), value("greet", "'Dear ' + input"), edges=edges, **marks)
    admin.register("letter", old)
    started = admin.start("letter", {"name": "Zenobia"})
    admin.soon("/v1/dead-letters", "dead_letters")
    admin.register("letter", flow(*new["nodes"], value("else"), edges=f"{edges} known.false>else", **marks))
    tried = run_cli(
        "workflows", "migrate", "letter", "--from", "1", "--to", "2", "--dry-run", node=admin.node
    )
    assert (tried.returncode, "refused (port_unknown)" in tried.stdout) == (1, True), tried
    admin.register("letter", new)
    done = run_cli("workflows", "migrate", "letter", started["id"][-12:], "--to", "live", node=admin.node)
    assert (done.returncode, done.stdout.splitlines()[0]) == (0, transcribed("letter", 1, 3)), done
    assert admin.ended(started)["final_output"] == "Dear Zenobia"
    assert "Zenobia" not in json.dumps(admin.with_role("viewer").ended(started))


def test_dead_letters_complete_though_the_leader_is_killed_in_the_middle(cluster):
    with ledger() as sink, cluster.client() as client:

        def order(tax, *more):
            steps = write(sink, "book", RETRIED), tax, signal("go"), write(sink, "ship"), *more
            return flow(*steps, edges="book>tax tax>go go>ship")

        client.register_workflow(order(value("tax", "1 / 0", DEAD_LETTER)), workflow_id="order")
        ids = [each.id for each in client.batch([Start(workflow_id="order")] * EXECUTIONS)]
        leader = cluster.leader()
        eventually(
            lambda: leader.request("GET", "/v1/dead-letters:groups")["dead_letters"] == EXECUTIONS,
            every_s=0.01,
            what="stuck",
        )
        booked = Counter(each.key for each in sink.attempts)
        assert set(booked) == {f"{id}:book" for id in ids}
        client.register_workflow(order(value("tax", "19"), value("A")), workflow_id="order")
        begun = client.migrations.start("order", from_version=1, to=2)
        assert (
            eventually(
                lambda: client.migrations.get("order", begun.id).moved, every_s=0.01, what="some have moved"
            )
            < EXECUTIONS
        )
        leader.kill()
        done = client.migrations.wait("order", begun.id)
        assert (done.status, done.moved, done.effects[0].count) == ("completed", EXECUTIONS, EXECUTIONS)
        history = client.history(ids[0])

        kill(cluster, *[name for name, node in cluster.nodes.items() if node is not leader])
        restart(cluster, *cluster.nodes)
        cluster.wait_formed(voters=3, up=3)
        with cluster.client() as again:
            for id in ids:
                again.signal(id, "go")
            assert {(each.status, each.workflow_version) for each in map(again.wait, ids)} == {
                ("completed", 2)
            }
            assert again.history(ids[0])[: len(history)] == history
        assert Counter(each.key for each in sink.attempts) == booked + Counter(f"{id}:ship" for id in ids)
    assert (
        f"{begun.id}\tcompleted" in run_cli("workflows", "migrations", "order", node=cluster.leader()).stdout
    )
    assert begun.id in json.dumps(cluster.leader().request("GET", "/v1/audit?action=startMigration"))
