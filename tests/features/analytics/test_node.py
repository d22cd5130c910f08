"""Tests SQL on a real node: freshness, limits, access control, process crashes and file corruption."""

from __future__ import annotations

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from urllib.request import urlopen

import pytest

from node.features.analytics import limits
from tests.features.analytics.node_helpers import QUICK, processes, rows, run_sql
from tests.support.nodes.node_process import NodeProcess
from tests.support.nodes.node_process import node as running
from tests.support.system import small_disk
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal import SyncClient
from thaiyyal.errors import ApiError

pytestmark = pytest.mark.shard("analytics")

ENDLESS = "SELECT count(*) FROM range(1000000000000) WHERE hash(range) = 1"
COUNT = "SELECT count(*) FROM executions WHERE workflow = '{}'"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("analytics") / "data [1]*", "--slots", "1") as started:
        yield started


def run(node, workflow, times=1):
    with node.client() as client:
        return [client.run(QUICK | {"workflow_id": workflow}) for _ in range(times)][-1]


def end_of(execution):
    return datetime.fromisoformat(execution.finished_at).timestamp()


def wait_for_executions(node, workflow, executions):
    """Wait until the tables have that many executions. A loaded machine may take longer than a query waits."""
    eventually(
        lambda: rows(node, COUNT.format(workflow)) == [[executions]], what=f"{executions} of {workflow}"
    )


def test_a_response_includes_every_execution_that_ended_before_complete_until(node):
    assert processes(node, "keeper") == processes(node, "reader") == []
    for turn in range(1, 4):
        last = run(node, "fresh")
        ended = node.request("GET", f"/v1/executions/{last.id}")["finished_at"]
        answer = run_sql(node, COUNT.format("fresh"))
        assert (answer["rows"] == [[turn]]) or answer["complete_until"] <= ended
    wait_for_executions(node, "fresh", 3)
    answer = run_sql(node, "SELECT DISTINCT step, type, node FROM steps WHERE workflow = 'fresh'")
    assert answer["complete_until"] >= ended
    assert (answer["rows"], answer["gaps"]) == ([["one", "expression", answer["node"]]], [])
    [ingester] = processes(node, "keeper")
    assert os.getpriority(os.PRIO_PROCESS, ingester) > os.getpriority(os.PRIO_PROCESS, node.pid)


def test_a_caller_sees_only_rows_of_its_tenant_and_of_workflows_that_policies_allow(node):
    with node.client() as client:
        admin = client.access.create_token("boss", role="admin", tenant="acme").text
        viewer = client.access.create_token("reader", role="viewer", tenant="acme").text
    run(node, "not acme's")
    with SyncClient(node.address, token=admin) as acme:
        for name in ("order", "salaries"):
            acme.run(QUICK | {"workflow_id": name})
        seen = "SELECT DISTINCT tenant, workflow FROM steps ORDER BY ALL"
        both = [["acme", "order"], ["acme", "salaries"]]
        eventually(lambda: rows(node, seen, token=viewer) == both, what="both")
        assert run_sql(node, seen, token=viewer, all_tenants=True)["code"] == "forbidden"
        assert {tenant for tenant, _ in rows(node, seen)} == {"default"}
        assert {tenant for tenant, _ in rows(node, seen, all_tenants=True)} == {"acme", "default"}
        path = next(node.data_dir.glob("analytics/tables/default/*/*.steps.parquet"))
        assert run_sql(node, f"FROM read_blob('{path}')", token=viewer)["code"] == "query_invalid"
        acme.access.put_rules(
            '@id("pay") forbid (principal, action == Action::"executions:read", resource == Workflow::"salaries");'
        )
        assert rows(node, seen, token=viewer) == both[:1]
        with pytest.raises(ApiError, check=transcribed()):
            acme.analytics.put_query("for-a-step", "SELECT 1")
        assert both[1] not in rows(node, seen, all_tenants=True)


def test_a_query_that_is_killed_or_exceeds_its_memory_does_not_affect_others(node):
    with ThreadPoolExecutor() as threads:
        rows(node, "SELECT 1")
        [idle] = processes(node, "reader")
        os.kill(idle, signal.SIGSTOP)
        doomed = threads.submit(run_sql, node, ENDLESS)
        eventually(lambda: "thaiyyal_analytics_queries_running 1" in metrics(node), what="it runs")
        assert rows(node, "SELECT 2") == [[2]]
        os.kill(idle, signal.SIGKILL)
        assert (doomed.result()["status"], doomed.result()["detail"]) == (503, transcribed())
    greedy = run_sql(node, "SELECT length(list(repeat('x', 5000) || range)) FROM range(1000000)")
    assert (greedy["status"], greedy["detail"]) == (413, transcribed("512 MiB", "query_memory_bytes_max"))
    assert rows(node, "SELECT 3") == [[3]]


def metrics(node):
    with urlopen(node.address + "/metrics") as answer:
        return answer.read().decode()


@pytest.mark.slow
def test_a_tenant_has_two_queries_at_a_time_and_each_has_thirty_seconds(node):
    with ThreadPoolExecutor() as threads:
        answers = list(threads.map(lambda _: run_sql(node, ENDLESS), range(limits.queries_of_tenant_max + 1)))
    assert sorted(answer["status"] for answer in answers) == [413, 413, 429]
    assert all(
        "query_s_max" in each["detail"] or "queries_of_tenant_max" in each["detail"] for each in answers
    )


def test_a_corrupt_file_found_by_a_query_is_rebuilt_and_reported(node):
    run(node, "rotten")
    wait_for_executions(node, "rotten", 1)
    newest = max(node.data_dir.glob("analytics/tables/default/*/*.executions.parquet"), key=os.path.getmtime)
    newest.write_bytes(bytes(newest.stat().st_size))
    wait_for_executions(node, "rotten", 1)
    [voter] = node.request("GET", "/v1/analytics/status")["voters"]
    assert [(each["file"], each["is_mended"]) for each in voter["damaged"]] == [
        (f"damaged/{newest.name}", True)
    ]
    assert (voter["gaps"], voter["problem"]) == ([], None)


def test_a_killed_ingester_is_restarted(node):
    run(node, "before")
    wait_for_executions(node, "before", 1)
    os.kill(processes(node, "keeper")[0], signal.SIGKILL)
    run(node, "after")
    wait_for_executions(node, "after", 1)
    assert '"level":"error"' not in node.log_text().replace(" ", "")


def test_a_stalled_ingester_survives_one_retention_period_and_reports_a_gap_after_three(
    tmp_path,
):
    keep_s = 3

    def stall(seconds):
        """Suspend the ingester. Executions continue to run, because their flushes trigger retention."""
        [ingester] = processes(node, "keeper")
        os.kill(ingester, signal.SIGSTOP)
        first = run(node, f"at {seconds}")
        while end_of(run(node, "other")) - end_of(first) < seconds:
            eventually(flushed, timeout_s=10, what="a flush")
        eventually(flushed, timeout_s=10, what="a flush")
        os.kill(ingester, signal.SIGCONT)
        return first

    def flushed():
        return node.request("GET", "/v1/status")["engine"]["store"]["history_waiting"] == 0

    with running(tmp_path / "data", "--slots", "1", "--limit", f"history_keep_s={keep_s}") as node:
        run(node, "first")
        wait_for_executions(node, "first", 1)
        stall(keep_s + 0.1)
        wait_for_executions(node, f"at {keep_s + 0.1}", 1)
        assert run_sql(node, "SELECT 1")["gaps"] == []
        lost = stall(3 * keep_s)
        answer = run_sql(node, COUNT.format(f"at {3 * keep_s}"))
        assert answer["rows"] == [[0]]
        assert (answer["gaps"][0]["why"], answer["gaps"][0]["since"]) == ("not_taken", lost.finished_at)


@pytest.mark.slow
def test_on_a_full_disk_queries_say_so_and_afterwards_nothing_is_missing():
    with small_disk.mounted("256m") as disk:
        node = NodeProcess(disk / "data", "--slots", "1")
        node.log_path = disk.with_name(disk.name + ".log")
        node.start()
        try:
            run(node, "kept")
            wait_for_executions(node, "kept", 1)
            run(node, "kept")
            ballast = small_disk.fill(disk)
            answer = run_sql(node, COUNT.format("kept"))
            assert answer.get("rows") in ([[1]], [[2]]) or answer["status"] in (503, 507)
            ballast.unlink()
            wait_for_executions(node, "kept", 2)
            assert node.process.poll() is None
        finally:
            node.kill()
            node.log_path.unlink()
