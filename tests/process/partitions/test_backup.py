"""Backups, restores, recoveries and the audit log cover every partition."""

import json
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest

from node.features.backup.format import BackupInvalid, verify_backup
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import node, run_cli
from tests.support.nodes.partitions import create_partition, move_tenant, partition_view, request
from tests.support.rigs.classified_data import flow, node_options, step
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(400)

STEPS = (
    step("wait", "wait_signal", name="go"),
    step("greet", "expression", expression='"hello " + inputs.email'),
)
WAITING = flow(*STEPS, edges="wait>greet", subject=["inputs.email"], inputs={"email": {"class": "personal"}})
EMAIL = "ann@example.org"


def cli(*arguments, via=None, fails=False):
    done = run_cli(*map(str, arguments), node=via, timeout_s=120)
    assert (done.returncode != 0) == fails, done.stdout + done.stderr
    return done


def start(via, tenant):
    status, view = request(
        via, "POST", "/v1/executions", {"workflow": WAITING, "inputs": {"email": EMAIL}}, tenant=tenant
    )
    assert status in (200, 202), view
    return view["id"]


def resume(via, partition):
    """Wait until a restored or recovered partition is running, check that it is paused, and resume it."""
    eventually(
        lambda: (
            partition
            in [each["name"] for each in request(via, "GET", "/v1/cluster/pause")[1].get("paused", ())]
        ),
        timeout_s=60,
        every_s=0.2,
    )
    cli("cluster", "resume", "--partition", partition, "--yes", via=via)


def finish(via, tenant, id):
    """Wait until the execution is served, let it continue, and check that it completes."""
    path = f"/v1/executions/{id}"
    eventually(lambda: request(via, "GET", path, tenant=tenant)[0] == 200, timeout_s=60, every_s=0.2)
    assert request(via, "POST", f"{path}/signals/go", {}, tenant=tenant)[0] < 300
    view = request(via, "GET", f"{path}?wait_s=25", tenant=tenant)[1]
    assert (view["status"], view["final_output"]) == ("completed", f"hello {EMAIL}"), view


class Original:
    """A cluster with the partitions `batch` and `eu`, which must stay in eu-west, and its backups."""

    def __init__(self, folder):
        self.folder, self.options = folder, node_options(folder)
        self.cluster = Cluster(
            folder, options=[*self.options, "--audit-archive", str(folder / "archive"), "--voters", "1"]
        )

    def build(self):
        self.us = self.cluster.add("v0", options=["--region", "us-east"])
        self.eu = self.cluster.add("v1", options=["--region", "eu-west"])
        eventually(lambda: self.cluster.view()["members_up"] == 2, timeout_s=60)
        create_partition(self.eu, "eu", voters=1, home="eu-west", within=["eu-west"])
        create_partition(self.us, "batch", voters=1, home="us-east")
        self.ids = {tenant: start(self.us, tenant) for tenant in ("default", "jobs")}
        move_tenant(self.us, "jobs", "batch")
        cli("cluster", "backup", self.folder / "eu-early", "--partition", "eu", via=self.eu)
        move_tenant(self.eu, "shop", "eu")
        self.ids["shop"] = start(self.eu, "shop")
        self.backup = cli("cluster", "backup", self.folder / "all", "--json", via=self.us, fails=True)
        cli("cluster", "backup", self.folder / "eu", "--partition", "eu", via=self.eu)


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    made = Original(tmp_path_factory.mktemp("original"))
    try:
        made.build()
        yield made
    finally:
        made.cluster.close()


def test_a_partition_with_regions_is_backed_up_separately_and_only_there(original):
    summary = json.loads(original.backup.stdout)
    assert (summary["partitions"], summary["separate_partitions"]) == (["default", "batch"], ["eu"])
    assert summary["executions_live"] == 2
    assert "--partition eu" in original.backup.stderr
    assert request(original.us, "GET", "/v1/cluster/backup?partition=eu")[1]["code"] == "outside_region"
    cli("cluster", "backup", original.folder / "far", "--partition", "eu", via=original.us, fails=True)


def test_a_backup_that_lacks_a_partition_is_refused(original, tmp_path):
    content = (original.folder / "all").read_bytes()
    (tmp_path / "cut").write_bytes(content[: content.rindex(b"THAIYYAL-BACKUP\n")])
    assert "batch" in cli("cluster", "restore", tmp_path / "cut", "--dry-run", fails=True).stderr


def test_damage_in_a_later_partition_is_reported_with_its_position_in_the_file(original, tmp_path):
    content = (original.folder / "all").read_bytes()
    for size in (content.rindex(b"THAIYYAL-BACKUP\n") + 5, len(content) - 10):
        (tmp_path / "cut").write_bytes(content[:size])
        with pytest.raises(BackupInvalid, match=f"byte {size}:"):
            verify_backup(tmp_path / "cut")


def test_an_empty_partition_name_does_not_back_up_the_whole_cluster(original, tmp_path):
    cli("cluster", "backup", tmp_path / "eu", "--partition", "", via=original.eu, fails=True)


def test_a_restore_brings_back_every_partition(original, tmp_path):
    data = tmp_path / "restored"
    cli("cluster", "restore", original.folder / "all", "--data-dir", data)
    with node(data, *original.options, "--region", "eu-west") as restored:
        resume(restored, "default")
        finish(restored, "default", original.ids["default"])
        eventually(lambda: request(restored, "GET", "/v1/executions", tenant="jobs")[0] == 200, timeout_s=60)
        status, problem = request(restored, "POST", "/v1/tenants/jobs/move", {"to": "default"})
        assert (status, "cluster resume" in problem["detail"]) == (409, True)
        resume(restored, "batch")
        finish(restored, "jobs", original.ids["jobs"])
        status, problem = request(restored, "GET", "/v1/executions", tenant="shop")
        assert (status, "restore" in problem["detail"]) == (503, True)
        restored.stop()
        refused = cli("cluster", "restore", original.folder / "eu-early", "--data-dir", data, fails=True)
        assert "shop" in refused.stderr
        cli("cluster", "restore", original.folder / "eu", "--data-dir", data)
        restored.start()
        resume(restored, "eu")
        finish(restored, "shop", original.ids["shop"])
        move_tenant(restored, "jobs", "default")


def test_a_partition_can_be_restored_alone(original, tmp_path):
    cli("cluster", "restore", original.folder / "eu", "--data-dir", tmp_path / "alone")
    with node(tmp_path / "alone", *original.options) as alone:
        resume(alone, "default")
        finish(alone, "shop", original.ids["shop"])


def test_a_forced_restore_of_an_old_backup_starts_later_tenants_empty(original, tmp_path):
    data = tmp_path / "restored"
    cli("cluster", "restore", original.folder / "all", "--data-dir", data)
    cli("cluster", "restore", original.folder / "eu-early", "--data-dir", data, "--force")
    with node(data, *original.options, "--region", "eu-west") as restored:
        resume(restored, "eu")
        finish(restored, "shop", start(restored, "shop"))


def test_an_auditor_reads_every_partition_but_records_stay_in_their_region(original):
    def targets(via, query):
        status, page = request(via, "GET", f"/v1/audit?action=startExecution&{query}")
        return [each["target"] for each in page["records"]] if status == 200 else page["code"]

    assert (
        targets(original.eu, "tenant=shop") == targets(original.eu, "partition=eu") == [original.ids["shop"]]
    )
    assert targets(original.us, "tenant=shop") == targets(original.us, "partition=eu") == "outside_region"
    statuses = original.us.request("GET", "/v1/audit/status")["partitions"]
    assert [(each["name"], each["problem"]) for each in statuses] == [
        ("default", None),
        ("eu", None),
        ("batch", None),
    ]


def test_a_report_has_the_evidence_of_all_partitions(original):
    def report(via, query=""):
        day = f"{datetime.now(UTC):%F}"
        path = f"/v1/compliance/reports/soc2?from={day}&to={day}{query}"
        found = eventually(lambda: via.request("GET", path)["report"], timeout_s=60)
        return next(each for each in found["checks"] if each["id"] == "data-keys"), json.dumps(found)

    for tenant in ("shop", "jobs"):
        assert (
            request(original.eu, "POST", "/v1/workflows", {"id": "wait", "workflow": WAITING}, tenant=tenant)[
                0
            ]
            < 300
        )
    check, text = report(original.us)
    assert check["looked_at"] == 2
    assert ("jobs" in text, "shop" in text) == (True, False)
    assert report(original.eu, "&tenant=shop")[0]["looked_at"] == 1


def test_the_archive_has_a_chain_for_each_partition_even_after_its_deletion(original, tmp_path):
    archive, ca = original.folder / "archive", original.us.data_dir / "security" / "ca.crt"
    create_partition(original.us, "spare", voters=1, home="us-east")
    ids = {
        each["name"]: each["audit_id"]
        for each in original.us.request("GET", "/v1/audit/status")["partitions"]
    }
    original.us.request("DELETE", "/v1/cluster/partitions/spare")
    [deletion] = original.us.request("GET", "/v1/audit?action=deletePartition")["records"]
    seal = json.loads(max((archive / ids["spare"] / "segments").glob("*.seal.json")).read_text())
    assert seal["segment"]["hash"] in deletion["about"]

    cli("audit", "finalize", via=original.us)
    eventually(
        lambda: all(any((archive / id).glob("segments/*.seal.json")) for id in ids.values()), timeout_s=60
    )
    verdict = json.loads(cli("audit", "verify", archive, "--ca", ca, "--json").stdout)
    assert {each["cluster"] for each in verdict["clusters"]} == set(ids.values())
    subprocess.run([sys.executable, archive / "verify.py", archive, "--ca", ca], check=True)

    swapped = shutil.copytree(archive, tmp_path / "swapped")
    shutil.rmtree(swapped / ids["eu"])
    shutil.copytree(swapped / ids["batch"], swapped / ids["eu"])
    assert (
        json.loads(cli("audit", "verify", swapped, "--ca", ca, "--json", fails=True).stdout)["kind"]
        == "moved"
    )

    cli("audit", "export", tmp_path / "eu.jsonl", "--partition", "eu", via=original.eu)
    assert (
        json.loads(cli("audit", "verify", tmp_path / "eu.jsonl", "--ca", ca, "--json").stdout)["cluster"]
        == ids["eu"]
    )


def test_backups_during_moves_have_each_tenant_once_and_their_keys_fit_older_backups(original, tmp_path):
    options = ("--force", "--without-partition", "eu")
    with ThreadPoolExecutor(1) as pool:
        for to in ("default", "batch", "default"):
            moving = pool.submit(move_tenant, original.us, "jobs", to)
            done = run_cli("cluster", "backup", str(tmp_path / "new"), *options, "--json", node=original.us)
            assert (
                "jobs" in done.stderr if done.returncode else json.loads(done.stdout)["executions_live"] == 2
            )
            moving.result()
    cli("cluster", "backup", tmp_path / "new", *options, via=original.us)
    checked = cli(
        "cluster", "restore", original.folder / "all", "--keys", tmp_path / "new.keys", "--dry-run", "--json"
    )
    assert json.loads(checked.stdout)["marked"]["whole"] == 2


def test_a_partition_that_does_not_respond_is_named(original):
    create_partition(original.us, "far", voters=1, home="eu-west")
    original.eu.kill()
    status, problem = request(original.us, "GET", "/v1/cluster/backup", timeout_s=60)
    assert (status, "partition far" in problem["detail"]) == (503, True)
    statuses = original.us.request("GET", "/v1/audit/status")["partitions"]
    assert [each["name"] for each in statuses if each["problem"]] == ["eu", "far"]
    assert request(original.us, "DELETE", "/v1/cluster/partitions/far", timeout_s=60)[0] == 409


def test_a_missing_partition_is_recovered_from_the_folder_of_an_old_voter(original, tmp_path):
    data = tmp_path / "restored"
    original.eu.kill()
    cli("cluster", "restore", original.folder / "all", "--data-dir", data)
    shutil.copytree(original.eu.data_dir / "partitions" / "eu.1", data / "partitions" / "eu.1")
    cli("cluster", "recover", "--single", "--partition", "eu", "--data-dir", data, "--yes")
    with node(data, *original.options, "--region", "eu-west") as restored:
        resume(restored, "eu")
        finish(restored, "shop", original.ids["shop"])


def test_recovery_of_one_partition_and_then_of_the_whole_cluster(tmp_path):
    with running_cluster(tmp_path, voters=3, options=node_options(tmp_path)) as cluster:
        first, second, third = cluster.nodes.values()
        create_partition(first, "batch", voters=3)
        move_tenant(first, "jobs", "batch")
        ids = [start(first, "jobs") for _ in range(2)]
        # The old voters are still running, and must give way to the recovered replica.
        eventually(
            lambda: (
                request(first, "GET", f"/v1/executions/{ids[1]}?consistency=stale", tenant="jobs")[0] == 200
            )
        )
        first.stop()
        cli("cluster", "recover", "--single", "--partition", "batch", "--data-dir", first.data_dir, "--yes")
        first.start()
        eventually(
            lambda: all(
                (each.data_dir / "partitions" / "batch.2").exists() for each in (first, second, third)
            ),
            timeout_s=60,
        )
        eventually(lambda: partition_view(second, "batch").get("voters_live") == 3, timeout_s=90, every_s=0.2)
        resume(second, "batch")
        finish(second, "jobs", ids[0])
        assert (second.data_dir / "partitions" / "batch.1" / "raft").exists()

        second.kill()
        third.kill()
        first.kill()
        unknown = first.data_dir / "partitions" / "later.4"
        unknown.mkdir()
        cli("cluster", "recover", "--single", "--data-dir", first.data_dir, "--yes")
        first.start()
        eventually(
            lambda: len(request(first, "GET", "/v1/cluster/pause")[1].get("paused", ())) == 2, timeout_s=60
        )
        assert first.request("POST", "/v1/cluster/resume", {"repeat_writes": True}) == {"paused": []}
        finish(first, "jobs", ids[1])
        assert not unknown.exists()
        assert list(unknown.parent.glob("later.4.old-*"))
