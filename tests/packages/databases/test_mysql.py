"""thaiyyal-mysql against MariaDB."""

from __future__ import annotations

import asyncio
import socket
from datetime import UTC, datetime

import pytest

import thaiyyal_mysql
from tests.packages.servers.losing import lossy_proxy
from tests.packages.servers.mysql import MARIADB, mariadb
from tests.packages.sql_cases import INSERT, ODD, AnyServer, Db, failure, names, wait_until_rows_are_withheld
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal.testing import Context, opened

pytestmark = pytest.mark.skipif(MARIADB is None, reason="needs MariaDB (Debian: mariadb-server-core)")

NOON = datetime(2026, 1, 31, 12, 0, 0, 123456, UTC)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with mariadb(tmp_path_factory.mktemp("mariadb")) as running:
        yield running


@pytest.fixture
def connect(server):
    given = {name: getattr(server, name) for name in ("port", "database", "user", "password")}
    return lambda **fields: thaiyyal_mysql.Mysql(**{"host": "127.0.0.1", "tls": "off", **given, **fields})


@pytest.fixture
async def db(connect):
    async with opened(connect()) as connection:
        made = Db(thaiyyal_mysql, connection)
        await made.command(
            "drop table if exists items, thaiyyal_keys",
            "create table items (id bigint auto_increment primary key, name varchar(50) unique, n int)",
        )
        yield made


@pytest.fixture
async def watcher(db, connect, monkeypatch):
    monkeypatch.setattr("thaiyyal_mysql.rising.lock_pause_s", 0.2)
    await db.command("grant select, lock tables on shop.* to watcher identified by 'watches'")
    async with opened(connect(user="watcher", password="watches")) as connection:
        yield Db(thaiyyal_mysql, connection)


class TestAsOtherDatabases(AnyServer):
    numbers = "select seq as n from seq_1_to_{}"
    megabyte = "repeat('x', 1000000)"
    sleep = "sleep"
    session_id = "connection_id()"
    make_read_only = "set session transaction read only"
    sleepers = "select count(*) from information_schema.processlist where state = 'User sleep'"


async def test_values_are_exact(db):
    wanted = {
        "bigint unsigned": 2**64 - 1,
        "decimal(40)": 10**30 + 1,
        "decimal(6, 2)": 19.9,
        "decimal(30, 20)": 0.125,
        "double": 1e-300,
        "datetime(6)": NOON,
        "timestamp(6)": NOON,
        "date": "2026-01-31",
        "time": "-838:59:59",
        "blob": b"\0\xff'",
        "text": "a\0b",
        "bit(9)": 257,
        "int": None,
    }
    row = {f"c{at}": value for at, value in enumerate(wanted.values())}
    await db.command(f"create table t ({', '.join(f'c{at} {kind}' for at, kind in enumerate(wanted))})")
    await db.execute(f"insert into t values ({', '.join(f'%({name})s' for name in row)})", row)
    assert (await db.query("select * from t"))["rows"] == [row]
    await db.execute("update t set c5 = '0000-00-00'")
    assert (await failure(db.query("select * from t"))).code == "value_refused"
    assert await db.column("select cast(c5 as char) from t") == ["0000-00-00 00:00:00.000000"]


async def test_json_that_is_read_and_written_back_is_unchanged(db):
    texts = ["[null]", '{"$json": "null"}', None, '{"rate": 0.125}']
    await db.command("alter table items add doc json")
    await db.execute("insert into items (doc) values (%(doc)s)", rows=[{"doc": text} for text in texts])
    rows = (await db.query("select doc from items order by id"))["rows"]
    await db.execute("insert into items (doc) values (%(doc)s)", rows=rows)
    copies = await db.column("select cast(doc as char) from items order by id")
    assert copies[:4] == copies[4:]
    from_postgres = [{"$json": "0.12345678901234567890"}]
    assert (await failure(db.column("select %(doc)s", doc=from_postgres))).code == "value_refused"


async def test_an_array_is_a_list_after_in_and_otherwise_json(db):
    written = await db.execute(
        f"set sql_mode = 'NO_BACKSLASH_ESCAPES'; {INSERT}", rows=[{"name": n} for n in ODD]
    )
    assert written["last_id"] == len(ODD)
    for wanted in (ODD, []):
        assert (
            await db.column("select name from items where name in %(all)s order by id", all=wanted) == wanted
        )
    assert await db.column("select json_length(%(all)s)", all=ODD) == [len(ODD)]


async def test_a_query_cannot_write_through_a_function_or_to_a_file(db, tmp_path):
    await db.command("create function adds() returns int begin insert into items () values (); return 1; end")
    assert (await failure(db.query("select adds()"))).code == "read_only"
    for sql in (f"select 1 /*!50000into outfile '{tmp_path}/out' */", "/*! create table made */ select 1"):
        assert (await failure(db.query(sql))).code == "invalid_data"


async def test_no_file_of_the_node_is_sent(db, tmp_path):
    (tmp_path / "own").write_text("1\tsecret\t1")
    await failure(db.command(f"load data local infile '{tmp_path}/own' into table items"))
    assert await db.column() == []


async def test_implicit_commits_are_rejected_or_not_repeated(db):
    for sql in ("truncate items", "set autocommit = 1"):
        assert "mysql.command" in (await failure(db.execute(sql))).message
    await db.command(
        "create procedure half() begin insert into items () values (); commit; select wrong; end"
    )
    ctx = Context()
    codes = [(await failure(db.execute("call half()", ctx=ctx))).code for _ in range(2)]
    assert (codes, await db.column()) == (["outcome_unknown", "outcome_unknown"], [None])


@pytest.fixture
async def myisam(db):
    await db.command("drop table if exists logs", "create table logs (n int primary key) engine = MyISAM")


@pytest.mark.parametrize(
    ("sql", "code", "remaining"),
    [
        ("insert into logs values (1), (1)", "outcome_unknown", [1]),
        ("insert into logs values (1); select wrong", "outcome_unknown", [1]),
        ("insert into `logs` values (1); select 1.00000000000000000001", "outcome_unknown", [1]),
        ("insert into logs values (null)", "constraint_violated", []),
        ("insert into items (name) select 'a' from logs; select wrong", "sql_failed", []),
        ("select 1.00000000000000000001 as catalogs", "value_refused", []),
    ],
)
async def test_a_failed_write_is_in_doubt_if_a_part_of_it_remains(db, myisam, sql, code, remaining):
    error = await failure(db.execute(sql))
    assert (error.code, error.retryable, await db.column("select n from logs")) == (code, False, remaining)


@pytest.mark.parametrize("word", [b"into logs", b"set result"])
async def test_a_write_to_myisam_is_not_repeated_after_its_session_is_lost(db, myisam, connect, server, word):
    async with lossy_proxy(server.port, word) as proxy, opened(connect(port=proxy.port)) as connection:
        error = await failure(Db(thaiyyal_mysql, connection).execute("insert into logs values (1)"))
    assert (error.code, error.retryable, await db.column("select n from logs")) == (
        "outcome_unknown",
        False,
        [1],
    )


async def test_a_write_to_myisam_is_not_repeated_after_its_worker_is_lost(db, myisam, connect, server):
    ctx, sql = Context(), "insert into logs select count(*) from logs"
    async with (
        lossy_proxy(server.port, b"into logs", "hang") as proxy,
        opened(connect(port=proxy.port)) as connection,
    ):
        running = asyncio.create_task(Db(thaiyyal_mysql, connection).execute(sql, ctx=ctx))
        await proxy.lost.wait()
        running.cancel()
        await asyncio.wait([running])
    error = await failure(db.execute(sql, ctx=ctx))
    assert (error.code, error.retryable) == ("outcome_unknown", False)
    assert await db.column("select n from logs") == [0]


async def test_a_write_to_myisam_that_changed_nothing_can_be_retried_and_then_happens_once(db, myisam):
    ctx, sql = Context(), "insert into logs values (%(n)s)"
    assert (await failure(db.execute(sql, {"n": None}, ctx=ctx))).code == "constraint_violated"
    assert [(await db.execute(sql, {"n": 1}, ctx=ctx))["count"] for _ in range(2)] == [1, 1]


async def test_a_myisam_table_in_another_database_counts_only_if_the_sql_names_that_database(db):
    await db.command("create database backup", "create table backup.items (n int) engine = MyISAM")
    try:
        for table, code in (("items", "value_refused"), ("`backup`.items", "outcome_unknown")):
            sql = f"insert into {table} (n) values (1); select 1.00000000000000000001"
            assert (await failure(db.execute(sql))).code == code
    finally:
        await db.command("drop database backup")


async def test_a_deadlock_after_a_write_to_myisam_is_not_tried_again(db, myisam):
    await db.execute("insert into items (n) values (0), (0)")
    add = "update items set n = n + 1 where id ="
    sql = f"insert into logs values (%(a)s); {add} %(a)s; select sleep(0.2); {add} 3 - %(a)s"
    results = await asyncio.gather(*(db.execute(sql, {"a": a}) for a in (1, 2)), return_exceptions=True)
    assert {each.code for each in results if not isinstance(each, dict)} <= {"outcome_unknown"}


async def test_writes_and_triggers_leave_a_demoted_server_even_if_the_user_may_write_there(db, watcher):
    await db.insert("a")
    async with watcher.rows() as rows:
        await rows.take()
        before = await watcher.column("select connection_id()")
        await db.command("set global read_only = on")
        try:
            assert (await failure(rows.take())).code == "invalid_data"
            assert await watcher.column("select connection_id()") != before
            error = await failure(db.insert("b"))
        finally:
            await db.command("set global read_only = off")
    assert (error.code, error.retryable, await db.column()) == ("connection_failed", True, ["a"])


async def test_a_row_after_a_gap_waits_for_a_writer_that_has_not_inserted_yet(db, watcher):
    pool = db.connection.pool
    await db.execute(
        "insert into items (id, name) values (5, 'old'), (7, 'gone'); delete from items where id = 7"
    )
    async with pool.session() as slow, watcher.rows("latest") as rows:
        await until(lambda: rows.position)
        await slow.run([pool.call("begin"), pool.call("update items set n = 1 where id = 5")])
        await db.insert("fast")
        await wait_until_rows_are_withheld(rows)
        await slow.run([pool.call("insert into items (id, name) values (6, 'slow')"), pool.call("commit")])
        assert await names(rows, 2) == ["slow", "fast"]


async def test_a_trigger_names_the_privilege_that_it_lacks(db, connect):
    await db.command("grant select on shop.* to reader identified by 'reads'")
    async with opened(connect(user="reader", password="reads")) as connection:
        assert "LOCK TABLES" in await Db(thaiyyal_mysql, connection).refused_rows()


async def test_a_silent_port_times_out(connect):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        error = await failure(opened(connect(port=silent.getsockname()[1], timeout_s=0.1)).__aenter__())
    assert error.message == transcribed("0.1 s")


async def test_a_server_without_tls_gets_no_password(connect, server):
    server.kill()
    server.start(tls=False)
    try:
        assert (await failure(opened(connect(tls="unverified")).__aenter__())).field == "tls"
    finally:
        server.kill()
        server.start()


async def test_a_step_does_not_see_the_last_id_of_the_one_before(db):
    await db.insert("a")
    written = await db.execute("insert ignore into items (name) values ('a'); select last_insert_id() as id")
    assert written["rows"] == [{"id": 0}]


async def test_nothing_is_cut_on_a_lenient_server(db, connect):
    settings = "set global sql_mode = {}, global group_concat_max_len = {}, global sql_select_limit = {}"
    await db.command(settings.format("''", 4, 1))
    try:
        async with opened(connect()) as connection:
            lenient = Db(thaiyyal_mysql, connection)
            assert await lenient.column("select group_concat(seq) from seq_1_to_3") == ["1,2,3"]
            assert await lenient.column("select seq from seq_1_to_3") == [1, 2, 3]
            assert (await failure(lenient.insert("x" * 51))).code == "value_refused"
    finally:
        await db.command(settings.format(*["default"] * 3))


@pytest.mark.parametrize(
    ("kind", "values", "said"),
    [
        ("enum('low', 'mid', 'high')", "('low'), ('mid'), ('high')", transcribed()),
        ("float", "(0.1), (0.7)", transcribed()),
        ("text", "('ada'), ('Ada')", transcribed()),
    ],
)
async def test_pages_that_would_lose_or_repeat_rows_are_refused(db, kind, values, said):
    await db.command(f"create or replace table odd (v {kind})", f"insert into odd values {values}")
    assert (await failure(db.query("select * from odd", order_by=["v"], limit=1))).message == said


async def test_a_number_does_not_match_the_text_of_other_rows(db):
    await db.execute("insert into items (name, n) values ('ann', 1), ('bob', 2)")
    for attempt in (
        db.query("select name from items where name = %(name)s", {"name": 0}),
        db.query("select name from items where name = %(name)s limit 1", {"name": False}),
        db.query("select name from items where n = %(n)s", {"n": "1x"}),
        db.execute("delete from items where name = %(name)s", {"name": 0}),
        db.execute("update items set n = 9 where name = %(name)s", {"name": 0}),
    ):
        assert (await failure(attempt)).code == "value_refused"
    await db.execute("insert ignore into items (name) values ('ann')")
    found = await db.query("select name, 1 / 0 as none from items where n = %(n)s", {"n": "2"})
    assert found["rows"] == [{"name": "bob", "none": None}]
