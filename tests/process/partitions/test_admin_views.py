"""The commands for partitions, and the views of the whole cluster."""

import csv
import io
import json
from decimal import Decimal
from urllib.request import urlopen

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.nodes.partitions import request
from tests.waiting import eventually

TENANTS = {"home": "default", "shop": "eu"}
PRICES = {"currency": "EUR", "nodes": [{"per_hour": "3600"}]}
BUSY = {
    "language": 2,
    "nodes": [{"id": "n", "type": "expression", "data": {"expression": "1 + 1"}}],
    "edges": [],
}
STUCK = {**BUSY, "nodes": [{**BUSY["nodes"][0], "policy": {"queue": "paused"}}]}


def cli(node, *arguments, status=0):
    done = run_cli(*arguments, node=node, timeout_s=120)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("views"), voters=1) as cluster:
        node = cluster.nodes["v0"]
        cli(node, "cluster", "partitions", "create", "eu")
        cli(node, "tenants", "move", "shop", "--to", "eu")
        folder = tmp_path_factory.mktemp("workflows")
        (folder / "busy.json").write_text(json.dumps(BUSY))
        (folder / "stuck.json").write_text(json.dumps(STUCK))
        cli(node, "apply", str(folder), "--tenant", "home", "--tenant", "shop")
        node.request("PUT", "/v1/cost/prices", PRICES)
        node.request("POST", "/v1/queues/paused/pause", {})
        for tenant in TENANTS:
            for _ in range(3):
                body = {"workflow_id": "busy", "wait_s": 20}
                assert request(node, "POST", "/v1/executions", body, tenant=tenant)[0] == 200
            request(node, "POST", "/v1/executions", {"workflow_id": "stuck"}, tenant=tenant)
        yield node


def test_a_repeated_command_says_that_nothing_has_changed(node):
    assert "already" in run_cli("tenants", "move", "shop", "--to", "eu", node=node).stderr
    assert "partition eu" in cli(node, "tenants", "show", "shop")
    body = {"name": "eu", "survive": "region"}  # The cluster also lacks the regions for this.
    assert "already" in request(node, "POST", "/v1/cluster/partitions", body)[1]["detail"]


def test_the_log_lines_of_a_leader_name_its_partition(node):
    elected = [
        each for each in node.events() if each["event"] == "raft.role_changed" and each["role"] == "leader"
    ]
    assert {each.get("partition") for each in elected} == {None, "eu"}


def test_the_list_shows_each_partition_with_its_tenants_and_executions(node):
    listed = json.loads(cli(node, "cluster", "partitions", "list", "--json"))
    assert [
        (each["name"], each["tenants"], each["executions_live"], each["survives"]) for each in listed
    ] == [
        ("default", 1, 1, "nothing"),
        ("eu", 1, 1, "nothing"),
    ]
    assert [each["partition"] for each in json.loads(cli(node, "tenants", "list", "--json"))] == ["eu"]
    assert "eu" in cli(node, "status").split()


def test_doctor_says_what_a_partition_does_not_survive(node):
    findings = json.loads(run_cli("doctor", "--json", node=node).stdout)["findings"]
    assert [each["verdict"] for each in findings if each["check"] == "partition eu"] == ["warn"]


def test_queues_and_autoscaling_add_up_the_backlogs(node):
    [queue] = [each for each in node.request("GET", "/v1/queues")["queues"] if each["name"] == "paused"]
    assert (queue["waiting"], queue["paused"], queue["workers"]) == (2, True, 1)
    assert (
        node.request("GET", "/v1/autoscale")["total"]["slots"] == node.request("GET", "/v1/cluster")["slots"]
    )
    assert len(node.request("GET", "/v1/autoscale/work")["nodes"]) == 1
    blockers = node.request("GET", "/v1/blockers")["blockers"]
    assert sum(each["waiting"] for each in blockers if each["code"] == "queue_paused") == 2


def test_metrics_label_the_series_of_other_partitions(node):
    with urlopen(node.address + "/metrics") as response:
        families = {each.name: each for each in text_string_to_metric_families(response.read().decode())}
    live = {each.labels.get("partition"): each.value for each in families["thaiyyal_executions_live"].samples}
    assert live == {None: 1, "eu": 1}
    assert [each.labels for each in families["thaiyyal_disk_free_bytes"].samples] == [{}]


def test_usage_covers_all_partitions(node):
    usage = node.request("GET", "/v1/usage?by=tenant")
    assert {each["tenant"]: each["attempts"] for each in usage["usage"]} == {"home": 3, "shop": 3}
    assert [each["attempts"] for each in node.request("GET", "/v1/usage?by=day")["usage"]] == [6]


@pytest.mark.parametrize("by", ["tenant", "day", "step"])
def test_cost_covers_all_partitions_and_counts_each_node_once(node, by):
    def reports():
        found = [
            node.request("GET", f"/v1/cost?by={by}{query}") for query in ("", "&tenant=home", "&tenant=shop")
        ]
        return found if len({each["as_of"] for each in found}) == 1 else None

    whole, *tenants = eventually(reports)
    amounts = [Decimal(each["total"]["amount"]) for each in tenants]
    total, idle = Decimal(whole["total"]["amount"]), Decimal(whole["total"]["idle"])
    assert min(amounts) > 0
    assert total - idle == sum(amounts)
    assert total == sum(Decimal(line["amount"]) for line in whole["lines"])
    # The node costs one euro per second, and is counted up to the end of the current minute.
    assert total <= node.request("GET", "/v1/status")["uptime_s"] + 60


def test_the_cost_export_has_the_total_of_the_report(node):
    def totals():
        before = node.request("GET", "/v1/cost")
        with urlopen(node.address + "/v1/cost/export?format=focus-1.0") as response:
            rows = list(csv.DictReader(io.StringIO(response.read().decode())))
        same_minute = node.request("GET", "/v1/cost")["as_of"] == before["as_of"]
        return same_minute and (
            Decimal(before["total"]["amount"]),
            sum(Decimal(row["BilledCost"]) for row in rows),
        )

    reported, exported = eventually(totals)
    assert reported == exported


def test_a_query_of_all_tenants_names_the_partitions_that_it_lacks(node):
    def gaps(tenant, all_tenants):
        body = {"sql": "SELECT count(*) FROM executions", "all_tenants": all_tenants}
        found = request(node, "POST", "/v1/analytics/sql", body, tenant=tenant)[1]["gaps"]
        return [gap["partition"] for gap in found if gap["why"] == "other_partitions"]

    assert (gaps("home", True), gaps("shop", True), gaps("home", False)) == (["eu"], ["default"], [])
    warning = run_cli("analytics", "sql", "SELECT 1", "--all-tenants", node=node, timeout_s=120).stderr
    assert {"eu", "shop"} <= set(warning.split())


def test_the_parquet_files_and_the_audit_export_name_the_partitions_that_they_lack(node):
    gaps = node.request("GET", "/v1/analytics/files?all_tenants=1")["gaps"]
    assert [gap["partition"] for gap in gaps if "partition" in gap] == ["eu"]
    for query, others in (("", "eu"), ("?partition=eu", None), ("?tenant=shop", None)):
        with urlopen(f"{node.address}/v1/audit:export{query}") as response:
            assert response.headers["X-Thaiyyal-Other-Partitions"] == others
            assert response.read()


def test_a_simulation_does_not_reveal_the_names_of_other_partitions(node):
    def simulate():
        status, found = request(node, "POST", "/v1/workflows/busy/what-if", {"slots": 2}, tenant="home")
        return status == 200 and found

    gaps = [gap for gap in eventually(simulate, timeout_s=60)["gaps"] if gap["why"] == "not_simulated"]
    assert [gap["partition"] for gap in gaps] == ["*"]


def test_apply_names_an_invalid_tenant(node, tmp_path):
    (tmp_path / "busy.json").write_text(json.dumps(BUSY))
    done = run_cli("apply", str(tmp_path), "--tenant", "bad name", node=node)
    assert (done.returncode, "'bad name'" in done.stderr) == (2, True)
    assert "'bad name'" in request(node, "GET", "/v1/workflows", tenant="bad name")[1]["detail"]
