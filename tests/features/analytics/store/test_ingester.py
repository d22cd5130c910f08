"""Tests that a node's analytics files hold each finished execution once, despite crashes and corruption."""

from __future__ import annotations

import sqlite3

import pytest
from msgspec.structs import replace

from node.api.shared.analytics_query import DataGap
from node.coordinator.state.store.retention_exemptions import RetentionExemptions
from node.coordinator.state.store.sqlite import StoreDamaged
from node.features.analytics.process.engine import select_from_parts
from node.features.analytics.schema import EXECUTIONS
from node.features.analytics.store import catalog, ingestion, jobs, maintenance
from node.features.analytics.store.catalog import WANTS_COPIES, PartCatalog
from node.features.analytics.store.coverage import TableCoverage, merge_coverage
from node.features.analytics.store.number_set import ExecutionNumberSet
from node.features.analytics.store.parts import PartFile, TablePart, tenant_folder
from tests.features.analytics.store.ingester_rig import DAY_S, voter
from tests.transcripts import transcribed
from tests.unit.coordinator.storage.test_history_copy import copy_all, known

pytestmark = pytest.mark.also_in("old-sqlite")


def flip(path):
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 0xFF
    path.write_bytes(content)


async def test_rows_are_partitioned_by_tenant_and_day_and_leave_the_backlog_once_on_disk(tmp_path):
    async with voter(tmp_path) as node:
        node.run("a", tags={"it's": '"quoted"\n\0'})
        node.run("b", tenant="Acme")
        node.run("c", after=DAY_S, fails=True)
        await node.flush()
        assert (node.stores.analytics_backlog.executions, node.stores.analytics_backlog.since) == (3, 1001.0)
        await node.take()
        assert not node.stores.analytics_backlog
        assert node.sql("SELECT id, status, error_code, tags FROM executions ORDER BY id") == [
            ("a", "completed", None, {"it's": '"quoted"\n\0'}),
            ("b", "completed", None, {}),
            ("c", "failed", "declined", {}),
        ]
        assert [(part.tenant, part.day) for part in node.parts()] == [
            ("default", 0),
            ("Acme", 0),
            ("default", 1),
        ]


def test_no_tenant_name_maps_to_the_folder_of_another_tenant():
    names = ["acme", "Acme", "..", "acme/..", "a*", "", "_x", "é" * 300]
    folders = {str(tenant_folder(name)).lower() for name in names}
    assert len(folders) == len(names)
    assert all(folder.count("/") == 1 and not set(folder) & set(".*") for folder in folders)


async def test_an_ingester_crash_before_or_after_its_commit_leaves_each_execution_once(tmp_path, monkeypatch):
    async with voter(tmp_path) as node:
        await node.end("a", "b")
        with monkeypatch.context() as patched:
            patched.setattr(catalog.WritablePartCatalog, "add", lambda *_: 1 / 0)
            with pytest.raises(ZeroDivisionError):
                node.do(jobs.IngestBatch(0, None))
        assert (node.ids(), len(node.files())) == ([], 2)
        node.restart_keeper()
        node.do(jobs.IngestBatch(0, None))  # The node never receives this result.
        node.restart_keeper()
        node.run("c")
        await node.take()
        assert (node.ids(), len(node.files())) == (["a", "b", "c"], 4)


async def test_the_first_start_ingests_the_existing_history_newest_first(tmp_path, monkeypatch):
    monkeypatch.setattr(ingestion, "EXECUTIONS_PER_BATCH", 2)
    async with voter(tmp_path, notes=False) as node:
        await node.end(*"abcde")
        assert not node.stores.analytics_backlog
        node.stores.track_analytics_backlog(is_new=False)
        backlog = node.stores.analytics_backlog
        assert backlog.older_until >= 1005.0
        await node.stores.release_ingested(node.do(jobs.IngestBatch(backlog.older_below, None)).value)
        assert node.ids() == ["d", "e"]
        await node.take()
        assert node.ids() == list("abcde")
        node.stores.track_analytics_backlog(is_new=False)
        assert not node.stores.analytics_backlog, "a later start has nothing to go through"


@pytest.mark.parametrize(
    "holds",
    [RetentionExemptions(), RetentionExemptions(frozenset({"another"}))],
    ids=["free", "beside a hold"],
)
async def test_history_retains_the_backlog_for_twice_its_retention_time_then_reports_a_gap(tmp_path, holds):
    async with voter(tmp_path, history_keep_s=100.0) as node:
        node.stores.exemptions = lambda: holds
        await node.end("a")
        node.run("b", after=190)
        await node.flush()
        await node.flush()
        assert await known(node.stores) == ["b", "a"]
        await node.take()
        await node.flush()
        assert (await known(node.stores), node.ids(), node.look(PartCatalog.gaps)) == (["b"], ["a", "b"], [])
        await node.end("c")
        node.run("d", after=300)
        await node.flush()
        await node.flush()
        assert node.stores.analytics_backlog.lost == (1192.0, 1192.0)
        await node.take()
        assert (node.ids(), node.look(PartCatalog.gaps)) == (
            ["a", "b", "d"],
            [DataGap(1192.0, 1192.0, "not_taken")],
        )
        request = int(node.look(lambda catalog: catalog.value(WANTS_COPIES)))
        node.do(jobs.RecordRecovery(compared=(TableCoverage(0.0),), copy_request=request))
        assert node.look(PartCatalog.gaps) == []  # Another voter had the whole period.


async def test_history_retains_the_backlog_up_to_twice_its_count_limit(tmp_path):
    async with voter(tmp_path, history_keep_max=3) as node:
        for number in range(20):
            await node.end(f"x{number}")
        assert len(await known(node.stores)) == 6
        with sqlite3.connect(node.history) as history:
            assert history.execute("SELECT count(*) FROM untaken").fetchone() == (6,)
        history.close()
        await node.take()
        assert node.ids() == [f"x{number}" for number in range(14, 20)]
        assert node.look(PartCatalog.gaps) == [DataGap(1001.0, 1014.0, "not_taken")]


async def test_executions_copied_into_a_gap_of_the_history_are_ingested(tmp_path):
    async with voter(tmp_path / "old") as old, voter(tmp_path / "new") as new:
        await old.end("a", "b")
        index, snapshot = old.snapshot()
        new.stores.install(index, [snapshot])
        await copy_all(new.stores, old)
        new.machine, new.index = old.machine, old.index
        await new.take()
        assert (new.ids(), new.stores.skipped) == (["a", "b"], (0.0, 1002.0))


async def test_an_execution_that_was_retried_replaces_its_rows_also_those_of_another_day(tmp_path):
    async with voter(tmp_path) as node:
        node.run("a", fails=True)
        node.run("b")
        await node.take()
        node.retry("a", after=3 * DAY_S)
        await node.take()
        assert node.sql("SELECT id, status, retries FROM executions ORDER BY id") == [
            ("a", "completed", 1),
            ("b", "completed", 0),
        ]
        assert node.sql("SELECT status FROM steps WHERE execution_id = 'a' ORDER BY seq") == [
            ("failed",),
            ("completed",),
        ]


async def test_parts_are_merged_and_the_old_files_stay_while_they_may_be_read(tmp_path):
    async with voter(tmp_path) as node:
        for number in range(maintenance.MERGE_THRESHOLD):
            node.run(f"x{number}", workflow_id="ab"[number % 2])
            await node.take()
        before = node.sql("FROM steps SELECT * EXCLUDE (ready_at, ended_at, execution_ended_at) ORDER BY ALL")
        node.unread_before = 0.0
        assert node.do(jobs.MaintainParts()).has_retired
        assert (len(node.parts()), len(node.files())) == (1, 2 * maintenance.MERGE_THRESHOLD + 2)
        node.unread_before = 1e12
        assert not node.do(jobs.MaintainParts()).has_retired
        assert len(node.files()) == 2
        assert (
            node.sql("FROM steps SELECT * EXCLUDE (ready_at, ended_at, execution_ended_at) ORDER BY ALL")
            == before
        )


def part_of(rows, day=9):
    return TablePart("0" * 16, "default", day, 0.0, 0.0, 0, (PartFile("executions", rows, 1, "", 1),))


@pytest.mark.parametrize(
    ("sizes", "today", "merged"),
    [
        ([10] * 7, 9, []),
        ([10] * 8 + [30_000], 9, [[10] * 8]),
        ([10, 30_000], 10, [[10, 30_000]]),
        ([400_000] * 3 + [900_000], 10, [[400_000] * 2]),
    ],
)
def test_only_parts_of_similar_size_are_merged_today_and_past_days_are_compacted(sizes, today, merged):
    groups = maintenance.plan_merges([part_of(rows) for rows in sizes], today=today)
    assert [[part.rows for part in group] for group in groups] == merged


async def test_expired_days_are_deleted_and_logged_without_a_gap(tmp_path):
    async with voter(tmp_path, analytics_keep_s=2 * DAY_S) as node:
        for id in "abcde":
            node.run(id, after=DAY_S)
            await node.take()
        node.do(jobs.MaintainParts())
        assert (node.ids(), node.look(PartCatalog.gaps)) == (list("cde"), [])
        assert [(said.fields["day"], said.fields["limit"]) for said in node.said] == [
            ("1970-01-02", "analytics_keep_s"),
            ("1970-01-03", "analytics_keep_s"),
        ]


async def test_days_deleted_to_free_disk_space_are_reported_as_a_gap_and_not_ingested_again(tmp_path):
    async with voter(tmp_path, analytics_bytes_max=25_000) as node:
        for id in "abc":
            node.run(id, after=DAY_S)
        await node.take()
        assert node.do(jobs.MaintainParts()).bytes <= 25_000
        await node.stores.reingest_all()
        await node.take()
        assert (node.ids(), node.look(PartCatalog.gaps)) == (["b", "c"], [DataGap(DAY_S, 2 * DAY_S, "disk")])


async def test_a_corrupt_file_is_quarantined_and_rebuilt_from_the_history(tmp_path):
    async with voter(tmp_path) as node:
        await node.end("a", "b")
        await node.take()
        flip(node.files()[1])
        node.run("c", after=maintenance.CHECK_EVERY_S + 1)
        assert node.do(jobs.MaintainParts()).wants_history
        assert (node.ids(), node.look(PartCatalog.gaps)) == ([], [DataGap(1001.0, 1002.0, "damaged")])
        await node.take()
        [damage] = node.look(PartCatalog.damages)
        assert (node.ids(), node.look(PartCatalog.gaps), damage.is_repaired) == (list("abc"), [], True)
        assert (node.folder / damage.file).exists()


async def test_newer_executions_do_not_make_up_for_those_of_a_damaged_file(tmp_path):
    async with voter(tmp_path, history_keep_max=2) as node:
        await node.end("a", "b")
        await node.take()
        await node.end("c", "d")
        flip(node.files()[0])
        node.do(jobs.VerifyParts((node.parts()[0].name,)))
        await node.take()
        assert (node.ids(), node.look(PartCatalog.gaps)) == (["c", "d"], [DataGap(1001.0, 1002.0, "damaged")])


async def test_unflushed_executions_are_ordered_by_end_time_even_after_a_retry(tmp_path):
    async with voter(tmp_path) as node:
        node.run("a", fails=True)
        node.run("b")
        node.retry("a")
        assert [each.execution.id for each in node.stores.all_ended_in_memory()] == ["b", "a"]


async def test_a_corrupt_file_is_not_merged_into_an_intact_one(tmp_path):
    async with voter(tmp_path) as node:
        for id in "ab":
            await node.end(id)
            await node.take()
        flip(node.folder / node.parts()[0].path("steps"))
        node.machine.now += DAY_S
        node.do(jobs.MaintainParts())
        assert (node.ids(), [said.event for said in node.said]) == (["b"], ["analytics.damaged"])


@pytest.mark.parametrize("lose", [lambda path: path.write_bytes(b"rot" * 4000), lambda path: path.unlink()])
async def test_a_lost_catalog_is_rebuilt_from_the_files(tmp_path, lose):
    async with voter(tmp_path, history_keep_max=1) as node:
        await node.end("a", "b")
        await node.take()
        await node.end("c")
        assert await known(node.stores) == ["c"]
        node.restart_keeper()
        lose(node.folder / "catalog.db")
        await node.take()
        assert node.ids() == list("abc")


async def test_a_recovered_cluster_retains_rows_up_to_the_end_of_its_history(tmp_path):
    async with voter(tmp_path) as node:
        for ids in ("ab", "c"):
            await node.end(*ids)
            await node.take()
        node.restart_keeper()
        node.cluster_id, node.history_until = "another", 1001.0
        node.do(jobs.MaintainParts())
        assert (node.ids(), len(node.files()), node.look(PartCatalog.cluster_id)) == (["a"], 2, "another")


async def test_an_unreadable_record_is_reported_and_does_not_block_others(tmp_path):
    async with voter(tmp_path) as node:
        await node.end("a", "b")
        with sqlite3.connect(node.history) as history:
            history.execute("UPDATE executions SET record = x'c1' WHERE id = 'a'")
        history.close()
        await node.take()
        assert (node.ids(), node.look(PartCatalog.gaps)) == (["b"], [DataGap(1001.0, 1001.0, "unreadable")])


async def test_a_copied_part_adds_only_missing_rows_and_no_rows_from_before_a_retry(tmp_path):
    async with voter(tmp_path / "other") as other, voter(tmp_path / "own", notes=False) as own:
        for node in (other, own):
            node.run("a")
            node.run("b", fails=True)
        other.run("c")
        await other.take()
        own.machine.state.accepted += 1
        own.retry("b", after=DAY_S)
        await own.flush()
        own.stores.track_analytics_backlog(is_new=True)
        await own.take()
        [part] = other.parts()
        assert [own.adopt(other, part), own.adopt(other, part)] == [1, 0]
        assert own.sql("SELECT id, status FROM executions ORDER BY id") == [(id, "completed") for id in "abc"]
        assert other.adopt(own, own.parts()[-1]) == 1
        assert other.sql("SELECT id, status FROM executions ORDER BY id") == [
            (id, "completed") for id in "abc"
        ]


async def test_a_copy_with_another_hash_count_tenant_or_day_is_refused(tmp_path):
    async with voter(tmp_path / "other") as other, voter(tmp_path / "own") as own:
        await other.end("a")
        await other.take()
        [part] = other.parts()
        with pytest.raises(StoreDamaged, check=transcribed()):
            own.adopt(other, part, spoil=flip)
        with pytest.raises(StoreDamaged, check=transcribed()):
            own.adopt(other, replace(part, files=(replace(part.files[0], rows=2), *part.files[1:])))
        for wrong in (replace(part, tenant="acme"), replace(part, day=1)):
            with pytest.raises(StoreDamaged, check=transcribed()):
                own.do(jobs.AdoptPart(wrong, "copy"))
        assert own.ids() == []


async def test_a_file_written_before_a_column_existed_has_null_in_it(tmp_path):
    async with voter(tmp_path) as node:
        await node.end("a")
        await node.take()
        [part] = node.parts()
        older = replace(part, files=(replace(part.files[0], columns=len(EXECUTIONS.columns) - 1),))
        assert node.sql(
            f"SELECT id, compensated FROM ({select_from_parts(EXECUTIONS, [part, older])}) ORDER BY 2"
        ) == [
            ("a", False),
            ("a", None),
        ]


def test_numbers_are_a_set():
    some, known = ExecutionNumberSet([1, 511, 512, 2**40]), ExecutionNumberSet([7])
    assert not known.has_all(some.encoded())
    known.add_encoded(some.encoded())
    assert (len(known), known.has_all(some.encoded()), 2**40 in known, 2 in known) == (5, True, True, False)


LOST = DataGap(10.0, 20.0, "not_taken")


@pytest.mark.parametrize(
    ("own", "others", "gaps"),
    [
        (TableCoverage(0.0, (LOST,)), [TableCoverage(0.0, (LOST,)), TableCoverage(5.0)], ()),
        (TableCoverage(0.0, (LOST,)), [TableCoverage(0.0, (DataGap(19.0, 30.0, "disk"),))], (LOST,)),
        (TableCoverage(0.0, (LOST,)), [TableCoverage(15.0)], (LOST,)),
        (TableCoverage(0.0), [TableCoverage(0.0, (LOST,))], ()),
        (TableCoverage(50.0), [TableCoverage(0.0, (LOST,)), TableCoverage(0.0, (LOST,))], (LOST,)),
        (TableCoverage(50.0), [TableCoverage(0.0, (LOST,)), TableCoverage(0.0)], ()),
    ],
    ids=[
        "filled",
        "they lack it too",
        "before their time",
        "theirs alone",
        "inherited",
        "one of them has it",
    ],
)
def test_after_copying_a_gap_is_reported_unless_some_voter_covered_its_whole_period(own, others, gaps):
    assert merge_coverage(own, others) == TableCoverage(0.0, gaps)
