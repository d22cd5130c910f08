"""Tests the removal of a moved tenant's records from the audit segments of every voter."""

from __future__ import annotations

import contextlib
import gzip
import json
import shutil

import pytest
from msgspec.json import encode

from node.authorization.caller import Caller
from node.coordinator.state.audit.audit_records import ReportedCall
from node.errors import Conflict, NotFound
from node.features.audit.log.proofs import build_inclusion_proof
from node.features.audit.log.state import StartRecordRemoval
from node.features.audit.log.verification.archive_readers import DirectoryArchiveReader
from node.features.audit.log.verification.archive_verifier import verify_archive
from node.features.audit.log.verification.common_checks import AuditVerificationError
from node.features.audit.log.verification.export_verifier import verify
from node.features.audit.log.verification.proof_verifier import verify_proof
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.record_filter import AuditRecordFilter
from node.features.audit.storage.stubs import with_stubs
from node.features.audit.streams.formatter import AuditStreamFormatter
from node.features.audit.streams.progress import StreamProgress
from node.features.audit.streams.state import STREAMS, AuditStreamSpec, PutStream, RecordStreamProgress
from node.features.backup.audit_segments import BackupAuditSegments, install_segments
from tests.features.audit.log.test_segments import all_texts, change_rows, exported
from tests.features.audit.log.voters_rig import voters


def flush_on_request(custody):
    """The rig has no task that flushes, so `wait_durable` must do it."""
    replica = custody.coordinator.replica
    replica.wait_durable = lambda wait_s: replica.flush()


@contextlib.asynccontextmanager
async def cluster(tmp_path, identity, names, **settings):
    """Yield voters with a full segment and an open one, in which the records of three tenants alternate."""
    async with voters(tmp_path, identity, names, audit_segment_max=6, **settings) as rig:
        for custody in rig.all.values():
            flush_on_request(custody)
        await write(rig, *["shop", "bank", "stays"] * 3)
        await rig.work()
        yield rig


async def write(rig, *tenants):
    callers = [Caller(f"local:{tenant}-user", tenant, "admin", "local") for tenant in tenants]
    await rig.tell([ReportedCall(caller, "putValue", "key", "done") for caller in callers])


async def move(rig, tenant):
    await rig.leader.commands.propose(StartRecordRemoval(tenant, "eu", rig.leader.state.audit.number))


async def restart(rig, name, **settings):
    await rig.all[name].coordinator.replica.flush()
    await rig.stop(name)
    flush_on_request(rig.add(name, **settings))


def contents(folder):
    """Return the decompressed files below a folder, by name."""
    paths = [path for path in folder.rglob("*") if path.is_file()]
    return {p.name: gzip.decompress(p.read_bytes()) if p.suffix == ".gz" else p.read_bytes() for p in paths}


def has_caller(folder, tenant):
    return any(f"{tenant}-user".encode() in content for content in contents(folder).values())


async def numbers_of(rig, tenant):
    return [record["number"] for record in await rig.found(AuditRecordFilter(tenant=tenant))]


async def test_every_voter_removes_the_committed_records_and_the_others_stay_provable(
    tmp_path, identity, authorities
):
    async with cluster(tmp_path, identity, "abc") as rig:
        rig.away.add("c")
        await move(rig, "shop")
        await move(rig, "bank")
        await write(rig, "bank")  # The target does not have this one.
        assert rig.leader.has_moved_records()
        await rig.work()
        rig.away.clear()
        rig.follow()
        assert rig.all["c"].coordinator.has_moved_records()
        flush_on_request(rig.add("d"))
        await rig.work()

        files = [contents(tmp_path / name / "audit") for name in "abcd"]
        assert files == files[:1] * 4
        assert not has_caller(tmp_path / "a" / "audit", "shop")
        assert not any(each.coordinator.has_moved_records() for each in rig.all.values())
        assert [await numbers_of(rig, each) for each in ("shop", "bank", "stays")] == [[], [10], [3, 6, 9]]
        assert [record["target"] for record in await rig.found(AuditRecordFilter(tenant=""))] == [
            *["shop"] * 2,
            *["bank"] * 2,
        ]
        assert verify(await exported(rig), authorities).withheld == 6
        assert await rig.leader.singleton(AuditLog).last_before((await rig.found())[0]["at"] + 1) >= 9
        proof = encode(await build_inclusion_proof(rig.leader, 3, None))
        assert verify_proof(proof, authorities=authorities).record["tenant"] == "stays"
        with pytest.raises(NotFound, match="has moved to another partition"):
            await build_inclusion_proof(rig.leader, 1, None)
        sent = AuditStreamFormatter(AuditStreamSpec(to=""), "siem", "").select(await all_texts(rig))
        assert list(map(json.loads, sent)) == await rig.found()


async def test_an_interrupted_voter_finishes_a_forged_stub_is_repaired_and_a_backup_has_the_new_version(
    tmp_path, identity
):
    async with cluster(tmp_path, identity, "ab") as rig:
        original = shutil.copytree(tmp_path / "a" / "audit", tmp_path / "original")
        await move(rig, "shop")
        await rig.work()
        folder, expected = tmp_path / "b" / "audit", contents(tmp_path / "a" / "audit")
        [records] = folder.glob("0000000001-*.jsonl.gz")

        rig.away.add("a")
        for is_stored in (False, True):  # It stopped before or after it had stored the new records.
            shutil.copytree(original, folder, dirs_exist_ok=True)
            if not is_stored:
                records.unlink()
            await restart(rig, "b")
            await rig.work()
            assert contents(folder) == expected

        rig.away.clear()
        lines = with_stubs(expected[records.name].splitlines(), "stays", 3)
        records.write_bytes(gzip.compress(b"\n".join([*lines, b""])))
        await rig.lead("b")
        assert await numbers_of(rig, "stays") == [3, 6, 9]
        await rig.work()
        assert contents(folder) == expected

        log = rig.leader.singleton(AuditLog)
        rows = BackupAuditSegments(log, (await log.start()).number, include_files=True).rows()
        install_segments(original, [("files", list(map(list, rows)))])
        assert contents(original / "audit") == expected


async def test_a_voter_recovers_a_segment_with_stubs_under_the_file_names_of_an_archive(tmp_path, identity):
    async with cluster(tmp_path, identity, "a") as rig:
        await move(rig, "shop")
        await rig.work()
        folder = tmp_path / "a" / "audit"
        expected = contents(folder)
        for path in list(folder.glob("0000000001-*")):
            name, _, suffix = path.name.split(".", 2)
            path.rename(folder / f"{name}.{suffix}")
        await restart(rig, "a")
        await rig.lead("a")
        assert await numbers_of(rig, "stays") == [3, 6, 9]
        await rig.work()
        assert contents(folder) == expected


async def test_a_stub_in_history_db_is_never_exported_or_finalized(tmp_path, identity):
    async with cluster(tmp_path, identity, "a") as rig:
        [stub] = with_stubs((await all_texts(rig))[-1:], "stays", 9)
        change_rows(rig, "a", f"UPDATE audit SET record = x'{stub.hex()}' WHERE number = 9")
        with pytest.raises(Conflict, match="replaced by a stub"):
            await exported(rig)
        await move(rig, "shop")
        await rig.work()
        assert "replaced by a stub" in rig.all["a"].jobs["cutting"].problem


async def test_the_archive_and_the_streams_get_the_full_records_first(tmp_path, identity):
    archive, folder = tmp_path / "archive", tmp_path / "a" / "audit"
    async with cluster(tmp_path, identity, "a", audit_archive=str(archive)) as rig:
        await rig.leader.commands.propose(PutStream("", "siem", AuditStreamSpec(to=""), "", after=0))
        await move(rig, "shop")
        await rig.work(but=["Archive"])
        assert await numbers_of(rig, "shop") == [1, 4, 7]
        run, head = STREAMS.of(rig.leader.state)["", "siem"].run, rig.leader.state.audit
        progress = StreamProgress(0, head.number, head.hash)
        await rig.leader.commands.propose(RecordStreamProgress("", "siem", run, progress))
        await rig.work(but=["Archive"])
        assert await numbers_of(rig, "shop") == [7]
        await rig.work()
        expected = contents(folder)
        assert not has_caller(folder, "shop")
        assert b"".join(contents(archive).values()).count(b'"who":"local:shop-user"') == 3

        # A voter that reads or copies the archive's version does not get the records back.
        files = rig.leader.singleton(AuditLog).files
        await files.remove(files.names())
        assert (await numbers_of(rig, "shop"), await numbers_of(rig, "stays")) == ([], [3, 6, 9])
        await rig.work(61)
        assert contents(folder).items() >= expected.items()
        assert not has_caller(folder, "shop")


async def test_an_archive_that_starts_after_the_removal_verifies_unless_a_stub_is_added(
    tmp_path, identity, authorities
):
    archive = tmp_path / "archive"
    async with cluster(tmp_path, identity, "a") as rig:
        for tenant in ("shop", "bank"):
            await move(rig, tenant)
            await rig.work()
        flush_on_request(rig.add("b", audit_archive=str(archive)))
        await rig.work()
        await rig.lead("b")
        await rig.work()
    assert not has_caller(archive, "shop")
    verified = verify_archive(DirectoryArchiveReader(archive), authorities=authorities)
    assert "6 of the records in segments 1 to 2: moved to another partition" in verified.unchecked

    [records] = archive.glob("*/segments/0000000001-*.jsonl.gz")
    forged = with_stubs(gzip.decompress(records.read_bytes()).splitlines(), "stays", 3)
    records.write_bytes(gzip.compress(b"\n".join([*forged, b""])))
    with pytest.raises(AuditVerificationError, match="stubs replace 5 of its records, and no later record"):
        verify_archive(DirectoryArchiveReader(archive), authorities=authorities)
