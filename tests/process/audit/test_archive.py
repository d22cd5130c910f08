"""Tests the audit log archive on real nodes, with a real bucket, failovers and a full disk."""

from __future__ import annotations

import contextlib
import json
import os
import random
import re
import sqlite3
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from io import BytesIO
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError

from node.features.audit.log.archive_stores import open_archive_store
from node.features.audit.storage.segment_writer import IN_THREAD_RECORDS_MAX
from tests.seeds import fresh_seed
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess, node, run_cli
from tests.support.servers import s3_store
from tests.support.servers.timestamp_authority import TimeAuthority
from tests.support.system.small_disk import fill, mounted
from tests.waiting import eventually
from thaiyyal.client import ApiError, Start, SyncClient

pytestmark = pytest.mark.timeout(600)

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
CHANGES = 10 if IS_SOAK else 1
NUMBER = {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}]}
KEYS = {
    "AWS_ACCESS_KEY_ID": s3_store.ACCESS_KEY,
    "AWS_SECRET_ACCESS_KEY": s3_store.SECRET_KEY,
    "AWS_DEFAULT_REGION": "us-east-1",
    "AWS_EC2_METADATA_DISABLED": "true",
    "NO_PROXY": "127.0.0.1",
}


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """Yield an S3 client whose store has the bucket `audit`, with object lock enabled."""
    if s3_store.WEED is None:
        pytest.skip("LEFT OUT: an archive in a bucket needs SeaweedFS (`weed`)")
    for name, value in KEYS.items():
        monkeypatch.setenv(name, value)
    with s3_store.s3_store(tmp_path / "store") as address:
        client = boto3.Session().client("s3", endpoint_url=address)
        client.create_bucket(Bucket="audit", ObjectLockEnabledForBucket=True)
        yield client


def start_some(client: SyncClient, count: int) -> list[str]:
    answers = client.batch([Start(workflow=NUMBER) for _ in range(count)])
    assert not [str(each) for each in answers if isinstance(each, ApiError)][:1]
    return [each.id for each in answers]


def all_records(client: SyncClient, **wanted: Any) -> list[Any]:
    records, cursor = [], None
    while True:
        page, cursor = client.audit.list(limit=500, cursor=cursor, **wanted)
        records += page
        if cursor is None:
            return records[::-1]


def wait_until_archived(client: SyncClient) -> Any:
    """Wait until all finalized segments are archived and timestamped, and return the status."""

    def look() -> Any:
        status = client.audit.status()
        return (
            status
            if not any(status[part] and status[part]["behind"] for part in ("archive", "stamps"))
            else None
        )

    return eventually(look, what="all is archived and stamped", every_s=0.2)


def verify_archive(archive: Path, *options: object) -> Any:
    done = subprocess.run(
        [sys.executable, "-I", archive / "verify.py", archive, "--json", *options],
        capture_output=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout
    return json.loads(done.stdout)["clusters"]


def test_no_segment_is_missing_or_written_twice_after_changes_of_leader(tmp_path: Path, store: Any) -> None:
    rng = random.Random(fresh_seed())
    address = f"s3://audit/thaiyyal?endpoint={store.meta.endpoint_url}"
    check_bucket(store, address.replace("thaiyyal", "other"))
    options = ["--slots", "1", "--audit-archive", address, "--limit", "audit_segment_max=20"]
    with (
        TimeAuthority(tmp_path / "tsa") as authority,
        running_cluster(tmp_path, options=[*options, "--audit-tsa", authority.url], env=KEYS) as cluster,
        cluster.client() as client,
    ):
        first_ca = tmp_path / "first-ca.crt"
        first_ca.write_bytes((cluster.nodes["v0"].data_dir / "security" / "ca.crt").read_bytes())
        started: list[str] = []
        for change in range(CHANGES):
            started += start_some(client, 200)
            kill_while_it_archives(cluster, client, rng)
            if change == 4:
                assert run_cli("cluster", "certificates", "rotate-ca", node=cluster.leader()).returncode == 0
        last = client.audit.finalize()
        status = wait_until_archived(client)
        records = all_records(client, tenant="default", action="startExecution")
        assert {each["target"] for each in records} == set(started)
        assert (status["gone"], status["outside_record"] >= last["last"]) == ([], True)

        def written() -> list[Any] | None:
            pages = store.get_paginator("list_object_versions").paginate(Bucket="audit", Prefix="thaiyyal/")
            found = [each for page in pages for each in page["Versions"]]
            return found if sum(each["Key"].endswith(".tsr") for each in found) >= last["number"] else None

        versions = eventually(written, what="the last stamp", every_s=0.3)
        assert max(Counter(each["Key"] for each in versions).values()) == 1
        for each in versions:
            (tmp_path / each["Key"]).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / each["Key"]).write_bytes(
                store.get_object(Bucket="audit", Key=each["Key"])["Body"].read()
            )
        [found] = verify_archive(tmp_path / "thaiyyal", "--ca", first_ca, "--tsa-ca", authority.ca_file)
        assert (found["records"][0], found["missing"], found["elsewhere"]) == (1, [], [])
        assert found["records"][1] >= last["last"]
        with pytest.raises(ClientError, match="AccessDenied"):
            store.delete_object(Bucket="audit", Key=versions[0]["Key"], VersionId=versions[0]["VersionId"])

        for each in cluster.alive():
            for file in (each.data_dir / "audit").glob("0000000001-*"):
                file.unlink()
        assert client.audit.list(target=started[0])[0][0]["number"] == records[0]["number"]
        assert s3_store.SECRET_KEY not in "".join(each.log_text() for each in cluster.alive())


def check_bucket(store: Any, address: str) -> None:
    """Assert that objects are written atomically and are never overwritten."""

    class Torn(BytesIO):
        def read(self, size: int | None = -1) -> bytes:
            if size not in (-1, 1 << 20):  # A read by the connection, after the headers were sent.
                raise ConnectionAbortedError
            return super().read(size)

    shelf = open_archive_store(address)
    with pytest.raises(OSError, match=r"\bbucket audit\b"):
        shelf.put("a", Torn(b"torn"))
    assert shelf.read("a", 0, 9) is None
    assert [shelf.put("a", BytesIO(text)) for text in (b"first", b"second")] == [True, False]
    assert [shelf.read("a", *place) for place in ((0, 9), (1, 2), (5, 1))] == [b"first", b"ir", b""]
    assert list(shelf.names()) == ["a"]
    assert not store.list_multipart_uploads(Bucket="audit").get("Uploads")
    with pytest.raises(OSError, match="NoSuchBucket"):
        open_archive_store(address.replace("audit", "nothing")).read("a", 0, 1)


def kill_while_it_archives(cluster: Cluster, client: SyncClient, rng: random.Random) -> None:
    leader, wanted = cluster.leader(), client.audit.status()["archive"]["segments"] + rng.randint(1, 4)
    eventually(lambda: client.audit.status()["archive"]["segments"] >= wanted, what="segments", every_s=0.01)
    leader.kill()
    cluster.leader()
    leader.start()
    cluster.wait_formed(voters=3, up=3)


def test_a_backup_includes_the_audit_segments_unless_they_are_declined(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as first, first.client() as client:
        started = start_some(client, 30)
        finalized = client.audit.finalize()["last"]
        eventually(lambda: rows_in(first) < 30, what="the rows are in their segment")
        plain = run_cli("cluster", "backup", str(tmp_path / "plain"), "--without-audit", node=first)
        whole = run_cli("cluster", "backup", str(tmp_path / "whole"), node=first)
    assert re.search(rf"\b{finalized} audit records", plain.stderr)
    assert "audit records" not in whole.stderr
    for name in ("plain", "whole"):
        assert (
            run_cli(
                "cluster", "restore", str(tmp_path / name), "--data-dir", str(tmp_path / f"of-{name}")
            ).returncode
            == 0
        )
    with node(tmp_path / "of-whole", "--slots", "1") as restored, restored.client() as client:
        assert [each["target"] for each in all_records(client, action="startExecution")] == started
    with node(tmp_path / "of-plain", "--slots", "1") as restored, restored.client() as client:
        eventually(lambda: client.audit.status()["gone"] == [[1, finalized]], what="it says what is gone")
        assert all_records(client, action="dropAuditRecords")[0]["target"] == f"1-{finalized}"


def test_the_cli_proves_a_record_of_a_large_segment_and_the_proof_verifies_offline(tmp_path: Path) -> None:
    archive, proof = tmp_path / "archive", tmp_path / "proof.json"
    with (
        TimeAuthority(tmp_path / "tsa") as authority,
        node(
            tmp_path / "n", "--slots", "1", "--audit-archive", str(archive), "--audit-tsa", authority.url
        ) as one,
        SyncClient(one.address) as client,
    ):
        started = [id for _ in range(IN_THREAD_RECORDS_MAX // 500 + 1) for id in start_some(client, 500)]
        assert "segment" in run_cli("audit", "finalize", node=one).stdout
        wait_until_archived(client)
        [record] = all_records(client, target=started[-1])
        proof.write_text(run_cli("audit", "prove", str(record["number"]), node=one).stdout)
        missing = run_cli("audit", "prove", "99999999", node=one)
    assert missing.returncode != 0
    assert "audit list" in missing.stderr
    assert "workflows list" not in missing.stderr
    trusted = ("--ca", str(one.data_dir / "security" / "ca.crt"), "--tsa-ca", str(authority.ca_file))
    ours = run_cli("audit", "verify", str(proof), *trusted)
    assert (ours.returncode, started[-1] in ours.stdout) == (0, True), ours.stdout + ours.stderr
    subprocess.run([sys.executable, "-I", archive / "verify.py", proof, *trusted], check=True)
    [cluster] = verify_archive(archive, *trusted)
    assert cluster["records"][1] >= record["number"]


def rows_in(node: NodeProcess) -> int:
    with contextlib.closing(
        sqlite3.connect(f"file:{node.data_dir}/history.db?mode=ro", uri=True)
    ) as connection:
        return connection.execute("SELECT count(*) FROM audit").fetchone()[0]


@pytest.mark.slow
def test_with_a_full_archive_and_audit_quota_the_node_keeps_working_and_reports_the_gap(
    tmp_path: Path,
) -> None:
    def doctor() -> dict[str, Any]:
        return {
            each["check"]: each
            for each in json.loads(run_cli("doctor", "--json", node=one).stdout)["findings"]
        }

    with mounted("4m") as disk:
        archive, ballast = disk / "archive", fill(disk)
        options = [
            "--audit-archive",
            str(archive),
            "--audit-disk",
            "1MB",
            "--limit",
            "audit_segment_max=2000",
        ]
        with node(tmp_path / "data", "--slots", "1", *options) as one, one.client() as client:
            warned = None
            while not (gone := client.audit.status()["gone"]):
                assert client.audit.status()["records"] < 400_000, "nothing is said of what had to go"
                start_some(client, 1000)
                if warned is None and client.audit.status()["disk"]["unarchived_bytes"] >= 500_000:
                    warned = doctor()
            assert warned is not None
            assert (warned["audit log"]["verdict"], warned["audit archive"]["verdict"]) == ("warn", "warn")
            assert "No space left" in warned["audit archive"]["text"]
            assert client.start(NUMBER, wait_s=60).status == "completed"
            said = re.search(r"missing +records 1 to (\d+)\n", run_cli("audit", "status", node=one).stdout)
            # More may be dropped meanwhile.
            assert gone[0][1] <= int(said[1]) <= client.audit.status()["gone"][0][1]
            ballast.unlink()
            client.audit.finalize()
            status = wait_until_archived(client)
            [found] = verify_archive(archive, "--ca", one.data_dir / "security" / "ca.crt")
            assert (found["missing"], found["records"]) == (status["gone"], [1, status["sealed"]])
            assert doctor()["audit archive"]["verdict"] == "ok"
