"""After `scrub`, no file contains the seed or subject of an erased row. These tests use the real log and
real files.
"""

from __future__ import annotations

import asyncio
import errno
import os
import random
import re
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from node.cluster.disk_scrub import DiskScrubber
from node.coordinator.state.store import scrubber as store_scrubbing
from node.coordinator.state.store.sqlite import open_database, open_reader
from node.coordinator.state.store.vacuum import rebuild
from node.errors import StorageFull, Unavailable
from node.features.privacy.protection.key_rows import key_rows_of
from node.values.key_row_format import KeyRow
from tests.transcripts import transcribed
from tests.unit.coordinator.rig import Rig
from tests.unit.coordinator.test_on_raft import behave, node

pytestmark = [pytest.mark.shard("privacy"), pytest.mark.also_in("old-sqlite")]

ROWS = 100_000 if os.environ.get("THAIYYAL_SOAK") else 5_000


def secrets_in(directory: Path) -> set[bytes]:
    files = [file for file in directory.rglob("*") if file.is_file()]
    return {found for file in files for found in re.findall(rb"KEY[0-9a-f]{8}", file.read_bytes())}


async def with_erased_rows(rig: Rig, count: int) -> set[bytes]:
    """Write key rows to the stores and a snapshot, erase a tenth of them, and return the secrets of the rest."""
    names = iter(random.Random(1).sample(range(1 << 32), 2 * count))
    rows = {
        number.to_bytes(13): KeyRow("default", "1", b"KEY%08x....." % next(names), b"KEY%08x" % next(names))
        for number in range(count)
    }
    for id, row in rows.items():
        key_rows_of(rig.engine.state).add(id, row)
    await rig.run("two")
    await rig.engine.replica.wait_durable(30)
    await rig.log.snapshot()
    for id in list(rows)[::10]:
        key_rows_of(rig.engine.state).erase(id, 1.0)
        del rows[id]
    await rig.run("two")
    return {secret for row in rows.values() for secret in (row.seed[:11], row.subjects)}


@pytest.mark.parametrize("secure_delete", [0, 1])
async def test_erased_data_is_in_no_file_and_everything_else_survives(tmp_path, secure_delete):
    async with node(tmp_path, behave, history_keep_max=1) as (rig, _):
        scrubber = DiskScrubber(rig.engine, {})
        for store in (rig.engine.stores._live, rig.engine.stores._history):
            store._connection.execute(f"PRAGMA secure_delete={secure_delete}")  # builds of SQLite differ
        await rig.run("two", tags={"in the log and the history": "KEY00000000"})
        kept = await with_erased_rows(rig, ROWS)
        for name in ("receiving-00.part", "1-1.damaged"):
            (tmp_path / "raft" / "snapshots" / name).write_bytes(b"KEY00000001")
        scrubbing = asyncio.create_task(scrubber.scrub())
        while not scrubbing.done():
            last = await rig.run("two")
        await scrubbing
        assert secrets_in(tmp_path) == kept
    async with node(tmp_path, behave) as (rig, _):
        assert (await rig.engine.executions.get(last.id)).status == "completed"
        assert len(key_rows_of(rig.engine.state).page(limit=ROWS + 1)) == ROWS


async def test_open_readers_and_a_full_disk_postpone_the_scrub_with_an_error(tmp_path, monkeypatch):
    async with node(tmp_path, behave) as (rig, _):
        scrubber = DiskScrubber(rig.engine, {})
        kept = await with_erased_rows(rig, 50)
        with closing(open_reader(tmp_path / "state" / "live.db")) as reader:
            reader.execute("BEGIN")
            reader.execute("SELECT * FROM meta").fetchall()
            await rig.engine.replica.wait_durable(30)
            with pytest.raises(Unavailable, check=transcribed("live.db")):
                await scrubber.scrub(wait_s=0)
        with (
            closing(await rig.engine.replica.begin_copy()),
            pytest.raises(Unavailable, check=transcribed()),
        ):
            await scrubber.scrub(wait_s=0)
        with monkeypatch.context() as patch:
            full = shutil.disk_usage(tmp_path)._replace(free=1 << 20)
            patch.setattr(shutil, "disk_usage", lambda _: full)
            with pytest.raises(StorageFull, check=transcribed()):
                await scrubber.scrub()
        await scrubber.scrub()
        assert secrets_in(tmp_path) == kept


async def test_a_scrub_can_be_cancelled_at_any_time_and_requested_twice(tmp_path):
    async with node(tmp_path, behave) as (rig, _):
        scrubber = DiskScrubber(rig.engine, {})
        kept = await with_erased_rows(rig, 50)
        for runs in range(12):
            scrubbing = asyncio.create_task(scrubber.scrub())
            for _ in range(runs):
                await rig.run("two")
            scrubbing.cancel()
            await asyncio.wait([scrubbing])
        await asyncio.gather(scrubber.scrub(), scrubber.scrub())
        assert secrets_in(tmp_path) == kept
        assert len(list(tmp_path.rglob("*.seg"))) == len(list(tmp_path.rglob("*.snap"))) == 1


@pytest.mark.parametrize("is_given_up", [False, True])
def test_a_rebuilt_file_keeps_its_rows_and_settings_and_leaves_no_copy(tmp_path, is_given_up):
    path = tmp_path / "a.db"
    (tmp_path / "a.db-rebuilt").write_bytes(b"left by a kill")
    with closing(open_database(path, "CREATE TABLE t AS SELECT 7", version=3)) as connection:
        assert not list(tmp_path.glob("*rebuilt*"))
        if is_given_up:
            with pytest.raises(sqlite3.OperationalError, match="interrupted"):
                rebuild(connection, path, lambda: True)
        else:
            rebuild(connection, path, lambda: False)
    asked = ("SELECT * FROM t", "PRAGMA journal_mode", "PRAGMA auto_vacuum", "PRAGMA user_version")
    with closing(open_reader(path)) as reader:
        assert [reader.execute(each).fetchone()[0] for each in asked] == [7, "wal", 2, 3]
    assert not list(tmp_path.glob("*rebuilt*"))


async def test_a_full_disk_is_reported_and_neither_store_is_rebuilt_unless_both_fit(tmp_path, monkeypatch):
    def is_full_for_history(connection, path):
        if path.name == "history.db":
            raise StorageFull("no room")

    def fills(connection, path, is_given_up):
        raise OSError(errno.ENOSPC, "No space left on device")

    async with node(tmp_path, behave) as (rig, _):
        scrubber = DiskScrubber(rig.engine, {})
        kept = await with_erased_rows(rig, 50)
        with monkeypatch.context() as patch:
            patch.setattr(store_scrubbing, "rebuild", fills)
            with pytest.raises(StorageFull, check=transcribed()):
                await scrubber.scrub()
            patch.setattr(store_scrubbing, "check_free_space", is_full_for_history)
            with pytest.raises(StorageFull, match="no room"):
                await scrubber.scrub()
        await scrubber.scrub()
        assert secrets_in(tmp_path) == kept
