"""SQL on a real node: fresh, bounded, for the caller alone; its processes may die and its files rot."""

from __future__ import annotations

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from urllib.request import urlopen

import pytest

from node.features.analytics import limits
from tests import small_disk
from tests.features.analytics.hands import QUICK, ask, processes, rows
from tests.node_process import NodeProcess
from tests.node_process import node as running
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal import SyncClient
from thaiyyal.errors import ApiError

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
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


def has(node, workflow, executions):
    """A loaded machine may take longer than a query waits."""
    eventually(
        lambda: rows(node, COUNT.format(workflow)) == [[executions]], what=f"{executions} of {workflow}"
    )


def test_an_answer_has_all_that_ended_before_the_time_that_it_names(node):
    assert processes(node, "keeper") == processes(node, "reader") == []
    for turn in range(1, 4):
        last = run(node, "fresh")
        ended = node.request("GET", f"/v1/executions/{last.id}")["finished_at"]
        answer = ask(node, COUNT.format("fresh"))
        assert (answer["rows"] == [[turn]]) or answer["complete_until"] <= ended
    has(node, "fresh", 3)
    answer = ask(node, "SELECT DISTINCT step, type, node FROM steps WHERE workflow = 'fresh'")
    assert answer["complete_until"] >= ended
    assert (answer["rows"], answer["gaps"]) == ([["one", "expression", answer["node"]]], [])
    [keeper] = processes(node, "keeper")
    assert os.getpriority(os.PRIO_PROCESS, keeper) > os.getpriority(os.PRIO_PROCESS, node.pid)


def test_a_caller_has_the_rows_of_its_tenant_and_of_the_workflows_that_rules_let_it_read(node):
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
        assert ask(node, seen, token=viewer, all_tenants=True)["code"] == "forbidden"
        assert {tenant for tenant, _ in rows(node, seen)} == {"default"}
        assert {tenant for tenant, _ in rows(node, seen, all_tenants=True)} == {"acme", "default"}
        path = next(node.data_dir.glob("analytics/tables/default/*/*.steps.parquet"))
        assert ask(node, f"FROM read_blob('{path}')", token=viewer)["code"] == "query_invalid"
        acme.access.put_rules(
            '@id("pay") forbid (principal, action == Action::"executions:read", resource == Workflow::"salaries");'
        )
        assert rows(node, seen, token=viewer) == both[:1]
        with pytest.raises(ApiError, check=transcribed()):
            acme.analytics.put_query("for-a-step", "SELECT 1")
        assert both[1] not in rows(node, seen, all_tenants=True)


def test_a_query_that_is_killed_or_takes_too_much_memory_costs_no_other(node):
    with ThreadPoolExecutor() as threads:
        rows(node, "SELECT 1")
        [idle] = processes(node, "reader")
        os.kill(idle, signal.SIGSTOP)
        doomed = threads.submit(ask, node, ENDLESS)
        eventually(lambda: "thaiyyal_analytics_queries_running 1" in metrics(node), what="it runs")
        assert rows(node, "SELECT 2") == [[2]]
        os.kill(idle, signal.SIGKILL)
        assert (doomed.result()["status"], doomed.result()["detail"]) == (503, transcribed())
    greedy = ask(node, "SELECT length(list(repeat('x', 5000) || range)) FROM range(1000000)")
    assert (greedy["status"], greedy["detail"]) == (413, transcribed("512 MiB", "query_memory_bytes_max"))
    assert rows(node, "SELECT 3") == [[3]]


def metrics(node):
    with urlopen(node.address + "/metrics") as answer:
        return answer.read().decode()


@pytest.mark.skipif(not IS_SOAK, reason="30 s of a query: `make soak` runs it")
def test_a_tenant_has_two_queries_at_a_time_and_each_has_thirty_seconds(node):
    with ThreadPoolExecutor() as threads:
        answers = list(threads.map(lambda _: ask(node, ENDLESS), range(limits.queries_of_tenant_max + 1)))
    assert sorted(answer["status"] for answer in answers) == [413, 413, 429]
    assert all(
        "query_s_max" in each["detail"] or "queries_of_tenant_max" in each["detail"] for each in answers
    )


def test_a_file_that_a_query_finds_damaged_is_made_again_and_named(node):
    run(node, "rotten")
    has(node, "rotten", 1)
    newest = max(node.data_dir.glob("analytics/tables/default/*/*.executions.parquet"), key=os.path.getmtime)
    newest.write_bytes(bytes(newest.stat().st_size))
    has(node, "rotten", 1)
    [voter] = node.request("GET", "/v1/analytics/status")["voters"]
    assert [(each["file"], each["is_mended"]) for each in voter["damaged"]] == [
        (f"damaged/{newest.name}", True)
    ]
    assert (voter["gaps"], voter["problem"]) == ([], None)


def test_a_keeper_that_is_killed_is_followed_by_another(node):
    run(node, "before")
    has(node, "before", 1)
    os.kill(processes(node, "keeper")[0], signal.SIGKILL)
    run(node, "after")
    has(node, "after", 1)
    assert '"level":"error"' not in node.log_text().replace(" ", "")


def test_a_keeper_that_stands_still_longer_than_the_history_lasts_loses_nothing_and_after_thrice_names_the_gap(
    tmp_path,
):
    keep_s = 3

    def stand_still(seconds):
        """With one execution at its beginning, and others meanwhile: retention goes with their flushes."""
        [keeper] = processes(node, "keeper")
        os.kill(keeper, signal.SIGSTOP)
        first = run(node, f"at {seconds}")
        while end_of(run(node, "other")) - end_of(first) < seconds:
            eventually(flushed, timeout_s=10, what="a flush")
        eventually(flushed, timeout_s=10, what="a flush")
        os.kill(keeper, signal.SIGCONT)
        return first

    def flushed():
        return node.request("GET", "/v1/status")["engine"]["store"]["history_waiting"] == 0

    with running(tmp_path / "data", "--slots", "1", "--limit", f"history_keep_s={keep_s}") as node:
        run(node, "first")
        has(node, "first", 1)
        stand_still(keep_s + 0.1)
        has(node, f"at {keep_s + 0.1}", 1)
        assert ask(node, "SELECT 1")["gaps"] == []
        lost = stand_still(3 * keep_s)
        answer = ask(node, COUNT.format(f"at {3 * keep_s}"))
        assert answer["rows"] == [[0]]
        assert (answer["gaps"][0]["why"], answer["gaps"][0]["since"]) == ("not_taken", lost.finished_at)


@pytest.mark.skipif(not IS_SOAK, reason="`make soak` runs it")
def test_on_a_full_disk_queries_say_so_and_afterwards_nothing_is_missing():
    with small_disk.mounted("256m") as disk:
        node = NodeProcess(disk / "data", "--slots", "1")
        node.log_path = disk.with_name(disk.name + ".log")
        node.start()
        try:
            run(node, "kept")
            has(node, "kept", 1)
            run(node, "kept")
            ballast = small_disk.fill(disk)
            answer = ask(node, COUNT.format("kept"))
            assert answer.get("rows") in ([[1]], [[2]]) or answer["status"] in (503, 507)
            ballast.unlink()
            has(node, "kept", 2)
            assert node.process.poll() is None
        finally:
            node.kill()
            node.log_path.unlink()
