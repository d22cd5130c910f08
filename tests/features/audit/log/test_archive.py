"""Tests archives, timestamps and proofs by checking them with `verify.py` and `openssl`."""

from __future__ import annotations

import dataclasses
import gzip
import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from node.errors import NotFound, Unavailable
from node.features.audit.log import state
from node.features.audit.log.archive_format import build_statement
from node.features.audit.log.archive_stores import normalize_archive_location
from node.features.audit.log.proofs import build_inclusion_proof
from node.features.audit.log.status import build_audit_status
from node.features.audit.storage import segmenter
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.record_filter import AuditRecordFilter
from node.identity.identity import bootstrap_cluster
from tests.features.audit.log.voters_rig import HOUR_S, Voters, voters
from tests.support.nodes.node_process import ROOT
from tests.support.servers.timestamp_authority import TimeAuthority
from tests.transcripts import transcribed

pytestmark = pytest.mark.slow

VERIFY = ROOT / "node/features/audit/log/enclosed/verify.py"


@pytest.fixture
def authority(tmp_path: Path) -> Iterator[TimeAuthority]:
    with TimeAuthority(tmp_path / "tsa") as found:
        yield found


@pytest.fixture
def archive(tmp_path: Path) -> Path:
    return tmp_path / "archive"


def run_verifier(what: Path, ca: bytes, *options: object) -> dict[str, Any]:
    what.with_name("ca.crt").write_bytes(ca)
    command = [sys.executable, "-I", VERIFY, what, "--json", "--ca", what.with_name("ca.crt"), *options]
    found = json.loads(subprocess.run(command, capture_output=True, check=False).stdout)
    assert found["sound"], found
    return found["clusters"][0] if "clusters" in found else found


def written(archive: Path, pattern: str) -> list[Path]:
    return sorted(archive.glob(f"*/segments/{pattern}"))


async def node_actions(rig: Voters) -> list[str]:
    return [each["action"] for each in await rig.found(AuditRecordFilter(who="node:"))]


async def test_segments_deleted_from_disk_are_searched_in_the_archive(tmp_path, identity, archive, authority):
    settings = {"audit_archive": str(archive), "audit_tsa": authority.url, "audit_disk_bytes": 7000}
    async with voters(tmp_path, identity, audit_keep_s=4 * HOUR_S, **settings) as rig:
        for _ in range(6):
            await rig.write(100)
            await rig.work(HOUR_S)
        segments = rig.leader.singleton(AuditLog).segments
        assert len(rig.on_disk("a")) == 2
        assert await rig.numbers() == list(range(1, 603))
        assert [each["number"] for each in await rig.found(AuditRecordFilter(target="k7"))] == [7]
        assert await node_actions(rig) == ["startAuditArchive", "startAuditStamps"]
        found = run_verifier(archive, identity.ca_cert, "--tsa-ca", authority.ca_file)
        assert (found["records"], found["missing"]) == ([1, 602], [])
        assert found["outside_time"] == segments.newest.stamped // 1000 * 1000
        for segment, stamp in zip(segments.values(), written(archive, "*.tsr"), strict=True):
            assert authority.accepts(stamp.read_bytes(), build_statement(segment).digest())
        assert (archive / "verify.py").read_bytes() == VERIFY.read_bytes()
        assert (archive / "FORMAT.md").exists()
        shutil.move(archive, tmp_path / "unmounted")
        await rig.work(61)
        assert (await build_audit_status(rig.all["a"], include_details=True)).archive.problem == transcribed()
        assert not archive.exists()
        with pytest.raises(Unavailable, check=transcribed()):
            await rig.found(AuditRecordFilter(target="k7"))


@pytest.mark.parametrize("left", [".jsonl.gz", ".index", ".seal.json"])
async def test_the_next_leader_resumes_after_any_file_even_with_another_zlib(
    tmp_path, identity, archive, monkeypatch, left
):
    async with voters(tmp_path, identity, "ab", audit_archive=str(archive)) as rig:
        await rig.write(5000)
        rig.away.add("b")
        await rig.work(HOUR_S, but=["Archive"])
        # The write is not recorded in the state.
        await rig.all["a"].archiver._write(rig.leader.singleton(AuditLog).segments[1])
        ends = [".jsonl.gz", ".index", ".seal.json"]
        for end in ends[ends.index(left) + 1 :]:
            written(archive, f"*{end}")[0].unlink()
        before = {path: path.stat().st_ino for path in written(archive, "*")}
        monkeypatch.setattr(segmenter, "_COMPRESSION_LEVEL", 1)
        rig.away = {"a"}
        await rig.lead("b")
        await rig.work()
        assert rig.leader.singleton(AuditLog).segments[1].archive
        assert before.items() <= {path: path.stat().st_ino for path in written(archive, "*")}.items()
        shutil.rmtree(tmp_path / "b" / "audit")
        assert [each["number"] for each in await rig.found(AuditRecordFilter(target="k4500"))] == [4500]
        assert run_verifier(archive, identity.ca_cert)["records"] == [1, 5000]


@pytest.mark.parametrize("end", [".jsonl.gz", ".index", ".seal.json"])
async def test_a_conflicting_file_is_reported_and_not_overwritten(tmp_path, identity, archive, end):
    async with voters(tmp_path, identity, audit_archive=str(archive)) as rig:
        await rig.write(3)
        await rig.work(HOUR_S, but=["Archive"])
        planted = (
            archive
            / identity.cluster_id
            / "segments"
            / (rig.leader.singleton(AuditLog).segments[1].name + end)
        )
        planted.parent.mkdir(parents=True)
        planted.write_bytes(forged := gzip.compress(b"{}\n"))
        await rig.work()
        await rig.work(61)
        assert rig.all["a"].jobs["Archive"].problem == transcribed()
        assert (planted.read_bytes(), rig.leader.singleton(AuditLog).segments[1].archive) == (forged, 0)
        planted.unlink()
        await rig.work()
        assert await node_actions(rig) == ["startAuditArchive", "failAuditArchive", "resumeAuditArchive"]
        assert run_verifier(archive, identity.ca_cert)["records"] == [1, 3]


async def test_segments_dropped_during_an_archive_outage_are_recorded_as_missing(tmp_path, identity, archive):
    settings = {"audit_archive": str(archive), "audit_disk_bytes": 7000, "audit_segment_max": 100}
    async with voters(tmp_path, identity, **settings) as rig:
        await rig.write(100)
        await rig.work()
        await rig.write(400)
        await rig.work(11, but=["Archive"])
        await rig.work(11, but=["Archive"])
        await rig.work()
        found = run_verifier(archive, identity.ca_cert)
        assert (found["records"], found["missing"]) == ([1, 500], [[101, 300]])
        assert await rig.leader.singleton(AuditLog).deleted_ranges() == [(101, 300)]


async def test_a_new_archive_starts_at_the_first_segment_and_a_moved_one_is_reused(
    tmp_path, identity, archive
):
    async def restart(address: Path) -> None:
        await rig.stop("a")
        rig.add("a", audit_archive=str(address), audit_disk_bytes=7000)
        await rig.lead("a")
        await rig.work()

    async with voters(tmp_path, identity, audit_archive=str(archive), audit_disk_bytes=7000) as rig:
        for _ in range(4):
            await rig.write(100)
            await rig.work(HOUR_S)
        await restart(tmp_path / "second")
        assert run_verifier(tmp_path / "second", identity.ca_cert)["elsewhere"] == [[1, 201]]
        assert await rig.numbers() == list(range(1, 404))
        shutil.move(archive, tmp_path / "moved")
        await restart(tmp_path / "moved")
        assert await rig.numbers() == list(range(1, 406))
        assert (await node_actions(rig))[1:3] == ["stopAuditArchive", "startAuditArchive"]


async def test_one_start_with_a_mistyped_archive_location_hides_no_records(tmp_path, identity, archive):
    async with voters(tmp_path, identity, audit_archive=str(archive)) as rig:
        await rig.write(2)
        await rig.work(HOUR_S)
        for address in (tmp_path / "archvie", archive):
            await rig.stop("a")
            rig.add("a", audit_archive=str(address))
            await rig.lead("a")
            await rig.work()
        shutil.rmtree(tmp_path / "archvie")
        shutil.rmtree(tmp_path / "a" / "audit")
        assert (await rig.numbers())[:2] == [1, 2]


async def test_waiting_for_a_segment_on_a_dead_voter_loses_no_later_segments(tmp_path, identity, archive):
    settings = {"audit_archive": str(archive), "audit_disk_bytes": 7000, "audit_segment_max": 100}
    async with voters(tmp_path, identity, "ab", **settings) as rig:
        await rig.write(100)
        await rig.work(but=["Archive"])
        rig.away.add("b")
        await rig.write(200)
        await rig.work(11, but=["Archive"])
        for _ in range(4):
            await rig.work(11)
            await rig.write(100)
        await rig.work(11)
        assert rig.on_disk("a") == [6, 7]
        await rig.stop("b")
        await rig.work(11)
        found = run_verifier(archive, identity.ca_cert)
        assert (found["records"], found["missing"]) == ([1, 700], [[1, 100]])


async def test_a_damaged_stamp_does_not_get_into_the_archive(
    tmp_path, identity, archive, authority, monkeypatch
):
    monkeypatch.setattr(state, "STORED_STAMPS_MAX", 1)
    async with voters(tmp_path, identity, "ab", audit_archive=str(archive), audit_tsa=authority.url) as rig:
        for _ in range(2):
            await rig.write(1)
            await rig.work(HOUR_S, but=["Archive"])
        first = min((tmp_path / "a" / "audit").glob("*.tsr"))
        sound = first.read_bytes()
        first.write_bytes(sound[:-1] + bytes([sound[-1] ^ 1]))
        await rig.work()
        assert written(archive, "*.tsr")[0].read_bytes() == sound


async def test_a_restored_cluster_finds_what_was_archived_after_its_backup(tmp_path, identity, archive):
    restored = bootstrap_cluster(tmp_path / "new", node_id="n1")
    async with voters(tmp_path, identity, audit_archive=str(archive)) as rig:
        await rig.write(2)
        await rig.work(HOUR_S)
        await rig.write(2)
        await rig.work(HOUR_S, but=["Archive"])
        await rig.all["a"].archiver._write(rig.leader.singleton(AuditLog).segments[2])
        await rig.stop("a")
        shutil.rmtree(tmp_path / "a" / "audit")
        rig.keeper.identity = restored
        rig.add("a")
        await rig.lead("a")
        await rig.work(11)
        assert await rig.numbers() == [1, 2, 3, 4, 5, 6]
        await rig.stop("a")
        rig.add("a", audit_archive=str(archive))
        await rig.lead("a")
        await rig.work(11)
        shutil.move(archive / identity.cluster_id, tmp_path / "before")
        assert run_verifier(archive, restored.ca_cert)["missing"] == []


async def test_an_unavailable_timestamp_authority_blocks_nothing_and_is_retried(
    tmp_path, identity, archive, authority
):
    async with voters(tmp_path, identity, "ab", audit_archive=str(archive), audit_tsa=authority.url) as rig:
        authority.away = True
        for _ in range(2):
            await rig.write(2)
            await rig.work(HOUR_S)
        status = await build_audit_status(rig.all["a"], include_details=True)
        assert (status.archive.behind, status.stamps.behind, status.outside_time) == (0, 2, None)
        assert status.stamps.problem
        authority.away, authority.chain = False, True
        await rig.work()
        status = await build_audit_status(rig.all["a"], include_details=True)
        assert (status.stamps.behind, status.stamps.problem) == (0, None)
        assert (await node_actions(rig))[-2:] == ["failAuditStamps", "resumeAuditStamps"]
        assert len(written(archive, "*.tsr")) == len(list((tmp_path / "b" / "audit").glob("*.tsr"))) == 2
        assert run_verifier(archive, identity.ca_cert, "--tsa-ca", authority.ca_file)["outside_time"]


async def test_old_segments_get_no_late_timestamp_and_a_returning_voter_copies_timestamps(
    tmp_path, identity, archive, authority, monkeypatch
):
    monkeypatch.setattr(state, "STORED_STAMPS_MAX", 1)
    settings = {"audit_archive": str(archive), "audit_tsa": authority.url}
    async with voters(tmp_path, identity, "ab", ago_s=50 * HOUR_S, **settings) as rig:
        rig.away.add("b")
        for hours in (45, 1, 1):
            await rig.write(1)
            await rig.work(hours * HOUR_S)
        assert [bool(each.stamped) for each in rig.leader.singleton(AuditLog).segments.values()] == [
            False,
            True,
            True,
        ]
        run_verifier(archive, identity.ca_cert, "--tsa-ca", authority.ca_file)
        rig.away.clear()
        await rig.work()
        assert len(list((tmp_path / "b" / "audit").glob("*.tsr"))) == 2


async def test_a_timestamp_older_than_its_records_is_discarded(tmp_path, identity, authority):
    async with voters(tmp_path, identity, ago_s=-2 * HOUR_S, audit_tsa=authority.url) as rig:
        await rig.write(1)
        await rig.work(HOUR_S)
        assert rig.all["a"].jobs["Stamps"].problem == transcribed()
        assert not rig.leader.singleton(AuditLog).segments.newest.stamped


async def test_the_first_ca_suffices_to_verify_segments_signed_under_the_next(tmp_path, identity, archive):
    new = dataclasses.replace(
        bootstrap_cluster(tmp_path / "new", node_id="n1"), cluster_id=identity.cluster_id
    )
    async with voters(tmp_path, identity, audit_archive=str(archive)) as rig:
        await rig.write(1)
        await rig.work(HOUR_S)
        await rig.keeper.change(lambda now: new)
        await rig.write(1)
        await rig.work(HOUR_S)
        assert (
            len({json.loads(path.read_text())["seal"]["certificate"] for path in written(archive, "*.json")})
            == 2
        )
        assert run_verifier(archive, identity.ca_cert)["segments"] == [1, 2]


async def test_a_proof_shows_one_record_of_a_segment_or_of_the_open_one(tmp_path, identity, authority):
    async with voters(tmp_path, identity, audit_tsa=authority.url) as rig:
        await rig.write(9000)
        await rig.work(HOUR_S)
        for number in (1, 4097, 9000, 9001):
            text = msgspec.json.encode(await build_inclusion_proof(rig.leader, number, None))
            (tmp_path / "proof.json").write_bytes(text)
            found = run_verifier(tmp_path / "proof.json", identity.ca_cert, "--tsa-ca", authority.ca_file)
            assert (found["record"]["number"], bool(found["outside_time"])) == (number, number <= 9000)
            assert len(text) < 6000
        assert (await build_inclusion_proof(rig.leader, 5, "default")).path
        for number, tenant in ((0, None), (9002, None), (5, "acme"), (9001, "default")):
            with pytest.raises(NotFound, check=transcribed()):
                await build_inclusion_proof(rig.leader, number, tenant)


@pytest.mark.parametrize(
    ("typed", "address"),
    [
        (" /mnt/audit/ ", "/mnt/audit"),
        ("file:///mnt//audit", "/mnt/audit"),
        ("S3://acme-audit/thaiyyal//", "s3://acme-audit/thaiyyal"),
        ("s3://acme/?region=x&endpoint=http://store:9000", "s3://acme?endpoint=http://store:9000&region=x"),
    ],
)
def test_an_archive_location_is_normalized(typed, address):
    assert normalize_archive_location(typed) == address == normalize_archive_location(address)


@pytest.mark.parametrize(
    ("typed", "said"),
    [
        ("s3://AKIA:se/cret@acme/audit", transcribed()),
        ("s3:/acme", transcribed("s3://BUCKET")),
        ("s3://store:9000/acme", transcribed("endpoint=")),
        ("https://acme.s3.amazonaws.com", transcribed("endpoint=")),
        ("s3://acme?key=1", transcribed()),
        ("s3://acme?endpoint=store", transcribed("https")),
    ],
)
def test_an_invalid_archive_location_is_rejected_without_being_echoed(typed, said):
    with pytest.raises(ValueError, check=said) as raised:
        normalize_archive_location(typed)
    assert "cret" not in str(raised.value)
