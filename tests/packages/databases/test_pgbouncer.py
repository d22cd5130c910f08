"""Tests thaiyyal-postgres behind PgBouncer, in session mode and in transaction mode."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from pathlib import Path

import psycopg
import pytest

import thaiyyal_postgres
from tests.packages.databases import test_postgres
from tests.packages.servers.pgbouncer import PGBOUNCER, pgbouncer
from tests.packages.sql_cases import AnyDatabase, AnyServer, Db, failure
from tests.support.servers.postgres import POSTGRES, postgres
from tests.waiting import until
from thaiyyal.testing import opened

pytestmark = pytest.mark.skipif(
    POSTGRES is None or not PGBOUNCER.exists(), reason="needs: tests/runner/install.sh postgres pgbouncer"
)

db, PostgresSql = test_postgres.db, test_postgres.PostgresSql

NIGHT = datetime(2026, 1, 31, 2, tzinfo=UTC)
SETTINGS = (
    "select current_setting('TimeZone'), current_setting('DateStyle'), current_setting('extra_float_digits')"
)


@pytest.fixture(scope="module")
def server():
    with postgres(TimeZone="America/New_York", DateStyle="German", extra_float_digits=0) as running:
        yield running


@pytest.fixture(scope="module", params=["session", "transaction"])
def port(server, request):
    with pgbouncer(server, request.param) as listening:
        yield listening


@pytest.fixture
def connect(server, port):
    login = {
        "host": "127.0.0.1",
        "port": port,
        "user": server.user,
        "password": server.password,
        "tls": "off",
    }
    return lambda **fields: thaiyyal_postgres.Postgres(**{"database": server.database, **login, **fields})


@pytest.fixture
async def other_client(db, server, port):
    """Open several server sessions, so that the pooler rotates among them, and yield a client of another program."""
    await asyncio.gather(*(db.query("select pg_sleep(0.05)") for _ in range(4)))
    with psycopg.connect(
        host="127.0.0.1",
        port=port,
        user=server.user,
        password=server.password,
        autocommit=True,
        prepare_threshold=None,
    ) as client:
        yield client


class TestAsWithoutAPooler(PostgresSql, AnyDatabase):
    test_a_cancelled_step_is_stopped_at_the_server = (
        AnyServer.test_a_cancelled_step_is_stopped_on_the_server_and_the_next_attempt_writes
    )


async def test_every_step_uses_the_time_zone_of_its_connection_and_all_digits(db, connect, other_client):
    await db.command("create table times (local timestamp, zoned timestamptz)")
    insert = "insert into times values (%(date)s, '2026-01-31 02:00') returning *, 0.1::float8 + 0.2 as sum"
    async with opened(connect(time_zone="Asia/Tokyo")) as connection:
        for _ in range(3):
            for step in (thaiyyal_postgres.execute, thaiyyal_postgres.command):
                written = await db._step(step, insert, {"date": NIGHT}, {})
                assert written["rows"] == [{"local": NIGHT, "zoned": NIGHT, "sum": 0.1 + 0.2}]
                assert await Db(thaiyyal_postgres, connection).column("select %(d)s::text", d=NIGHT) == [
                    "2026-01-31 11:00:00+09"
                ]
                other_client.execute("set timezone = 'Europe/Berlin'")
    assert await db.column("select distinct local || ' ' || zoned from times") == [
        "2026-01-31 02:00:00 2026-01-31 02:00:00+00"
    ]
    await db.command("vacuum times", "create index concurrently on times (local)")


async def test_a_step_leaves_nothing_in_the_server_sessions(db, other_client):
    before = other_client.execute(SETTINGS).fetchone()
    leave = "select set_config('app.customer', '7', false), pg_advisory_lock(1)"
    for step, sql in (
        (db.query, leave),
        (db.command, leave),
        (db.execute, f"{leave}; create temp table scratch ()"),
        (lambda sql: failure(db.execute(sql)), f"{leave}; select wrong"),
    ):
        await step(sql)
        assert other_client.execute(
            "select count(*) from pg_locks where locktype = 'advisory'"
        ).fetchone() == (0,)
        for _ in range(10):
            left = "current_setting('app.customer', true) = '7' or to_regclass('scratch') is not null"
            assert other_client.execute(f"{SETTINGS}, ({left}) is true").fetchone() == (*before, False)


async def test_text_survives_in_a_database_with_another_encoding(db, connect):
    if not await db.column("select 1 from pg_database where datname = 'latin'"):
        await db.command("create database latin encoding 'LATIN1' template template0")
    async with opened(connect(database="latin")) as connection:
        for _ in range(3):
            written = await Db(thaiyyal_postgres, connection).execute(
                "select length(%(s)s) as n", {"s": "größe"}
            )
            assert written["rows"] == [{"n": 5}]


async def test_the_pooler_drops_a_server_session_that_has_become_read_only(db):
    await db.insert("a")
    pool = db.connection.pool
    async with pool.session() as session:
        find = pool.call("select pg_backend_pid() as pid")
        await session.run([pool.call(PostgresSql.make_read_only), find])
    pid = find.answer.rows[0]["pid"]

    async def writes_until_it_is_gone():
        await db.execute("insert into items default values")
        return not Path(f"/proc/{pid}").exists()

    await until(writes_until_it_is_gone)


@pytest.mark.parametrize("field", ["password", "database"])
async def test_a_refused_login_names_its_field(connect, field):
    error = await failure(opened(connect(**{field: "wrong"})).__aenter__())
    assert (error.field, error.retryable) == (field, False)
