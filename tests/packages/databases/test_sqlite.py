"""thaiyyal-sqlite on real files."""

from __future__ import annotations

import asyncio
import inspect
import shutil
import sqlite3
from contextlib import closing
from datetime import UTC, datetime

import pytest

import thaiyyal_sqlite
from tests.packages.sql_cases import INSERT, AnyDatabase, Db, failure
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal.testing import opened

pytestmark = pytest.mark.also_in("old-sqlite")

NUMBERS = "with recursive c(n) as (select 1 union all select n + 1 from c where n < {}) select n from c"


@pytest.fixture
def path(tmp_path):
    made = tmp_path / "allowed" / "shop?mode=memory#1.db"
    made.parent.mkdir()
    with closing(sqlite3.connect(made)) as direct:
        direct.execute("create table items (id integer primary key autoincrement, name text unique, n int)")
    return made


@pytest.fixture
def connect(path):
    return lambda **fields: thaiyyal_sqlite.Sqlite(**{"path": str(path), **fields})


@pytest.fixture
async def db(connect, path):
    async with opened(connect(), allowed=[str(path.parent)]) as connection:
        yield Db(thaiyyal_sqlite, connection)


class TestAsOtherDatabases(AnyDatabase):
    numbers = NUMBERS
    megabyte = "hex(zeroblob(500000))"

    @pytest.fixture(autouse=True)
    def _skip_without_returning(self, request):
        if sqlite3.sqlite_version_info < (3, 35) and " returning " in inspect.getsource(request.function):
            pytest.skip("the test's own SQL needs SQLite 3.35")


async def test_an_object_that_looks_like_a_wrapper_is_never_unwrapped(db):
    assert await db.column("select %(v)s", v={"$json": "null"}) == ['{"$json":"null"}']
    assert (await failure(db.execute(INSERT, {"name": {"n": {"$json": "1e-400"}}}))).code == "value_refused"


async def test_values_are_exact(db):
    for value in (2**63 - 1, 0.1, b"\0\xff", "a\0b", None):
        assert await db.column("select %(v)s", v=value) == [value]
    assert await db.column("select %(v)s", v=datetime(2026, 1, 31, tzinfo=UTC)) == ["2026-01-31 00:00:00"]
    assert await db.column("select value from json_each(%(v)s)", v=[1, "a"]) == [1, "a"]
    assert await db.column("values (cast(x'ff' as text))") == [b"\xff"]
    assert (await failure(db.column("values (1.5), (1e999)"))).code == "value_refused"
    assert (await failure(db.column("select %(v)s", v=2**63))).code == "value_refused"


async def test_a_trigger_reads_infinity_as_text(db):
    await db.execute("insert into items (n) values (1e999)")
    async with db.rows(text_columns=["n"]) as rows:
        assert (await rows.take())[0].value == {"id": 1, "name": None, "n": "Inf"}


async def test_triggers_foreign_keys_and_full_text_work(db):
    await db.execute(
        "create table notes (item references items); create virtual table words using fts5(name); "
        "create trigger t after insert on items begin insert into words values (new.name); select 1; end"
    )
    assert await db.insert("red rice", "tea") == {"count": 2, "counts": [2], "rows": [], "last_id": 2}
    assert await db.column("select name from words where words match 'rice'") == ["red rice"]
    assert (await failure(db.execute("insert into notes values (9)"))).code == "constraint_violated"


async def test_only_an_allowed_file_is_opened(connect, path, tmp_path):
    path.with_name("link").symlink_to(tmp_path / "outside")
    path.with_name("text").write_text("no database" * 20)
    for name, mode, expected in (
        ("../outside", "create", transcribed()),
        ("link", "create", transcribed()),
        ("missing", "write", transcribed('"create"')),
        ("text", "write", transcribed("not a database")),
    ):
        opening = opened(connect(path=f"{path.parent}/{name}", mode=mode), allowed=[str(path.parent)])
        assert (await failure(opening.__aenter__())).message == expected
    assert not (tmp_path / "outside").exists()
    async with opened(connect(path=f"{path.parent}/new", mode="create")) as connection:
        assert (await connection.test()).endswith(", 0 tables")


async def test_sql_reaches_no_other_file(db, tmp_path):
    pool, other = db.connection.pool, tmp_path / "other"
    for sql in (
        f"attach '{other}' as other",
        *([f"vacuum into '{other}'"] if sqlite3.sqlite_version_info >= (3, 27) else []),
        f"select load_extension('{other}')",
        f"explain pragma temp_store_directory = '{tmp_path}'",
    ):
        await failure(db.query(sql))
        await failure(db.execute(sql))
        async with pool.session() as session:  # also when the statement parser is bypassed
            assert "authoriz" in (await failure(session.run([pool.call(sql)]))).message
    assert not other.exists()


async def test_a_read_only_or_locked_file_is_not_written(connect, path):
    async with opened(connect(mode="read")) as connection:
        assert "readonly" in (await failure(Db(thaiyyal_sqlite, connection).insert("a"))).message
    async with opened(connect(timeout_s=0.01)) as connection:
        with closing(sqlite3.connect(path)) as other:
            other.execute("begin immediate")
            error = await failure(Db(thaiyyal_sqlite, connection).insert("a"))
    assert (error.message, error.retryable) == (transcribed("database is locked"), True)


async def test_a_cancelled_step_is_stopped_and_leaves_nothing(db, path):
    await db.insert("before")
    endless = f"{INSERT}; select count(*) from ({NUMBERS.format(10**12)})"
    running = asyncio.create_task(db.execute(endless, {"name": "cancelled"}))
    await until(path.with_name(f"{path.name}-journal").exists)
    running.cancel()
    await db.insert("after")
    assert await db.column() == ["before", "after"]


async def test_a_file_that_was_replaced_is_opened_anew(db, path):
    empty = shutil.copy(path, path.with_name("empty"))
    await db.insert("a")
    empty.replace(path)
    await db.insert("b")
    assert await db.column() == ["b"]


@pytest.mark.skipif(sqlite3.sqlite_version_info < (3, 31), reason="generated columns need SQLite 3.31")
async def test_a_trigger_with_text_columns_keeps_generated_columns(db):
    await db.execute("alter table items add twice as (2 * n); insert into items (n) values (4)")
    async with db.rows(text_columns=["n"]) as rows:
        assert (await rows.take())[0].value == {"id": 1, "name": None, "n": "4", "twice": 8}


async def test_reusable_ids_are_rejected(db):
    await db.execute("create table t (id integer primary key /* no autoincrement */)")
    assert "AUTOINCREMENT" in await db.refused_rows(table="t")


@pytest.mark.parametrize("placeholder", [":name", "?", "@name"])
async def test_a_native_placeholder_gets_an_error_that_shows_the_right_one(db, placeholder):
    error = await failure(db.execute(f"insert into items (name) values ({placeholder})", {"name": "a"}))
    assert "as %(name)s" in error.message
    assert error.no_effect
