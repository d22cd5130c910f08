"""Tests that the analytics tables, which each voter builds independently, are identical on all voters."""

from __future__ import annotations

import contextlib
import os
import random
import signal

import pytest

from tests.features.analytics.node_helpers import processes, rows, run_sql
from tests.support.nodes.cluster_load import Load, check_logs, kill, restart
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import run_cli
from tests.waiting import eventually
from thaiyyal import Start

pytestmark = pytest.mark.timeout(900)

KILLS = 12 if os.environ.get("THAIYYAL_SOAK") else 2
ORDER = {
    "language": 2,
    "workflow_id": "order",
    "facts": {"n": "inputs.n"},
    "nodes": [
        {"id": "each", "type": "for_each", "data": {"items": [1, 2]}},
        {"id": "item", "type": "expression", "data": {"expression": "item"}},
        {"id": "nap", "type": "delay", "data": {"duration": "20ms"}},
        {
            "id": "pay",
            "type": "expression",
            "data": {"expression": "inputs.n % 7 == 0 ? inputs.none.more : 1"},
            "policy": {"retry": {"max_attempts": 2, "initial_interval_s": 0.01}},
        },
    ],
    "edges": [
        {"source": "each", "sourceHandle": "item", "target": "item"},
        {"source": "each", "sourceHandle": "done", "target": "nap"},
        {"source": "nap", "target": "pay"},
    ],
}
USED = ("wall_us", "cpu_us", "bytes_in", "bytes_out")
ALL = " UNION ALL ".join(
    f"SELECT count(*), sum(hash(t)) % 1000000007 FROM {table} t" for table in ("executions", "steps", "waits")
)


def order(number):
    return Start(workflow_id="order", inputs={"n": number}, idempotency_key=f"k{number}")


def wait_for_identical_tables(cluster, executions):
    """Wait until all nodes report the same table checksums for all executions, and return their responses."""

    def same():
        answers = [run_sql(node, ALL) for node in cluster.alive()]
        found = [(each.get("rows"), each.get("gaps")) for each in answers]
        assert all(each == (found[0][0], []) for each in found), str(answers)
        assert found[0][0][0][0] == executions
        voters = [name for name, node in cluster.nodes.items() if name[0] == "v" and node in cluster.alive()]
        # No voter is lagging.
        assert {each["node"] for each in answers} == {cluster.ids[name] for name in voters}
        return answers

    return eventually(same, what="the same tables everywhere", every_s=0.5)


def test_tables_match_each_other_and_the_usage_after_nodes_and_ingesters_are_killed(tmp_path):
    chance = random.Random(1)
    with running_cluster(tmp_path, voters=3, workers=1, options=("--slots", "1")) as cluster:
        with cluster.client() as client:
            client.register_workflow(ORDER)
        with Load(cluster, order, executions=100_000, batch=5, clients=1, pause_s=0.15) as load:
            for turn in range(KILLS):
                load.wait_started(len(load.acknowledged) + 30)
                name = chance.choice(["v0", "v1", "v2"])
                run_sql(cluster.nodes[name], "SELECT 1")
                for pid in processes(cluster.nodes[name], "keeper"):
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
                victim = cluster.leader().data_dir.name if turn % 2 == 0 else name
                kill(cluster, victim)
                load.wait_started(len(load.acknowledged) + 30)
                restart(cluster, victim)
            load.stop()
            ended = load.finish()
        worker, leader = cluster.nodes["w0"], cluster.leader()
        with worker.client() as client:
            wait_for_identical_tables(cluster, len(ended))
            client.wait(client.retry(ended[0].id).id)
        answers = wait_for_identical_tables(cluster, len(ended))
        assert [each["node"] for each in answers[:3]] == [cluster.ids[name] for name in ("v0", "v1", "v2")]
        assert answers[3]["node"] != cluster.ids[leader.data_dir.name]
        assert rows(worker, "SELECT count(*) FROM executions WHERE retries = 1") == [[1]]
        assert rows(worker, "SELECT sum(figures['n']) FROM executions") == [[sum(ended)]]

        usage = worker.request("GET", "/v1/usage")["total"]
        usage |= {f"{name}_us": round(usage[f"{name}_s"] * 1e6) for name in ("wall", "cpu")}
        for table in ("executions", "steps"):
            sums = ", ".join(f"sum({name})" for name in USED)
            assert rows(worker, f"SELECT {sums} FROM {table}") == [[usage[name] for name in USED]]
        assert usage["executions"] == len(ended)
        added_up = "abs(queued_s + limited_s + waited_s + ran_s + retried_s - duration_s) > 0.0001"
        assert rows(worker, f"SELECT count(*) FROM executions WHERE {added_up}") == [[0]]
        for node in cluster.alive():
            shown = run_cli("analytics", "sql", "select count(*) from executions", node=node)
            assert str(len(ended)) in shown.stdout.replace(",", "").split()
        follower = next(name for name in ("v0", "v1", "v2") if cluster.nodes[name] is not leader)
        count = len(ended)
        if os.environ.get("THAIYYAL_SOAK"):  # The follower first waits in vain for its stopped ingester.
            count += 1
            [ingester] = processes(cluster.nodes[follower], "keeper")
            os.kill(ingester, signal.SIGSTOP)
            with worker.client() as client:
                client.run(workflow_id="order", inputs={"n": 1})
            forwarded = run_sql(cluster.nodes[follower], "SELECT count(*) FROM executions")
            os.kill(ingester, signal.SIGCONT)
            assert (forwarded["rows"], forwarded["gaps"]) == ([[count]], [])
        kill(cluster, follower)
        assert rows(worker, "SELECT count(*) FROM executions") == [[count]]
        check_logs(cluster)


def test_a_new_voter_and_one_with_a_corrupt_file_get_rows_that_the_history_has_dropped(tmp_path):
    with running_cluster(
        tmp_path, voters=1, options=("--slots", "1", "--limit", "history_keep_max=2")
    ) as cluster:
        first = cluster.nodes["v0"]
        with first.client() as client:
            client.register_workflow(ORDER)
            for number in range(1, 7):
                client.run(workflow_id="order", inputs={"n": number})
                wait_for_identical_tables(cluster, number)
            assert len(client.list().executions) < 5
        for name in ("v1", "v2"):
            cluster.add(name)
        cluster.wait_formed(voters=3, up=3)
        answers = wait_for_identical_tables(cluster, 6)
        assert len({each["node"] for each in answers}) == 3
        for path in first.data_dir.glob("analytics/tables/*/*/*.waits.parquet"):
            path.write_bytes(b"PAR1")
        assert wait_for_identical_tables(cluster, 6)[0]["rows"] == answers[0]["rows"]
        voters = first.request("GET", "/v1/analytics/status")["voters"]
        assert {each["is_mended"] for voter in voters for each in voter["damaged"]} == {True}
        check_logs(cluster)
