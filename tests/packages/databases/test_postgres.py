"""thaiyyal-postgres against PostgreSQL."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime

import pytest

import thaiyyal_postgres
from tests.packages.servers.certificates import certificates
from tests.packages.sql_cases import INSERT, ODD, AnyServer, Db, failure, names, wait_until_rows_are_withheld
from tests.support.servers.postgres import POSTGRES, postgres
from tests.transcripts import transcribed
from thaiyyal import StepFailed
from thaiyyal.testing import Context, opened

pytestmark = pytest.mark.skipif(POSTGRES is None, reason="needs PostgreSQL (Debian: postgresql)")

NOON = datetime(2026, 1, 31, 12, 0, 0, 123456, UTC)


@pytest.fixture(scope="module")
def server():
    made = certificates(("127.0.0.1",))
    tls = {"ssl": "on", "ssl_cert_file": "../certificate", "ssl_key_file": "../key"}
    odd = {"DateStyle": "German", "TimeZone": "Asia/Kolkata", "extra_float_digits": 0}
    with postgres(made._asdict(), max_prepared_transactions=2, deadlock_timeout=50, **tls, **odd) as running:
        running.ca = made.ca
        yield running


@pytest.fixture
def connect(server):
    given = {name: getattr(server, name) for name in ("port", "database", "user", "password")}
    return lambda **fields: thaiyyal_postgres.Postgres(
        **{"host": "127.0.0.1", "tls": "off", **given, **fields}
    )


@pytest.fixture
async def db(connect):
    async with opened(connect()) as connection:
        made = Db(thaiyyal_postgres, connection)
        await made.command(
            "do $$ begin drop schema public cascade; create schema public; "
            "create table items (id bigint generated always as identity primary key, name text unique, n int); end $$"
        )
        yield made


@pytest.fixture
async def watcher(db, connect):
    await db.command(
        "do $$ begin drop role if exists watcher; create user watcher password 'watches'; "
        "grant usage on schema public to watcher; grant select on items to watcher; end $$"
    )
    async with opened(connect(user="watcher", password="watches")) as connection:
        yield Db(thaiyyal_postgres, connection)


class PostgresSql:
    numbers = "select generate_series(1, {}) as n"
    megabyte = "repeat('x', 1000000)"
    sleep = "pg_sleep"
    session_id = "pg_backend_pid()"
    sleepers = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
    make_read_only = "set default_transaction_read_only = on"


class TestAsOtherDatabases(PostgresSql, AnyServer):
    async def test_a_trigger_misses_no_rows_with_equal_timestamps(self, db, watcher):
        await db.command(
            "alter table items drop id, add id uuid primary key default gen_random_uuid(), "
            "add at timestamptz(0) default now()"
        )
        await self.follow_writers(
            db, watcher, "select id from items order by at, id", 300, column="at", delay_s=1
        )


async def test_values_are_exact_even_from_a_repeated_write(db):
    wanted = {
        "9223372036854775807": 2**63 - 1,
        "10::numeric ^ 30 + 1": 10**30 + 1,
        "19.90": 19.9,
        "0.1::float8 + 0.2": 0.1 + 0.2,
        "0.12345678901234567890::text": "0.12345678901234567890",
        "'2026-01-31 13:00:00.123456+01'::timestamptz": NOON,
        "'2026-01-31 12:00:00.123456'::timestamp": NOON,
        "'2026-01-31'::date": "2026-01-31",
        "interval '1 month'": "1 mon",
        "'\\x00ff'::bytea": b"\0\xff",
        "array[[1.5, null]]": [[1.5, None]],
        "array['10.0.0.0/8'::cidr]": ["10.0.0.0/8"],
        "int4range(1, 3)": "[1,3)",
        "row(1, 'a')": "(1,a)",
        """'{"bytes": "a", "n": 0.12345678901234567890}'::jsonb""": {
            "bytes": "a",
            "n": {"$json": "0.12345678901234567890"},
        },
        "true": True,
    }
    sql, ctx = f"select {', '.join(wanted)}", Context()
    for answer in (await db.query(sql), await db.execute(sql, ctx=ctx), await db.execute(sql, ctx=ctx)):
        assert list(answer["rows"][0].values()) == list(wanted.values())


async def test_a_value_that_does_not_fit_the_type_of_its_column_is_an_error(db):
    for value in (
        "10 / 3.0",
        "array[[1, 10 / 3.0]]",
        "'NaN'::numeric",
        "'-inf'::float8",
        "'infinity'::timestamptz",
        "'0044-03-15 BC'::timestamp",
    ):
        error = await failure(db.query(f"select 1 as fine, {value} as odd"))
        assert (error.code, 'cast("odd" as text)' in error.message) == ("value_refused", True)


async def test_a_trigger_follows_a_long_decimal_in_numeric_order(db):
    await db.execute("create table t (n numeric primary key); insert into t values (100 / 3.0), (20 / 3.0)")
    position = None
    for expected in await db.column("select n::text from t order by t.n"):
        async with db.rows(table="t", column="n", text_columns=["n"], position=position) as rows:
            (event,) = await rows.take()
        assert event.value == {"n": expected}
        position = event.position


@pytest.mark.parametrize("kind", ["jsonb", "json", "document", "jsonb[]"])
async def test_json_that_is_read_and_written_back_is_unchanged(db, kind):
    texts = ["7", "true", "1.5", '"123"', '"Ann"', '""', '"null"', None, "[]", "[null]"]
    texts += [str(10**40 + 1), '{"$json":"null"}']
    await db.execute(
        f"create domain document as jsonb; create table t (n int, doc {kind}); create table u (like t)"
    )
    value = "array[%(text)s::text::jsonb]" if kind == "jsonb[]" else f"%(text)s::text::{kind}"
    await db.execute(
        f"insert into t values (%(n)s, {value})", rows=[{"n": n, "text": t} for n, t in enumerate(texts)]
    )
    rows = (await db.query("select * from t order by n"))["rows"]
    original = await db.column("select doc::text from t order by n")
    for batch in (rows, rows[::-1]):  # The first row decides which parameter types are tried first.
        await db.execute("delete from u; insert into u values (%(n)s, %(doc)s)", rows=batch)
        assert await db.column("select doc::text from u order by n") == original
    for row, text in zip(rows, original, strict=True):
        assert await db.column(f"select %(doc)s::{kind}::text", doc=row["doc"]) == [text]


async def test_json_without_an_exact_value_can_be_copied_only_as_text(db):
    assert await db.column("select 'null'::jsonb") == [None]
    for text in ('"[1]"', '{"a": [0.12345678901234567890]}'):
        (doc,) = await db.column("select %(text)s::text::jsonb", text=text)
        assert (await failure(db.column("select %(doc)s::jsonb", doc=doc))).code == "value_refused"
        assert await db.column("select %(text)s::text::jsonb::text", text=text) == [text]


async def test_json_is_read_as_values_and_can_be_written_as_serialized_text(db):
    assert await db.column("select %(doc)s::jsonb", doc='{"a": [1.5, null, "x"]}') == [
        {"a": [1.5, None, "x"]}
    ]
    assert await db.column("select '[5, 6]'::jsonb -> %(at)s", at=1) == [6]
    sql, after, found = "select to_jsonb(n + 0.5) as n from generate_series(1, 2) n", None, []
    for _ in range(2):
        page = await db.query(sql, order_by=["n"], limit=1, after=after)
        after, found = page["next"], found + page["rows"]
    assert found == [{"n": 1.5}, {"n": 2.5}]


async def test_a_type_error_names_the_parameter_and_a_cast_that_fixes_it(db):
    await db.command("alter table items add paid boolean")
    for sql, value in (
        ("select %(ok)s where %(v)s is null or 'Ubon' = %(v)s", None),
        ("select %(ok)s, jsonb_build_object('a', %(v)s)", "x"),
        ("select to_jsonb(%(v)s)", "x"),
        ("select from items where n = %(ok)s and name = %(v)s", 7),
        ("select from items where %(v)s = name and n = %(ok)s", 7),
        ("select %(ok)s, lower(%(v)s)", 7),
        ("insert into items (n, paid) values (%(ok)s, %(v)s)", 1),
        ("select %(ok)s, repeat('x', %(v)s)", 2.5),
    ):
        message = (await failure(db.execute(sql, {"ok": 1, "v": value}))).message
        assert "$" not in message
        assert "%(v)s::" in message
        await db.execute(sql.replace("%(v)s", re.search(r"%\(v\)s::\w+", message)[0]), {"ok": 1, "v": value})
    error = await failure(
        db.execute("insert into items (name, n) values (%(a)s, %(b)s)", {"a": "a", "b": "$1"})
    )
    assert (error.code, "%(b)s" in error.message, "%(a)s" in error.message) == ("value_refused", True, False)


async def test_a_write_can_be_retried_if_the_server_is_demoted_during_it(db, connect):
    await db.command(
        "do $$ begin drop role if exists writer; create user writer superuser password 'writes'; end $$"
    )
    async with opened(connect(user="writer", password="writes")) as connection:
        writer = Db(thaiyyal_postgres, connection)
        await writer.insert("a")
        await db.command("alter role writer set default_transaction_read_only = on")  # for new sessions
        error = await failure(writer.execute(f"set transaction read only; {INSERT}", {"name": "b"}))
    assert (error.code, error.retryable, await db.column()) == ("connection_failed", True, ["a"])


async def test_a_standby_takes_writes_and_triggers_again_once_it_is_promoted(db, server):
    await db.insert("a")
    server.restart_as_standby()
    try:
        error = await failure(db.insert("b"))
        assert (error.code, error.retryable) == ("connection_failed", True)
        before = await db.column("select pg_backend_pid()")
        assert await db.refused_rows()
        assert await db.column("select pg_backend_pid()") != before
    finally:
        await db.command("select pg_promote()")
    await db.insert("b")
    async with db.rows() as rows:
        assert await names(rows, 2) == ["a", "b"]


async def test_parameters_take_the_type_of_their_place(db):
    await db.execute(
        "create table t (a text[], b jsonb, c int[], d jsonb, e numeric, f timestamptz, g bytea, h date)"
    )
    values = [[*ODD, None], [], [], {"a": [1]}, 10**30 + 1, NOON, b"\0", "2026-01-31"]
    row = dict(zip("abcdefgh", values, strict=True))
    await db.execute(f"insert into t values ({', '.join(f'%({name})s' for name in row)})", row)
    assert (await db.query("select * from t where 2 = any(%(ids)s)", {"ids": [1, 2]}))["rows"] == [row]
    assert await db.column("select %(n)s * %(n)s + %(x)s", n=1000, x=0.1) == [1000000.1]
    assert await db.column("select length(%(text)s)", text="x" * 7_000_000) == [7_000_000]
    assert (await failure(db.insert("a", "b\0c"))).message == transcribed("rows[1]", "%(name)s")
    assert (await failure(db.query("select wrong(%(ids)s)", {"ids": []}))).code == "sql_failed"
    assert await db.column() == []


async def test_a_timestamp_without_a_zone_is_in_that_of_the_connection(connect):
    async with opened(connect(time_zone="Europe/Berlin")) as connection:
        sql = "select at from (select '2026-01-31 13:00:00.123456'::timestamp as at) t where at = %(at)s"
        assert await Db(thaiyyal_postgres, connection).column(sql, at=NOON) == [NOON]


async def test_a_query_cannot_write_through_a_function_or_leave_a_setting(db):
    await db.execute(
        "create function adds() returns int as $f$ insert into items default values; select 1 $f$ language sql; "
        "/* a /* b; */ c; */ create function two() returns int begin atomic select 1; select 2; end; select E'\\';'"
    )
    for sql in ("select adds()", "select nextval('items_id_seq')", "explain analyze delete from items"):
        assert (await failure(db.query(sql))).code == "read_only"
    for sql in ("select 1 into made", "explain analyze create table made as select 1"):
        with suppress(StepFailed):  # the second passes in some versions, and is rolled back
            await db.query(sql)
    await db.query("select set_config('search_path', 'none', false)")
    await db.execute("set search_path = none")
    assert await db.column("select to_regclass('made') is null and two() = 2") == [True]


async def test_what_is_refused_at_the_commit_is_an_error(db):
    await db.command("alter table items add unique (n) initially deferred")
    for step in (db.execute, db.command):
        assert (await failure(step("insert into items (n) values (1), (1)"))).code == "constraint_violated"
    assert "COPY" in (await failure(db.execute("copy items from stdin"))).message
    assert "postgres.command" in (await failure(db.execute("vacuum"))).message
    await db.command("vacuum items", "create index concurrently on items (n)")
    assert await db.column() == []


async def test_no_password_is_taken_from_the_machine(connect, server, monkeypatch, tmp_path):
    (tmp_path / ".pgpass").write_text(f"*:*:*:*:{server.password}")
    (tmp_path / ".pgpass").chmod(0o600)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PGPASSWORD", server.password)
    assert (await failure(opened(connect(password="")).__aenter__())).field == "password"


async def test_a_row_waits_for_an_allocated_id_and_then_for_its_prepared_transaction(db, watcher):
    pool = db.connection.pool
    await db.insert("old")
    async with pool.session() as slow, pool.session() as report, watcher.rows("2") as rows:
        # a reader does not block the trigger
        await report.run([pool.call("begin"), pool.call("select * from items")])
        await slow.run([pool.call("begin"), pool.call("select nextval('items_id_seq')")])
        await db.insert("fast")
        await wait_until_rows_are_withheld(rows)
        late = "insert into items overriding system value values (lastval(), 'slow')"
        await slow.run([pool.call(late), pool.call("prepare transaction 'p'")])
        try:
            await wait_until_rows_are_withheld(rows)
        finally:
            await db.command("commit prepared 'p'")
        assert await names(rows, 2) == ["slow", "fast"]


async def test_a_row_ordered_by_time_waits_for_a_transaction_that_has_just_started(db, watcher):
    await db.command("alter table items add at timestamp default now() - interval '1 hour'")
    await db.execute("insert into items (name, at) values ('of next year', now() + interval '1 year')")
    pool = db.connection.pool
    async with pool.session() as slow, watcher.rows("2020-01-01", column="at") as rows:
        await slow.run([*map(pool.call, pool.dialect.begin_writing)])
        await db.insert("fast")
        await wait_until_rows_are_withheld(rows)
        await slow.run([pool.call(INSERT, name="slow"), pool.call("commit")])
        assert await names(rows, 2) == ["slow", "fast"]
        await db.insert("later")
        assert await names(rows, 1) == ["later"]


async def test_a_number_that_rows_share_is_read_when_a_greater_one_is_there(db):
    await db.execute("create table t (name text primary key, n int); insert into t values ('x', 1), ('z', 2)")
    async with db.rows(table="public.t", column="n") as rows:
        assert await names(rows, 1) == ["x"]
        await db.execute("insert into t values ('a', 2), ('b', 3)")
        assert await names(rows, 2) == ["a", "z"]


async def test_tables_whose_rows_could_be_missed_are_rejected(db):
    await db.execute(
        "create table t (id serial, n int); alter sequence t_id_seq cache 20; create view v as table t"
    )
    assert "CACHE 1" in await db.refused_rows(table="t")
    assert await db.refused_rows(table="t", column="n") == transcribed()
    assert await db.refused_rows(table="v") == transcribed()


async def test_rows_in_the_repeated_dst_hour_are_delivered_once(db, connect):
    await db.execute(
        "create table t (at timestamp primary key, name text); insert into t values "
        "('2025-10-26 02:10', 'a'), ('2025-10-26 02:20', 'b'), ('2025-10-26 03:30', 'c')"
    )
    async with opened(connect(time_zone="Europe/Berlin")) as connection:
        berlin, position, after = Db(thaiyyal_postgres, connection), None, None
        for name in "abc":
            async with berlin.rows(table="t", column="at", position=position) as rows:
                (event,) = await rows.take()
            page = await berlin.query("table t", order_by=["at"], limit=1, after=after)
            assert event.value["name"] == page["rows"][0]["name"] == name
            position, after = event.position, page["next"]


async def test_what_a_function_leaves_in_its_session_does_not_reach_the_next_step(db):
    await db.execute(
        "create function enter() returns void as $$ begin set app.customer = '7'; perform pg_advisory_lock(1); "
        "create temp table scratch (); insert into items default values; end $$ language plpgsql"
    )
    left = "select current_setting('app.customer', true) = '7' or exists (select from pg_locks "
    left += "where locktype = 'advisory' and pid = pg_backend_pid())"
    for step in (db.execute, db.execute, db.command):
        await step("select enter()")
        assert await db.column(left) != [True]
        assert "not yet defined" in (await failure(db.execute("select lastval()"))).message
    await failure(db.execute("select enter(); select wrong"))
    assert await db.column(left) != [True]
