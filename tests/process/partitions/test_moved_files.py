"""A tenant's history, payloads, step logs, analytics and audit records move with it, and leave the source's disks.

The tests share one story and run in order. The tenant moves to `eu` while a voter is down, and later moves back.
"""

import contextlib
import gzip
import json
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from urllib.request import Request, urlopen

import pytest

from tests.features.audit.streams.receivers import http_receiver
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.nodes.partitions import create_partition, move_tenant, partition_view, request
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(450)

MARKER, EXPIRED, HISTORY_MAX = "MARKER-OF-SHOP", 5, 30
XES = Path(__file__).parents[2] / "features" / "analytics" / "repairs.xes"
QUICK = {"nodes": [{"id": "n", "type": "number", "data": {"value": 7}}], "edges": []}
SIGNAL = {"id": "go", "type": "wait_signal", "data": {"name": "go", "timeout": "720h"}}


def printing(*then, note=MARKER, **data):
    step = {"id": "print", "type": "print_note", "data": {"note": note, **data}}
    step["policy"] = {"retry": {"max_attempts": 1}}
    edges = [{"source": "print", "target": each["id"]} for each in then]
    return {"language": 2, "nodes": [step, *then], "edges": edges}


def call(node, method, path, body=None, *, tenant="shop"):
    status, response = request(node, method, path, body, tenant=tenant)
    assert status < 300, response
    return response


def raw(node, method, path, data=None):
    headers = {"X-Thaiyyal-Tenant": "shop", "Content-Type": "application/json"}
    with urlopen(Request(node.address + path, data, headers, method=method)) as response:
        return response.read()


def start(node, workflow, *, tenant="shop", wait_s=30):
    return call(node, "POST", "/v1/executions", {"workflow": workflow, "wait_s": wait_s}, tenant=tenant)["id"]


def counted(node, tenant="shop"):
    """Return the number of rows and of executions in a tenant's analytics, and the number of imported cases."""
    sql = (
        "SELECT count(*) FILTER (workflow NOT LIKE 'log/%'), count(DISTINCT id) FILTER (workflow NOT LIKE 'log/%'), "
        f"count(*) FILTER (workflow LIKE 'log/%') FROM executions WHERE tenant = '{tenant}'"
    )
    status, response = request(node, "POST", "/v1/analytics/sql", {"sql": sql}, tenant=tenant)
    return response["rows"][0] if status == 200 else response


def audit_records(node, query="tenant=shop&limit=4"):
    records, cursor = [], ""
    while cursor is not None:
        page = call(node, "GET", f"/v1/audit?{query}{cursor and '&cursor=' + cursor}")
        records, cursor = records + page["records"], page["cursor"]
    return records


def listed_with_all_tenants(node, partition, records):
    """Return the given records as often as the unfiltered list of a partition has them."""
    return [each for each in audit_records(node, f"partition={partition}&limit=20") if each in records]


def reported_actions(node):
    """Return the kinds of manual interventions, and the number of reviews, in the compliance report on all tenants."""
    now = datetime.now(UTC)
    path = f"/v1/compliance/reports/soc2?from={now - timedelta(days=1):%F}&to={now:%F}"
    report = eventually(lambda: node.request("GET", path)["report"], timeout_s=60)
    [reviews] = [each["looked_at"] for each in report["checks"] if each["id"] == "reviews-held"]
    return [each["kind"] for each in report["interventions"]], reviews


def log_texts(node, id, tenant="shop"):
    logs = call(node, "GET", f"/v1/executions/{id}/logs", tenant=tenant)
    return [line["text"].strip() for line in logs["lines"] if line["stream"] == "stdout"], logs["missing"]


def files_with_marker(cluster, partition):
    """Return the files of a partition that contain the marker or the tenant's analytics."""
    found = []
    for node in cluster.nodes.values():
        for path in node.data_dir.rglob("*"):
            is_own = ("partitions" in path.relative_to(node.data_dir).parts) == (partition != "default")
            try:
                if (
                    is_own
                    and path.is_file()
                    and ("tables/shop" in str(path) or MARKER.encode() in path.read_bytes())
                ):
                    found.append(str(path.relative_to(cluster.directory)))
            except FileNotFoundError:
                continue
    return found


def files_with_audit_records(cluster, partition, records):
    """Return the files of a partition that contain the salt of one of these records, also if they are compressed."""
    found = []
    for node in cluster.nodes.values():
        for path in node.data_dir.rglob("*"):
            if ("partitions" in path.relative_to(node.data_dir).parts) == (partition != "default"):
                with contextlib.suppress(FileNotFoundError, IsADirectoryError):
                    content = path.read_bytes() if path.is_file() else b""
                    content = gzip.decompress(content) if path.name.endswith(".jsonl.gz") else content
                    found += [path] * any(record["salt"].encode() in content for record in records)
    return found


@pytest.fixture(scope="module")
def story(tmp_path_factory):
    directory = tmp_path_factory.mktemp("moved-files")
    options = ("--slots", "1", "--load", "tests.process.partitions.printing_steps")
    options += ("--limit", f"history_keep_max={HISTORY_MAX}", "--audit-archive", str(directory / "archive"))
    with running_cluster(directory / "nodes", options=options) as cluster, http_receiver() as receiver:
        node = cluster.leader()
        create_partition(node, "eu", voters=3)
        url = f"http://127.0.0.1:{receiver.port}/"
        story = SimpleNamespace(cluster=cluster, node=node, receiver=receiver, url=url, directory=directory)
        first, *_ = [start(node, QUICK) for _ in range(EXPIRED - 1)]
        call(node, "POST", f"/v1/executions/{first}/fork", {"from_step": "n", "inputs": {"changed": True}})
        for each in cluster.nodes.values():
            eventually(lambda each=each: counted(each)[0] == EXPIRED, timeout_s=60, every_s=0.5)
        for _ in range(HISTORY_MAX):
            start(node, QUICK, tenant="other")
        eventually(
            lambda: not call(node, "GET", "/v1/executions")["executions"], what="the old executions to expire"
        )
        node.request("POST", "/v1/audit:seal")
        story.other = start(node, printing(note="stays", times=50_000), tenant="other")
        story.large = start(node, printing(times=100_000))
        story.failed = start(node, printing(needs=str(directory / "fixed")))
        story.live = start(node, printing(SIGNAL), wait_s=0)
        eventually(lambda: log_texts(node, story.live)[0], what="the last line")
        raw(node, "PUT", "/v1/analytics/logs/repairs", XES.read_bytes())
        story.payload = json.loads(raw(node, "PUT", "/v1/payloads", json.dumps(MARKER * 100_000).encode()))[
            "payload"
        ]
        story.output = call(node, "GET", f"/v1/executions/{story.large}")["final_output"]
        story.cases = counted(node)[2]
        story.listed = call(node, "GET", "/v1/executions")["executions"]
        story.history = call(node, "GET", f"/v1/executions/{story.large}/history")
        call(node, "POST", "/v1/access/tokens", {"name": "reviewed", "role": "viewer"})
        entry, *_ = call(node, "GET", "/v1/access/review")["entries"]
        call(node, "POST", "/v1/access/review", {"keep": [entry["id"]]})
        story.records = audit_records(node)
        story.down = next(each for each in cluster.nodes.values() if each is not node)
        story.down.kill()
        eventually(lambda: partition_view(node, "eu").get("voters_live") == 2, timeout_s=60)
        move_tenant(node, "shop", "eu")
        yield story


def test_ended_executions_are_listed_and_readable_with_their_large_values(story):
    node = story.node
    listed = call(node, "GET", "/v1/executions")["executions"]
    fields = ("id", "status", "created_at")
    assert [[each[name] for name in fields] for each in listed] == [
        [each[name] for name in fields] for each in story.listed
    ]
    assert call(node, "GET", f"/v1/executions/{story.large}/history") == story.history
    assert json.loads(raw(node, "GET", f"/v1/payloads/{story.payload}")) == MARKER * 100_000
    assert call(node, "GET", f"/v1/executions/{story.large}")["final_output"] == story.output


def test_step_logs_arrive_and_count_as_complete(story):
    for id in (story.large, story.failed, story.live):
        assert log_texts(story.node, id) == ([MARKER], [])


def test_executions_can_be_retried_forked_and_replayed(story):
    node = story.node
    (story.directory / "fixed").touch()
    call(node, "POST", f"/v1/executions/{story.failed}/retry", {})
    call(node, "POST", f"/v1/executions/{story.live}/signals/go", {})
    fork = call(node, "POST", f"/v1/executions/{story.large}/fork", {"from_step": "print"})["id"]
    for id in (story.failed, story.live, fork, story.large):
        assert call(node, "GET", f"/v1/executions/{id}?wait_s=30")["status"] == "completed"
        last = call(node, "GET", f"/v1/executions/{id}/history")["events"][-1]["seq"]
        moment = call(node, "GET", f"/v1/executions/{id}/at/{last}")
        assert (moment["status"], moment["exact_until"]) == ("completed", None)


def test_audit_records_keep_their_text_and_are_searchable(story):
    records = audit_records(story.node)
    assert records[-len(story.records) :] == story.records
    assert "receiveAuditRecords" in [record["action"] for record in records]
    found = call(story.node, "GET", f"/v1/audit?tenant=shop&action=startExecution&target={story.large}")
    assert [record["target"] for record in found["records"]] == [story.large]
    assert listed_with_all_tenants(story.node, "eu", story.records) == story.records
    assert listed_with_all_tenants(story.node, "default", story.records) == []


def test_a_voter_that_was_down_gets_the_tenant_and_no_disk_of_the_source_keeps_it(story):
    assert files_with_marker(story.cluster, "default")
    assert files_with_audit_records(story.cluster, "default", story.records)
    for node in story.cluster.alive():
        eventually(
            lambda node=node: any(
                each.get("event") == "partitions.tenant_scrubbed" for each in node.events()
            ),
            timeout_s=90,
        )
    story.down.start()
    eventually(lambda: not files_with_marker(story.cluster, "default"), timeout_s=60, every_s=1)
    eventually(
        lambda: not files_with_audit_records(story.cluster, "default", story.records), timeout_s=60, every_s=1
    )
    for node in story.cluster.nodes.values():
        expected = [EXPIRED + 4, EXPIRED + 4, story.cases]
        eventually(lambda node=node, expected=expected: counted(node) == expected, timeout_s=90, every_s=1)
        assert counted(node, "other")[0] == HISTORY_MAX + 1
    assert reported_actions(story.node) == (["changed_fork"], 1)
    assert log_texts(story.down, story.other, "other") == (["stays"], [])
    assert story.large.encode() in b"".join(
        path.read_bytes() for path in story.down.data_dir.glob("partitions/eu.*/**/history.db*")
    )


def test_a_tenant_that_returns_has_nothing_twice_and_its_stream_has_no_gap(story):
    node = story.node
    stream = "/v1/audit/streams/siem?of=shop"
    call(node, "PUT", stream, {"to": story.url})
    call(node, "POST", stream.replace("?", "/pause?"))
    before = start(node, QUICK)
    records = audit_records(node)
    move_tenant(node, "shop", "default")
    call(node, "POST", stream.replace("?", "/resume?"))
    after = start(node, QUICK)
    eventually(lambda: after in [body.get("target") for body in story.receiver.bodies()], timeout_s=30)
    assert [body["target"] for body in story.receiver.bodies() if body.get("action") == "startExecution"] == [
        before,
        after,
    ]

    assert reported_actions(node) == (["changed_fork"], 1)
    found = audit_records(node)
    assert found[-len(records) :] == records
    assert len({record["salt"] for record in found}) == len(found)
    assert listed_with_all_tenants(node, "default", found) == found
    assert log_texts(node, story.failed)[0] == [MARKER, MARKER]
    for each in story.cluster.nodes.values():
        expected = [EXPIRED + 6, EXPIRED + 6, story.cases]
        eventually(lambda each=each, expected=expected: counted(each) == expected, timeout_s=90, every_s=1)
    eventually(lambda: not files_with_marker(story.cluster, "eu"), timeout_s=60, every_s=1)
    eventually(lambda: not files_with_audit_records(story.cluster, "eu", records), timeout_s=60, every_s=1)
    assert audit_records(node)[-len(found) :] == found


def test_both_audit_chains_verify(story):
    archive, node = story.directory / "archive", story.node
    node.request("POST", "/v1/audit:seal")
    eventually(
        lambda: len({path.parent for path in archive.glob("*/segments/*.seal.json")}) == 2, timeout_s=30
    )
    trusted = ("--ca", str(node.data_dir / "security" / "ca.crt"))
    assert run_cli("audit", "verify", str(archive), *trusted).returncode == 0
    subprocess.run([sys.executable, "-I", archive / "verify.py", archive, *trusted], check=True)
    archived = b"".join(gzip.decompress(path.read_bytes()) for path in archive.glob("*/segments/*.jsonl.gz"))
    assert all(record["salt"].encode() in archived for record in story.records)
    for partition in ("default", "eu"):
        export = story.directory / f"{partition}.jsonl"
        written = run_cli("audit", "export", str(export), "--partition", partition, node=node)
        assert written.returncode == 0, written.stderr
        verdict = json.loads(run_cli("audit", "verify", str(export), *trusted, "--json").stdout)
        assert verdict["withheld"] > 0
