"""Tests the import and export of event logs on real nodes, and their replication to every voter."""

import gzip
import json
import re
import socket
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows
from node.features.analytics.exchange import limits
from node.features.analytics.exchange.state import IMPORTED_LOGS, ConvertedLog, PutImportedLog
from node.features.analytics.store.parts import PartFile, TablePart
from tests.features.analytics.exchange_rig import REPAIRS, send
from tests.features.analytics.node_helpers import processes, rows
from tests.support.nodes import login
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import node as running
from tests.support.nodes.node_process import run_cli
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal import SyncClient

pytestmark = pytest.mark.shard("analytics")

LOG = REPAIRS.read_bytes()
OTHER = LOG.replace(b'"receive"', b'"take in"')
FIRST = "SELECT path[1], count(*) FROM executions WHERE workflow = 'log/{}' GROUP BY 1"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("import") / "data", "--slots", "1") as started:
        yield started


def put(node, name, content=LOG, token=None):
    status, _, answer = send(node, "PUT", f"logs/{name}", content, token)
    return status, json.loads(answer)


def names(node, token=None):
    return [log["name"] for log in json.loads(send(node, "GET", "logs", token=token)[2])["logs"]]


def tokens(node, tenant, *roles):
    with node.client() as client:
        return [
            client.access.create_token(f"{tenant}-{role}", role=role, tenant=tenant).text for role in roles
        ]


def test_a_log_is_in_the_tables_from_its_import_until_it_is_replaced_or_deleted(node):
    assert (names(node), processes(node, "keeper")) == ([], [])
    status, log = put(node, "bikes")
    assert (status, log["workflow"], log["cases"], log["events"]) == (200, "log/bikes", 4, 17)
    assert put(node, "bikes", gzip.compress(LOG))[0] == 200
    assert put(node, "bikes", OTHER)[1]["code"] == "conflict"
    assert put(node, "bikes?replace=1", OTHER[:-20])[0] == 422
    assert rows(node, FIRST.format("bikes")) == [["receive", 4]]
    assert put(node, "bikes?replace=1", OTHER)[0] == 200
    assert (names(node), rows(node, FIRST.format("bikes"))) == (["bikes"], [["take in", 4]])
    assert [send(node, "DELETE", "logs/bikes")[0] for _ in range(2)] == [204, 404]
    assert (names(node), rows(node, FIRST.format("bikes"))) == ([], [])
    eventually(lambda: not list(node.data_dir.glob("analytics/work/*")), what="nothing is left")


def test_the_import_and_export_commands_leave_no_partial_file(node, tmp_path):
    assert run_cli("analytics", "import", str(REPAIRS), node=node).stderr == transcribed("log/repairs", 4, 17)
    assert "log/repairs" in run_cli("analytics", "logs", "list", node=node).stdout
    file = tmp_path / "again.xes"
    export = ("analytics", "export", "log/repairs", "-o", str(file))
    refused = run_cli(*export, "--table", "steps", node=node)
    assert (refused.returncode, list(tmp_path.iterdir())) == (4, [])
    unknown = run_cli(*export[:-1], str(tmp_path / "again.xlsx"), node=node)
    assert (unknown.stderr, list(tmp_path.iterdir())) == (transcribed(".xlsx"), [])
    assert re.search(r"\b4\b.*\b12\b", run_cli(*export, node=node).stderr)
    assert file.read_text().count("<event>") == 12
    deleted = run_cli("analytics", "logs", "delete", "log/repairs", "--json", node=node)
    assert json.loads(deleted.stdout) == {"deleted": "log/repairs"}


def test_an_export_says_how_fresh_it_is_and_is_in_the_audit_log(node):
    put(node, "told")
    status, headers, content = send(node, "GET", "export?workflow=log/told&format=csv")
    about = json.loads(headers["X-Thaiyyal-Export"])
    assert (status, about["counts"], about["bytes"], about["gaps"]) == (200, {"rows": 4}, len(content), [])
    assert about["complete_until"] > "2026"
    assert headers["Content-Disposition"] == 'attachment; filename="log-told-executions.csv"'

    def actions():
        return {record["action"] for record in node.request("GET", "/v1/audit?limit=500")["records"]}

    eventually(lambda: {"exportAnalytics", "putAnalyticsLog"} <= actions(), what="records")


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("GET", "export?format=xlsx"),
        ("GET", "export?format=csv&tags=shop"),
        ("GET", "export?table=secrets"),
        ("GET", "export?last=7"),
        ("PUT", "logs/a%2Fb"),
        ("GET", "files/0123456789abcdef.steps.parquet?day=2026-01-01"),
    ],
)
def test_invalid_requests_are_rejected(node, method, path):
    assert send(node, method, path)[0] == 400


def test_logs_and_files_belong_to_their_tenant_and_policies_apply_to_them(node):
    admin, viewer = tokens(node, "acme", "admin", "viewer")
    assert put(node, "open", token=viewer)[0] == 403
    assert [put(node, name, token=admin)[0] for name in ("open", "wages")] == [200, 200]
    assert ("open" in names(node), send(node, "DELETE", "logs/open")[0]) == (False, 404)
    listed = json.loads(send(node, "GET", "files", token=viewer)[2])
    assert [file["tenant"] for file in listed["files"]] == ["acme"] * 4
    one = "files/{name}?day={day}&node={0}".format(listed["node"], **listed["files"][0])
    assert [send(node, "GET", one, token=token)[0] for token in (viewer, None)] == [200, 404]
    assert send(node, "GET", "files?all_tenants=1", token=admin)[0] == 403
    with SyncClient(node.address, token=admin) as acme:
        acme.access.put_rules('@id("pay") forbid (principal, action, resource == Workflow::"log/wages");')
    assert names(node, viewer) == ["open"]
    assert put(node, "wages", token=admin)[0] == 403
    assert send(node, "DELETE", "logs/wages", token=admin)[0] == 404
    exported = send(node, "GET", "export?format=csv&since=2000-01-01", token=viewer)[2]
    assert (exported.count(b"log/open/"), exported.count(b"wages")) == (4, 0)
    for path in ("files", one):
        status, _, answer = send(node, "GET", path, token=viewer)
        assert (status, b"rules hide some of them" in answer) == (403, True)


def test_an_import_that_needs_approval_runs_once_it_is_approved(node):
    admin, author = tokens(node, "bank", "admin", "author")
    with SyncClient(node.address, token=admin) as bank:
        [agreeing] = [each.id for each in bank.access.tokens() if each.name == "bank-admin"]
        bank.access.put_rules(
            f'@id("two") @agree("1 of token:{agreeing}") forbid (principal, action == Action::"workflows:write", '
            'resource == Workflow::"log/held") unless { principal in Role::"admin" };'
        )
        status, held = put(node, "held", token=author)
        assert (status, names(node, author)) == (202, [])
        bank.approvals.approve(held["request"])
    eventually(lambda: rows(node, FIRST.format("held"), token=author) == [["receive", 4]], what="rows")


def test_stalled_uploads_use_their_tenants_slots_only_until_their_clients_disconnect(node):
    address, [other] = urlsplit(node.address), tokens(node, "calm", "viewer")
    head = f"PUT /v1/analytics/logs/slow HTTP/1.1\r\nHost: {address.netloc}\r\nContent-Length: 99\r\n"
    head += f"Authorization: {login.headers(node.address)['Authorization']}\r\nExpect: 100-continue\r\n\r\n"
    links = [
        socket.create_connection((address.hostname, address.port))
        for _ in range(limits.transfers_of_tenant_max)
    ]
    try:
        for link in links:
            link.sendall(head.encode())
            assert link.recv(100).startswith(b"HTTP/1.1 100")
        assert put(node, "more")[1]["limit"] == "transfers_of_tenant_max"
        assert send(node, "GET", "export", token=other)[0] == 200
    finally:
        for link in links:
            link.close()
    eventually(
        lambda: not list(node.data_dir.glob("analytics/work/*")), timeout_s=30, what="no upload is left"
    )
    assert [send(node, "HEAD", "export")[0] for _ in range(5)] == [200] * 5


def test_logs_are_limited_by_count_and_size_per_tenant_and_by_total_disk_space(monkeypatch):
    monkeypatch.setattr(limits, "logs_of_tenant_max", 2)
    monkeypatch.setattr(limits, "log_bytes_of_tenant_max", 100)
    at = SimpleNamespace(state=SimpleNamespace(more={IMPORTED_LOGS.name: Rows()}), now=0.0)

    def keep(tenant, name, size):
        part = TablePart("0" * 16, tenant, 0, 0, 0, 0, (PartFile("executions", 1, size, "", 1),), name)
        PutImportedLog(tenant, name, ConvertedLog(part, 1, "", {}), "n1", "ann", True, 150).apply(at)

    for fitting in (("a", "one", 99), ("a", "one", 60), ("a", "two", 40), ("b", "one", 50)):
        keep(*fitting)
    for limit, too_much in {
        "logs_of_tenant_max": ("a", "three", 0),
        "log_bytes_of_tenant_max": ("a", "two", 41),
        "analytics_bytes_max": ("c", "one", 1),
    }.items():
        with pytest.raises(Refusal, match=limit):
            keep(*too_much)


@pytest.mark.slow
def test_every_voter_has_the_logs_even_if_it_is_new_was_down_or_has_a_corrupt_file(tmp_path):
    def has(node, wanted):
        select = "SELECT workflow, count(*) FROM steps GROUP BY 1 ORDER BY 1"
        eventually(
            lambda: rows(node, select) == [[f"log/{name}", 12] for name in wanted], timeout_s=60, what="logs"
        )

    def sync(*more):
        done = run_cli(
            "analytics", "sync", str(tmp_path / "copy"), "--json", *more, node=worker, timeout_s=200
        )
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    with running_cluster(tmp_path, voters=1, workers=1) as cluster:
        first, worker = cluster.nodes.values()
        assert put(worker, "a")[0] == 200
        away, last = cluster.add("v1"), cluster.add("v2")
        cluster.wait_formed(voters=3, up=4)
        has(away, "a")
        assert put(worker, "b")[0] == 200
        for voter in (first, away, last):
            assert rows(voter, FIRST.format("b")) == [["receive", 4]]
        assert sync("--voter", cluster.ids["v1"])["node"] == cluster.ids["v1"]
        away.kill()
        assert (put(worker, "c")[0], send(worker, "DELETE", "logs/a")[0]) == (200, 204)
        assert send(worker, "GET", "export?workflow=log/c&format=xes")[2].count(b"<trace>") == 4
        moved = sync()
        assert (moved["node"] != cluster.ids["v1"], moved["files"], moved["removed"]) == (True, 4, 2)
        away.start()
        has(away, "bc")
        for file in last.data_dir.glob("analytics/tables/*/*/*.steps.parquet"):
            file.write_bytes(b"rot")
        has(last, "bc")
        for voter in (first, away, last):
            voter.kill()
        for voter in (first, away, last):
            voter.launch()
        for voter in (first, away, last):
            has(voter, "bc")
