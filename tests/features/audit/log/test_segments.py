"""Tests audit log segments: identical on all voters, searchable as one log, and retained as disk space allows."""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import json
import math
import random
import shutil
import sqlite3
from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
import pytest

from cli.doctor.audit_checks import findings
from node.authorization.caller import Caller
from node.coordinator.settings import Settings
from node.coordinator.state.audit.audit_chain import START, extend_chain
from node.coordinator.state.audit.audit_records import AuditRecord, ReportedCall
from node.errors import Conflict, NotFound, RequestInvalid, Unavailable
from node.features.audit.log import queries
from node.features.audit.log.proofs import build_inclusion_proof
from node.features.audit.log.queries import AuditFilter, ExportAudit
from node.features.audit.log.retention import SegmentDiskBudget, compute_disk_budget, select_retained
from node.features.audit.log.state import AddFinalizedSegment
from node.features.audit.log.status import build_audit_status
from node.features.audit.log.verification.export_verifier import verify
from node.features.audit.storage import index, search
from node.features.audit.storage import segments as audit_segments
from node.features.audit.storage.merkle import leaves_of, root_of
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.record_filter import AuditRecordFilter
from tests.features.audit.log.voters_rig import HOUR_S, NEWEST, Voters, voters
from tests.support.rigs.forwarding_rig import engine_of
from tests.support.system.small_disk import fill, mounted
from tests.transcripts import transcribed

pytestmark = [pytest.mark.shard("audit"), pytest.mark.also_in("old-sqlite")]

WHO = ("local:ann", "token:9 (payroll-admin)", 'jwt:"o\\neil"', "jwt:änne", "node:a")
TARGETS = ("", "gpu", "a/b", 'say "target":"gpu"', "ü")


def some_calls(rng: random.Random, count: int) -> list[ReportedCall]:
    who = rng.sample(WHO, 2)
    return [
        ReportedCall(
            Caller(rng.choice(who), rng.choice(["default", "default", "acme", ""]), "admin", "local"),
            rng.choice(["startExecution"] * 20 + ["start", "pauseQueue"]),
            rng.choice(TARGETS) if rng.random() < 0.01 else f"{rng.getrandbits(16):x}",
            rng.choice(["done"] * 500 + ["repeated", "forbidden"]),
        )
        for _ in range(count)
    ]


def rows_of(rig: Voters, name: str) -> int:
    with contextlib.closing(sqlite3.connect(rig.directory / name / "history.db")) as connection:
        return connection.execute("SELECT count(*) FROM audit").fetchone()[0]


def change_rows(rig: Voters, name: str, statement: str) -> None:
    with contextlib.closing(sqlite3.connect(rig.directory / name / "history.db")) as connection, connection:
        connection.execute(statement)


def file_of(rig: Voters, name: str, number: int, end: str) -> Path:
    return rig.directory / name / "audit" / (rig.leader.singleton(AuditLog).segments[number].name + end)


async def all_texts(rig: Voters) -> list[bytes]:
    log, texts = rig.leader.singleton(AuditLog), []
    head = await log.head()
    while len(texts) < head.number:
        texts += (await log.read(len(texts), head.number)).texts
    return texts


async def exported(rig: Voters, **wanted) -> list[bytes]:
    pieces = queries.stream_export(
        engine_of(rig.leader).call_leader, ExportAudit(AuditFilter(tenant=None, **wanted))
    )
    return b"".join([piece async for piece in pieces]).splitlines(keepends=True)


async def test_a_segment_ends_by_hour_or_by_count_and_is_identical_on_every_voter(tmp_path, identity):
    async with voters(tmp_path, identity, "ab", audit_segment_max=10) as rig:
        await rig.write(3)
        await rig.work(HOUR_S - 10)
        assert not rig.leader.singleton(AuditLog).segments
        await rig.write(1)
        rig.clock.passed += 20
        await rig.write(23)
        texts = await all_texts(rig)
        await rig.work()
        segments = list(rig.leader.singleton(AuditLog).segments.values())
        assert [(each.first, each.last) for each in segments] == [(1, 4), (5, 14), (15, 24)]
        for each in segments:
            own = texts[each.first - 1 : each.last]
            assert (each.hash, each.root) == (
                extend_chain(START, texts[: each.last]),
                root_of(leaves_of(own)),
            )
            for name in "ab":
                assert (
                    gzip.decompress(file_of(rig, name, each.number, index.RECORDS).read_bytes()).splitlines()
                    == own
                )
        assert (rows_of(rig, "a"), rows_of(rig, "b"), rig.pieces) == (3, 3, 0)
        assert await all_texts(rig) == texts


@pytest.mark.slow
async def test_a_search_finds_the_same_records_as_a_full_scan(tmp_path, identity, monkeypatch, authorities):
    monkeypatch.setattr(index, "NAMES_MAX", 3)
    monkeypatch.setattr(search, "_ROWS", 700)
    rng = random.Random(1)
    async with voters(tmp_path, identity, audit_segment_max=9000) as rig:
        for count in (3000, 1096, 1, 5000, 40, 700, 900, 1000):
            await rig.tell(some_calls(rng, count))
            rig.clock.passed += HOUR_S if count == 40 else 60
        texts = await all_texts(rig)
        await rig.work()
        log = rig.leader.singleton(AuditLog)
        assert [each.last for each in log.segments.values()] == [9000, 9137]
        records = [msgspec.json.decode(text, type=AuditRecord) for text in texts]
        times = sorted({record.at for record in records})
        for _ in range(60):
            choices = {
                "tenant": rng.choice(["acme", "", "nobody"]),
                "who": rng.choice(["payroll", '"o\\n', "änne", "node:", "nobody"]),
                "actions": frozenset(rng.sample(["start", "pauseQueue", "none"], 2)),
                "target": rng.choice([*TARGETS, rng.choice(records).target]),
                "who_part": rng.choice(["payroll", "änne", "nobody"]),
                "action_parts": ("queue", "none"),
                "target_part": rng.choice(TARGETS)[1:].casefold(),
                "refused": True,
                "since_ms": rng.choice(times) + rng.choice([0, 1]),
                "until_ms": rng.choice(times) + rng.choice([0, 1]),
            }
            wanted = AuditRecordFilter(**dict(rng.sample(sorted(choices.items()), rng.choice([1, 2, 2, 3]))))
            expected = [record.number for record in records if wanted.matches(record)]
            monkeypatch.setattr(search, "PAGE_S", rng.choice([0, 9]))
            limit = max(1, len(expected) // 3)
            assert [each["number"] for each in await rig.found(wanted, limit=limit)] == expected, wanted
            first, last = sorted(rng.sample(range(len(records) + 1), 2))
            rising, after = [], first
            while after is not None:
                page, after = await log.oldest(wanted, after=after, up_to=last)
                rising += [json.loads(text)["number"] for text in page]
            assert rising == [number for number in expected if first < number <= last], wanted
        for at in (0, *times, times[3] + 1, times[-1] + 1):
            assert await log.last_before(at) == sum(record.at < at for record in records)
        for after, up_to in ((0, 5), (4095, 4097), (4096, 9999), (8500, 9000), (9136, 9200), (77, 77)):
            start, found, end = await log.read(after, up_to)
            assert (start.number, found) == (after, texts[after : end.number])
            assert (start.hash, end.hash) == (
                extend_chain(START, texts[:after]),
                extend_chain(START, texts[: end.number]),
            )
        whole = verify(await exported(rig), authorities)
        assert (whole.first, whole.last) == (1, len(texts))
        part = verify(await exported(rig, since=times[1] / 1000, until=times[3] / 1000), authorities)
        assert (part.first, part.last) == (3001, 4097)


async def test_the_index_lets_a_search_skip_blocks_without_matches(tmp_path, identity, monkeypatch):
    async with voters(tmp_path, identity) as rig:
        await rig.write(4096 * 2)
        await rig.write(1, who="local:bob")
        await rig.work(HOUR_S)
        unpacked, lines_of = [], index.SegmentIndex.lines_of
        monkeypatch.setattr(
            index.SegmentIndex, "lines_of", lambda *given: unpacked.append(given[1]) or lines_of(*given)
        )
        for wanted, numbers, blocks in (
            (AuditRecordFilter(who="bob"), [8193], [2]),
            (AuditRecordFilter(target="k5000"), [5000], [1]),
            (AuditRecordFilter(target="k0"), [], []),
            (AuditRecordFilter(refused=True), [], []),
            (AuditRecordFilter(tenant="acme"), [], []),
            (AuditRecordFilter(actions=frozenset(["login"])), [], []),
        ):
            unpacked.clear()
            assert ([each["number"] for each in await rig.found(wanted)], unpacked) == (numbers, blocks)


async def test_a_segment_that_does_not_continue_the_last_one_is_rejected(tmp_path, identity):
    async with voters(tmp_path, identity, audit_segment_max=5) as rig:
        await rig.write(7)
        await rig.work()
        first = rig.leader.singleton(AuditLog).segments[1]
        following = msgspec.structs.replace(first, number=2, first=6, last=7, previous=first.hash)
        for wrong in (first, following, msgspec.structs.replace(following, last=8)):
            with pytest.raises(Conflict, check=transcribed()):
                await rig.leader.commands.propose(AddFinalizedSegment(wrong))


@pytest.mark.parametrize(
    "change",
    [
        "UPDATE audit SET record = replace(record, 'ann', 'eve') WHERE number = 2",
        "DELETE FROM audit WHERE number = 2",
        "DELETE FROM audit WHERE number < 6",
        "UPDATE audit SET record = 'x' WHERE number = 3",
        "UPDATE audit SET record = 'x' WHERE number = 1",
    ],
)
async def test_a_leader_does_not_finalize_modified_rows_and_a_follower_copies_the_segment(
    tmp_path, identity, change
):
    async with voters(tmp_path, identity, "ab", audit_segment_max=5) as rig:
        await rig.write(7)
        texts = await all_texts(rig)
        change_rows(rig, "a", change)
        await rig.work()
        assert not rig.leader.singleton(AuditLog).segments
        assert rig.all["a"].jobs["cutting"].problem == transcribed()
        await rig.lead("b")
        await rig.work()
        assert rig.all["a"].disk.unpackable == {1}
        assert gzip.decompress(file_of(rig, "a", 1, index.RECORDS).read_bytes()).splitlines() == texts[:5]


@pytest.mark.parametrize("end", [index.RECORDS, index.INDEX])
async def test_no_changed_byte_of_a_file_changes_what_is_read(tmp_path, identity, end):
    async with voters(tmp_path, identity, "ab", audit_segment_max=5) as rig:
        await rig.write(5)
        await rig.work()
        expected, path = await rig.found(AuditRecordFilter(target="k3")), file_of(rig, "a", 1, end)
        sound, log = path.read_bytes(), rig.leader.singleton(AuditLog)
        for at in range(len(sound)):
            path.write_bytes(sound[:at] + bytes([sound[at] ^ 0x81]) + sound[at + 1 :])
            log.files.damaged.clear()
            assert await rig.found(AuditRecordFilter(target="k3")) == expected, at
            log.finalized._open.clear()
        path.write_bytes(sound[:-9])
        rig.away.add("b")
        with pytest.raises(Unavailable, check=transcribed()):
            await rig.found(AuditRecordFilter(target="k3"))
        rig.away.clear()
        await rig.work()
        assert path.read_bytes() == sound


async def test_a_voter_that_sends_garbage_is_skipped_and_an_invalid_request_is_rejected(tmp_path, identity):
    rng = random.Random(1)
    async with voters(tmp_path, identity, "abc", audit_segment_max=5) as rig:
        await rig.write(5)
        await rig.work()
        shutil.rmtree(tmp_path / "a" / "audit")
        honest = rig._serving["b"]

        async def garbage(caller: str, payload: bytes):
            piece = b"".join([chunk async for chunk in honest(caller, payload)])
            kept = piece[: rng.randrange(len(piece))]
            yield rng.choice([kept, kept + rng.randbytes(len(piece) - len(kept)), piece + bytes(70_000)])

        rig._serving["b"] = garbage
        for _ in range(100):
            rig.leader.singleton(AuditLog).finalized._open.clear()
            assert await rig.numbers() == [1, 2, 3, 4, 5]
        name = rig.leader.singleton(AuditLog).segments[1].name + index.INDEX
        for asked in (7, ["../live.db", 0, 9], [name, -1, 9], [name, 0, 1 << 40]):
            with pytest.raises(RequestInvalid):
                await anext(honest("a", msgspec.msgpack.encode(asked)))


async def test_a_new_voter_copies_segments_and_is_complete_only_then(tmp_path, identity):
    async with voters(tmp_path, identity, audit_segment_max=5) as rig:
        await rig.write(12)
        await rig.work()
        await rig.leader.replica.flush()
        new = rig.add("b").coordinator
        index_, chunks = rig.leader.replica.begin_snapshot()
        new.replica.restore(index_, rig.log.term, chunks)
        new.history_transfer.set_sources(rig.leader.history_transfer.page, None)
        await rig.work()
        while not new.history_complete:
            await new.history_transfer.copier.copy_next()
        assert not new.segments_complete()
        rig.away.add("a")
        await rig.work()
        assert not new.segments_complete()
        rig.away.clear()
        await rig.work()
        assert new.segments_complete()
        await rig.lead("b")
        await rig.stop("a")
        assert await rig.numbers() == list(range(1, 13))


async def test_without_disk_space_the_oldest_segments_are_dropped_and_the_loss_is_recorded(
    tmp_path, identity, authorities
):
    async with voters(tmp_path, identity, "ab", audit_segment_max=100, audit_disk_bytes=7000) as rig:
        await rig.write(450)
        await rig.work(but=["losses"])
        assert rig.on_disk("a") == rig.on_disk("b") == [3, 4]
        rig.away.add("b")
        await rig.work(11)
        assert await rig.leader.singleton(AuditLog).deleted_ranges() == [], "it may have them"
        rig.away.clear()
        await rig.work(11)
        assert await rig.leader.singleton(AuditLog).deleted_ranges() == [(1, 200)]
        assert await rig.numbers() == list(range(201, 452))
        assert (await rig.found(AuditRecordFilter(actions=frozenset(["dropAuditRecords"]))))[0][
            "target"
        ] == "1-200"
        assert (await rig.leader.singleton(AuditLog).read(0, 451)).start.number == 200
        assert verify(await exported(rig), authorities).first == 201
        with pytest.raises(NotFound, check=transcribed()):
            await build_inclusion_proof(rig.leader, 200, None)


async def test_segments_that_only_another_voter_retains_are_read_from_it(tmp_path, identity):
    async with voters(tmp_path, identity, audit_segment_max=100, audit_disk_bytes=7000) as rig:
        rig.add("b")
        await rig.write(450)
        await rig.work(11)
        await rig.work(11)
        assert (rig.on_disk("a"), rig.on_disk("b")) == ([3, 4], [1, 2, 3, 4])
        assert await rig.numbers() == list(range(1, 451))


async def test_an_export_names_a_gap_in_its_middle(tmp_path, identity, authorities):
    async with voters(tmp_path, identity) as rig:
        for _ in range(3):
            await rig.write(2)
            await rig.work(HOUR_S)
        file_of(rig, "a", 2, index.RECORDS).unlink()
        with pytest.raises(Unavailable, match="records 3 to 4"):
            await rig.found()
        await rig.work(61)
        assert await rig.numbers() == [1, 2, 5, 6, 7]
        with pytest.raises(Conflict, check=transcribed("3", "4")):
            await exported(rig)
        since = rig.leader.singleton(AuditLog).segments[2].until // 1000 + 1
        assert verify(await exported(rig, since=since), authorities).first == 5


@pytest.mark.parametrize("limit", [{"audit_keep_s": 2.5 * HOUR_S}, {"audit_keep_max": 4}])
async def test_retention_by_age_or_count_deletes_segments_without_a_loss_record(tmp_path, identity, limit):
    async with voters(tmp_path, identity, **limit) as rig:
        for _ in range(4):
            await rig.write(2)
            await rig.work(HOUR_S)
        assert rig.on_disk("a") == [3, 4]
        assert await rig.numbers() == [5, 6, 7, 8]
        assert await rig.leader.singleton(AuditLog).deleted_ranges() == [(1, 4)]


async def test_records_deleted_before_finalization_still_form_a_segment(tmp_path, identity):
    async with voters(tmp_path, identity, audit_keep_max=4) as rig:
        await rig.write(10)
        await rig.work(HOUR_S)
        segments = rig.leader.singleton(AuditLog).segments
        assert [(each.first, each.last, each.is_gone) for each in segments.values()] == [
            (1, 6, True),
            (7, 10, False),
        ]
        segments.check_invariants()


async def test_short_retention_does_not_create_a_segment_for_each_flush(tmp_path, identity):
    async with voters(tmp_path, identity, audit_keep_max=4) as rig:
        for _ in range(10):
            await rig.write(10)
            await rig.leader.replica.flush()
            await rig.work(1)
        assert len(rig.leader.singleton(AuditLog).segments) == 1
        assert await rig.leader.singleton(AuditLog).deleted_ranges() == [(1, 96)]


async def test_a_segment_is_finalized_before_retention_by_count_would_delete_its_rows(tmp_path, identity):
    async with voters(tmp_path, identity, audit_keep_max=20_000) as rig:
        await rig.write(10_001)
        await rig.work()
        assert rig.leader.singleton(AuditLog).segments.newest.last == 10_000


async def test_slow_flushes_do_not_prevent_finalization(tmp_path, identity, monkeypatch):
    async with voters(tmp_path, identity, audit_segment_max=5, history_source_wait_s=0.01) as rig:
        finish, flushes = rig.leader.stores.finish, []

        async def slowly(state) -> None:
            """Flush slowly while more records arrive, as under overload."""
            flushes.append(1)
            await rig.write(1)
            await asyncio.sleep(0.03)
            await finish(state)

        monkeypatch.setattr(rig.leader.stores, "finish", slowly)
        await rig.write(50)
        flushing = asyncio.create_task(rig.leader.replica.flush())
        await asyncio.gather(flushing, rig.all["a"].finalizer.step())
        await rig.all["a"].disk.step()
        assert (rig.on_disk("a"), len(flushes), rows_of(rig, "a")) == (list(range(1, 11)), 1, 0)


async def test_the_loss_of_records_in_a_deleted_history_file_is_recorded(tmp_path, identity):
    async with voters(tmp_path, identity, audit_segment_max=5) as rig:
        await rig.write(8)
        await rig.work()
        await rig.leader.replica.flush()
        await rig.stop("a")
        for file in (tmp_path / "a").glob("history.db*"):
            file.unlink()
        rig.add("a")
        await rig.lead("a")
        await rig.leader.history_transfer.give_up_missing()
        await rig.work()
        assert [(each["number"], each["target"]) for each in await rig.found()][4:] == [(5, "k5"), (9, "6-8")]
        assert rig.all["a"].finalizer.lost_total == 3
        status = msgspec.to_builtins(await build_audit_status(rig.all["a"], include_details=True))
        lost = datetime.fromtimestamp(status["disk"]["lost_at"] / 1000, UTC)
        assert [findings(status, lost + timedelta(days))[0].verdict for days in (6, 8)] == ["warn", "ok"]


async def test_files_that_are_put_back_count_again(tmp_path, identity):
    async def restart(moved: str, to: str) -> None:
        await rig.stop("a")
        shutil.move(tmp_path / moved, tmp_path / to)
        rig.add("a")
        await rig.lead("a")
        await rig.work(11)

    async with voters(tmp_path, identity, audit_segment_max=5) as rig:
        await rig.write(12)
        await rig.work()
        await restart("a/audit", "kept")
        assert await rig.leader.singleton(AuditLog).deleted_ranges() == [(1, 10)]
        await restart("kept", "a/audit")
        assert await rig.numbers() == list(range(1, 16))
        assert (await build_audit_status(rig.all["a"], include_details=True)).disk.lost_at is None


async def test_an_error_in_a_maintenance_job_is_reported_and_stops_nothing(tmp_path, identity):
    async def faulty() -> None:
        raise KeyError(7)

    async with voters(tmp_path, identity) as rig:
        await rig.write(1)
        rig.all["a"].jobs["cutting"].work = faulty
        rig.all["a"].jobs["losses"].problem = "it is tried again with nothing to do"
        await rig.work()
        assert [rig.all["a"].jobs[name].problem for name in ("cutting", "losses")] == ["7", ""]


async def test_deleted_segments_are_skipped_without_a_disk_read_for_each(tmp_path, identity, monkeypatch):
    async with voters(tmp_path, identity, audit_segment_max=1, audit_keep_s=HOUR_S * 2) as rig:
        await rig.write(30)
        await rig.work()
        await rig.work(3 * HOUR_S)
        await rig.write(1)
        await rig.leader.singleton(AuditLog).head()
        looks, read = [], rig.leader.stores.read_history
        monkeypatch.setattr(rig.leader.stores, "read_history", lambda query: looks.append(1) or read(query))
        assert (await rig.leader.singleton(AuditLog).read(0, 31)).start.number == 30
        assert len(looks) == 2


async def test_the_state_forgets_the_oldest_segments_and_says_that_they_are_gone(
    tmp_path, identity, monkeypatch
):
    monkeypatch.setattr(audit_segments, "SEGMENTS_MAX", 2)
    async with voters(tmp_path, identity, audit_segment_max=2) as rig:
        await rig.write(9)
        await rig.work()
        assert (rig.on_disk("a"), await rig.numbers()) == ([3, 4], [5, 6, 7, 8, 9])
        assert await rig.leader.singleton(AuditLog).deleted_ranges() == [(1, 4)]
        assert (await rig.leader.singleton(AuditLog).read(0, NEWEST)).start.number == 4


async def test_a_restart_finds_its_segments_and_removes_partial_files(tmp_path, identity):
    async with voters(tmp_path, identity, audit_segment_max=5) as rig:
        await rig.write(12)
        await rig.work()
        await rig.stop("a")
        (tmp_path / "a" / "audit" / "0011.part").touch()
        rig.add("a")
        await rig.work()  # The node's state is older than its files.
        await rig.lead("a")
        assert await rig.numbers() == list(range(1, 13))
        assert len(list((tmp_path / "a" / "audit").iterdir())) == 4


async def test_rows_are_retained_during_a_backup_that_predates_their_segment(tmp_path, identity):
    async with voters(tmp_path, identity, audit_segment_max=5) as rig:
        await rig.write(7)
        await rig.leader.replica.flush()
        copy = await rig.leader.replica.begin_copy()
        list(copy.live_frames())
        await rig.work()
        assert sum(len(rows) for table, rows in copy.history_frames() if table == "audit") == 7
        copy.close()
        await rig.work()
        assert rows_of(rig, "a") == 2


async def test_on_a_full_disk_rows_stay_until_their_segment_can_be_written(tmp_path, identity):
    with mounted("1m") as disk:
        async with voters(tmp_path, identity, "ab", audit_segment_max=5) as rig:
            for name in "ab":
                (disk / name).mkdir()
                (tmp_path / name / "audit").symlink_to(disk / name)
            ballast = fill(disk)
            await rig.write(7)
            await rig.work()
            assert (
                "No space left" in (await build_audit_status(rig.all["a"], include_details=True)).disk.problem
            )
            assert (await rig.numbers(), list(disk.glob("*/*"))) == (list(range(1, 8)), [])
            (tmp_path / "a" / "audit").unlink()
            await rig.work()
            assert (rows_of(rig, "a"), rows_of(rig, "b")) == (2, 7)
            ballast.unlink()
            await rig.work()
            assert (rows_of(rig, "b"), rig.on_disk("b")) == (2, [1])


def test_archived_segments_are_evicted_first_and_unarchived_ones_never_expire():
    def keeps(room: int, *, has_archive: bool = True, past: int = 0) -> list[int]:
        one = msgspec.structs.replace(audit_segments.BEFORE_ALL, size=10)
        newest_first = [msgspec.structs.replace(one, number=n, archive=n in (3, 4)) for n in (5, 4, 3, 2, 1)]
        found = select_retained(
            newest_first,
            SegmentDiskBudget(room, room, room),
            lambda each: each.number <= past,
            has_archive=has_archive,
        )
        return sorted(each.number for each in found)

    assert [keeps(room) for room in (50, 49, 30, 29, 0)] == [
        [1, 2, 3, 4, 5],
        [1, 2, 4, 5],
        [1, 2, 5],
        [2, 5],
        [5],
    ]
    assert (keeps(50, past=3), keeps(50, past=3, has_archive=False)) == ([1, 2, 4, 5], [4, 5])


def test_a_filling_disk_displaces_only_archived_segments():
    assert compute_disk_budget(20_000, used=100, free=900_000, total=1_000_000) == (20_000, 20_000, 20_000)
    assert compute_disk_budget(20_000, used=6_000, free=0, total=10_000) == (5_000, 20_000, 5_000)
    assert compute_disk_budget(0, used=500, free=0, total=10_000) == (-500, math.inf, 1_000)


@pytest.mark.parametrize("free", [0, 10**12])
def test_by_default_no_unarchived_segment_is_deleted_before_it_expires(free):
    one = msgspec.structs.replace(audit_segments.BEFORE_ALL, size=15 * 10**9)
    newest_first = [msgspec.structs.replace(one, number=n, archive=n == 3) for n in (5, 4, 3, 2, 1)]
    budget = compute_disk_budget(
        Settings().audit_disk_bytes, used=5 * one.size, free=free, total=free + 5 * one.size
    )
    found = select_retained(newest_first, budget, lambda each: each.number == 1, has_archive=False)
    assert [each.number for each in found] == [5, 4, 2]
    assert Settings().audit_rows_max > 10**15
