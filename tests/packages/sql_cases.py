"""Tests that are shared by all SQL packages.

A test file provides the fixture `db`, with an empty table `items (id, name, n)` whose names are unique. For a database
server, it also provides `connect(**fields)` and `server`.
"""

from __future__ import annotations

import asyncio
import random
import re
import socket
from collections.abc import Awaitable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pytest

from tests.packages.servers.certificates import certificates
from tests.packages.servers.losing import lossy_proxy
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal import ConnectionFailed, StepFailed, TriggerContext
from thaiyyal.step_types import reported_doubt
from thaiyyal.testing import Context, opened, reading, run_step
from thaiyyal_kit.sql import rising, writing

INSERT = "insert into items (name) values (%(name)s)"
ODD = ["it's", 'a "b" `c`', "\\' or 1=1; --", "100% %(name)s $1 ?", "தையல் 🧵", "a\nb", ""]


@dataclass
class Db:
    package: Any
    connection: Any

    async def query(self, sql: str, parameters: Any = None, **fields: Any) -> Any:
        return await self._step(self.package.query, sql, parameters, fields)

    async def execute(self, sql: str, parameters: Any = None, **fields: Any) -> Any:
        return await self._step(self.package.execute, sql, parameters, fields)

    async def command(self, *statements: str) -> None:
        for sql in statements:
            await self._step(self.package.command, sql, None, {})

    async def column(self, sql: str = "select name from items order by id", **parameters: Any) -> list[Any]:
        return [next(iter(row.values())) for row in (await self.query(sql, parameters))["rows"]]

    async def insert(self, *names: str, **fields: Any) -> Any:
        return await self.execute(INSERT, rows=[{"name": name} for name in names], **fields)

    def rows(self, begin: str = "earliest", **fields: Any) -> Any:
        fields = {"table": "items", "every_s": 0.01, **fields}
        return reading(
            self.package.rows, connection=self.connection, ctx=TriggerContext(begin=begin), **fields
        )

    async def refused_rows(self, **fields: Any) -> str:
        async with self.rows(**fields) as rows:
            return (await failure(rows.take())).message

    async def _step(self, step: Any, sql: str, parameters: Any, fields: Any) -> Any:
        return await run_step(step, connection=self.connection, sql=sql, parameters=parameters, **fields)


async def failure(running: Awaitable[Any]) -> StepFailed:
    with pytest.raises(StepFailed) as caught:
        await running
    return caught.value


async def names(rows: Any, count: int) -> list[str]:
    return [event.value["name"] for event in await rows.take(count)]


async def wait_until_rows_are_withheld(rows: Any) -> None:
    """Wait until the trigger reports a backlog, and check that it delivers no row."""
    taking = asyncio.create_task(rows.take())
    await until(lambda: rows.position)
    rows.behind = None
    await until(lambda: rows.behind or taking.done())
    assert taking.cancel(), taking.result()


class AnyDatabase:
    numbers: str  # a query for `n` from 1 to {}
    megabyte: str  # an SQL expression for a megabyte of text

    async def test_parameters_are_never_interpreted_as_sql(self, db):
        assert (await db.insert(*ODD))["count"] == len(ODD)
        assert await db.column() == ODD
        for name in ODD:
            sql = "/* it's; %(x)s */ select name from items where name = %(v)s and ';' like '%'; -- it's"
            assert await db.column(sql, v=name) == [name]

    async def test_an_empty_result_lists_its_columns_with_unique_names(self, db):
        result = await db.query("select id, name, n as id, n as id_2 from items")
        assert result == {"rows": [], "columns": ["id", "name", "id_3", "id_2"], "count": 0, "next": None}

    async def test_a_query_cannot_write(self, db):
        await db.insert("a")
        for sql in ("delete from items", "drop table items", "select 1; commit; delete from items"):
            assert ".execute" in (await failure(db.query(sql))).message
        await failure(db.query("with x as (select 1) delete from items"))
        assert await db.column() == ["a"]

    async def test_errors_for_invalid_fields_explain_the_fix(self, db):
        every = "select * from items"
        for running, expected in (
            (db.query("select '%(a)s'", {"a": 1}), transcribed()),
            (db.query("select %(a)s", {"b": 1}), transcribed("parameters")),
            (db.query("-- nothing"), transcribed()),
            (db.query(every, limit=5), transcribed("order_by")),
            (db.query(every, order_by=["id"], limit=10_001), transcribed("10,000")),
            (db.query(every, order_by=["id"], after="7"), transcribed("`next`")),
            (db.execute("delete from items; commit"), transcribed("COMMIT")),
            (db.execute(INSERT, rows=[{"name": "a"}, {"nme": "b"}]), transcribed("name", "rows[1]")),
            (db.execute(INSERT, {"name": "a"}, rows=[{"name": "b"}]), transcribed("parameters", "rows")),
            (db.execute("delete from items", rows=[{"id": 1}]), transcribed("rows")),
        ):
            error = await failure(running)
            assert (error.code, error.retryable, error.message) == ("invalid_data", False, expected)
        assert (await failure(db.query("select * from nothing_here"))).code == "not_found"
        assert (await failure(db.query(every, order_by=["idd"]))).code == "sql_failed"

    async def test_an_oversized_result_is_rejected_without_being_read_in_full(self, db):
        assert (await db.query(self.numbers.format(10_000)))["count"] == 10_000
        for count in (10_001, 10**11):
            assert (await failure(db.query(self.numbers.format(count)))).code == "result_too_large"
        wide = f"select n, {self.megabyte} as text from ({self.numbers.format(10)}) as numbers"
        assert (await failure(db.query(wide))).code == "result_too_large"
        assert (await failure(db.query(wide, order_by=["n"]))).code == "result_too_large"
        first = await db.query(wide, order_by=["n"], limit=10)
        second = await db.query(wide, order_by=["n"], after=first["next"])
        assert (first["count"], second["count"], second["next"]) == (8, 2, None)

    async def test_pagination_returns_each_row_once_while_earlier_rows_are_deleted(self, db):
        await db.execute("insert into items (n) values (%(n)s)", rows=[{"n": n % 3} for n in range(20)])
        wanted, found, page = await db.column("select id from items order by n desc, id"), [], {"next": None}
        while not found or page["next"]:
            sql, order = "select * from items where n < %(n)s -- all", ["n desc", "id"]
            page = await db.query(sql, {"n": 9}, order_by=order, limit=4, after=page["next"])
            found += [row["id"] for row in page["rows"]]
            await db.execute("delete from items where id = %(id)s", rows=page["rows"][:1])
        assert found == wanted

    async def test_pagination_rejects_sort_columns_with_duplicates_or_nulls(self, db):
        await db.execute("insert into items (name, n) values ('a', 1), ('b', 1), (null, 1)")
        for column in ("n", "name"):
            error = await failure(db.query("select * from items", order_by=[column], limit=1))
            assert error.message == transcribed(column)

    async def test_statements_and_rows_are_one_transaction(self, db):
        sql = f"{INSERT} returning id; update items set n = %(n)s; select sum(n) as total from items"
        rows = [{"name": str(n)} for n in range(1200)]
        error = await failure(db.execute(sql, {"n": 2}, rows=[*rows, rows[0]]))
        assert (error.code, error.retryable) == ("constraint_violated", False)
        assert reported_doubt(error) is False
        assert error.message.startswith("statement 1: rows[1200]: ")
        error = await failure(db.execute(f"{INSERT}; {self.numbers.format(10**11)}", rows[0]))
        assert (error.code, await db.column()) == ("result_too_large", [])
        written = await db.execute(sql, {"n": 2}, rows=rows)
        assert (written["count"], written["counts"], written["rows"]) == (
            2400,
            [1200, 1200, 0],
            [{"total": 2400}],
        )
        assert (await db.insert())["count"] == 0

    async def test_concurrent_attempts_write_once_and_return_the_same_result(self, db, connect):
        """The attempts come from two nodes, before the table of idempotency keys exists."""
        sql = "insert into items (n) values (%(n)s) returning id, n, %(file)s as file"
        async with opened(connect()) as second:
            results = await asyncio.gather(
                *(
                    each.execute(sql, {"n": n, "file": b"\0\xff"}, ctx=Context(idempotency_key="k"))
                    for n, each in enumerate([db, Db(db.package, second)] * 3)
                )
            )
        assert results == results[:1] * 6
        assert results[0]["rows"][0]["file"] == b"\0\xff"
        assert await db.column("select n from items") == [results[0]["rows"][0]["n"]]
        await db.insert("other step", ctx=Context(idempotency_key="k", step_id="other"))
        assert await db.column() == [None, "other step"]

    async def test_a_failed_attempt_releases_its_idempotency_key(self, db):
        ctx = Context()
        await failure(db.insert("a", "a", ctx=ctx))
        await db.insert("a", ctx=ctx)
        assert await db.column() == ["a"]

    async def test_expired_idempotency_keys_are_deleted(self, db, monkeypatch):
        monkeypatch.setattr(writing, "sweep_every_writes", 1)
        await db.insert("a")
        await db.execute("update thaiyyal_keys set kept_until = kept_until - 30 * 86400 - 1")
        await db.insert("b")
        await db.insert("c")
        assert await db.column("select count(*) from thaiyyal_keys") == [2]

    async def test_a_temporary_table_is_dropped_after_its_step(self, db):
        for _ in range(2):
            await db.execute("create temporary table scratch (n int)")

    async def test_a_trigger_delivers_rows_in_order_and_resumes_after_a_position(self, db, monkeypatch):
        monkeypatch.setattr(rising, "page_rows_max", 2)
        await db.insert(*"abcde")
        async with db.rows() as rows:
            events = await rows.take(3)
        assert events[0].value == {"id": 1, "name": "a", "n": None}
        assert [event.behind for event in events] == [4, 3, 2]
        async with db.rows(position=events[-1].position) as rows:
            assert await names(rows, 2) == ["d", "e"]
            await db.insert("f")
            assert await names(rows, 1) == ["f"]
        async with db.rows("2", columns=["name"], where="name <> 'c' -- not that") as rows:
            assert [each.value for each in await rows.take(2)] == [
                {"id": 2, "name": "b"},
                {"id": 4, "name": "d"},
            ]

    async def test_latest_reports_a_position_immediately_even_for_an_empty_table(self, db):
        for name in "ab":
            async with db.rows("latest") as first:
                await until(lambda: first.position)
            await db.insert(name)
            async with db.rows("latest", position=first.position) as rows:
                assert await names(rows, 1) == [name]

    async def test_errors_for_invalid_triggers_name_the_problem(self, db):
        assert await db.refused_rows(table="itms") == transcribed("itms")
        assert await db.refused_rows(column="nr") == transcribed("id, name, n")
        assert await db.refused_rows(begin="soon") == transcribed("soon")
        assert await db.refused_rows(where="true); select (1") == transcribed()
        assert await db.refused_rows(position='["other",["id"],">",[1]]') == transcribed()
        assert await db.refused_rows(column="name")


class AnyServer(AnyDatabase):
    """Additional tests for database servers. The `watcher` fixture is a `Db` whose user may only read `items`."""

    sleep: str  # the name of the SQL sleep function
    session_id: str
    make_read_only: str
    sleepers: str  # a query that counts sleeping sessions

    async def test_a_decimal_column_is_a_number_in_every_row_or_an_error(self, db):
        await db.command("alter table items add price decimal(30, 20)")
        insert = "insert into items (price) values (%(price)s) returning price"
        await db.execute(insert, rows=[{"price": 3}, {"price": "19.90"}])
        assert await db.column("select price from items order by id") == [3, 19.9]
        long = "0.12345678901234567891"
        for running in (
            db.execute(insert, {"price": long}),
            db.query("select avg(price) / 7 as price from items"),
        ):
            error = await failure(running)
            assert (error.code, error.retryable, "price" in error.message) == ("value_refused", False, True)
            assert long not in error.message
        assert await db.column("select count(*) from items") == [2]
        casts = re.findall(r"(?:cast|round)\(.*?\)", error.message)
        await db.execute("update items set price = %(price)s", {"price": long})
        row = (await db.query(f"select {', '.join(casts)} from items"))["rows"][0]
        assert list(row.values()) == [long, 0.123457, float(long)]

    async def test_a_command_is_in_doubt_if_its_result_cannot_be_read(self, db):
        insert = "insert into items (name) values ('a') returning 0.12345678901234567891 as price"
        error = await failure(db.command(insert))
        assert (error.code, error.retryable, "price" in error.message) == ("outcome_unknown", False, True)
        assert (await failure(db.command("insert into items (n) values ('a')"))).code == "value_refused"

    async def test_new_rows_below_the_position_are_reported_and_deleted_ones_are_not(self, db, monkeypatch):
        polls, check = [], rising.Follower._has_restarted

        async def counted(follower):
            polls.append(await check(follower))
            return polls[-1]

        monkeypatch.setattr(rising.Follower, "_has_restarted", counted)
        await db.insert(*"abc")
        async with db.rows() as rows:
            await rows.take(3)
            await until(lambda: polls)
            await db.command("truncate items" + " restart identity" * ("postgres" in db.package.__name__))
            count = len(polls)
            await until(lambda: len(polls) > count + 1)
            assert not any(polls)
            await db.insert("again")
            await until(lambda: rows.warnings)

    async def test_a_trigger_stops_at_a_long_decimal_until_the_column_is_read_as_text(self, db):
        long = "0.12345678901234567891"
        await db.command(
            "alter table items add price decimal(30, 20)", f"insert into items (price) values ({long}), (2)"
        )
        assert "text_columns" in await db.refused_rows()
        assert "prize" in await db.refused_rows(text_columns=["prize"])
        assert "text_columns" in await db.refused_rows(text_columns=["id", "price"])
        async with db.rows(text_columns=["price"]) as rows:
            assert [event.value for event in await rows.take(2)] == [
                {"id": 1, "name": None, "n": None, "price": long},
                {"id": 2, "name": None, "n": None, "price": "2." + "0" * 20},
            ]

    async def test_a_write_replaces_all_sessions_that_have_become_read_only(self, db):
        await db.insert("a")
        pool = db.connection.pool
        async with pool.session() as first, pool.session() as second, pool.session() as third:
            for session in (first, second, third):
                await session.run([pool.call(self.make_read_only)])
        await db.insert("b")
        assert await db.column() == ["a", "b"]

    async def test_the_connection_test_reports_each_tls_mode(self, connect, server):
        for tls, expected in (
            ("verify", "TLS verified"),
            ("unverified", "TLS not verified"),
            ("off", "no TLS"),
        ):
            async with opened(connect(tls=tls, ca=server.ca * (tls == "verify"))) as connection:
                assert (await connection.test()).endswith(f", {expected}")

    async def test_a_ca_bundle_is_accepted_with_a_bom_or_altered_line_breaks(self, connect, server):
        both = certificates().ca + server.ca
        for ca in (
            f"\ufeff# Főtanúsítvány\n{both}",
            *(both.replace("\n", end) for end in ("\r", "", "\n  ")),
        ):
            async with opened(connect(tls="verify", ca=ca)):
                pass

    async def test_a_connection_error_names_the_invalid_field(self, connect, server):
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            for field, fields in (
                ("password", {"password": "not-this-one"}),
                ("password", {"password": ""}),
                ("database", {"database": "nothing"}),
                ("user", {"user": ""}),
                ("port", {"port": closed.getsockname()[1]}),
                ("ca", {"tls": "verify"}),
                ("ca", {"tls": "verify", "ca": certificates().ca}),
                ("ca", {"tls": "verify", "ca": server.ca, "host": "localhost"}),
                ("ca", {"tls": "verify", "ca": "ca.pem"}),
                ("time_zone", {"time_zone": "Mars"}),
                ("sessions_max", {"sessions_max": 0}),
            ):
                with pytest.raises(ConnectionFailed) as caught:
                    async with opened(connect(**fields)):
                        pass
                assert (caught.value.field, caught.value.retryable) == (field, field == "port"), caught.value
                assert "not-this-one" not in caught.value.message

    async def test_steps_share_a_bounded_number_of_sessions(self, db, connect):
        async with opened(connect(sessions_max=3)) as connection:
            few, sql = Db(db.package, connection), f"select {self.session_id}, {self.sleep}(0.01)"
            found = await asyncio.gather(*(few.column(sql) for _ in range(20)))
            await failure(few.query("select nothing_here"))
            assert len({each for (each,) in [*found, await few.column(sql)]}) == 3

    async def test_a_cancelled_step_is_stopped_on_the_server_and_the_next_attempt_writes(self, db):
        async def sleeping(count):
            return await db.column(self.sleepers) == [count]

        sql, ctx = f"{INSERT}; select {self.sleep}(%(s)s)", Context()
        first = asyncio.create_task(db.execute(sql, {"name": "first", "s": 200}, ctx=ctx))
        await until(lambda: sleeping(1))
        second = asyncio.create_task(db.execute(sql, {"name": "second", "s": 0}, ctx=ctx))
        first.cancel()
        await until(lambda: sleeping(0))
        await second
        await asyncio.wait([first])
        assert await db.column() == ["second"]

    async def test_a_deadlocked_transaction_is_retried(self, db):
        await db.execute("insert into items (n) values (0), (0)")
        add = "update items set n = n + 1 where id ="
        sql = f"{add} %(a)s; select {self.sleep}(0.1); {add} 3 - %(a)s"
        await asyncio.gather(db.execute(sql, {"a": 1}), db.execute(sql, {"a": 2}))
        assert await db.column("select n from items") == [2, 2]

    @pytest.mark.parametrize("then", ["cut", "refuse"])
    async def test_a_lost_commit_response_is_resolved_by_key_lookup(self, db, connect, server, then):
        ctx = Context()
        async with (
            lossy_proxy(server.port, b"commit", then) as proxy,
            opened(connect(port=proxy.port)) as connection,
        ):
            far = Db(db.package, connection)
            if then == "refuse":
                error = await failure(far.insert("a", ctx=ctx))
                assert (error.code, error.retryable) == ("outcome_unknown", True)
                proxy.then = "cut"
            assert (await far.insert("a", ctx=ctx))["count"] == 1
            assert proxy.lost.is_set()
        assert await db.column() == ["a"]

    async def test_a_retry_that_cannot_look_up_its_key_reports_connection_failed(self, db, connect, server):
        ctx = Context()
        await db.insert("a", ctx=ctx)
        for word in (b"insert", b"select result"):
            async with (
                lossy_proxy(server.port, word) as proxy,
                opened(connect(port=proxy.port)) as connection,
            ):
                error = await failure(Db(db.package, connection).insert("a", ctx=ctx))
            assert (error.code, error.retryable) == ("connection_failed", True)

    async def test_a_command_without_a_response_has_an_unknown_outcome(self, db, connect, server):
        async with (
            lossy_proxy(server.port, b"truncate") as proxy,
            opened(connect(port=proxy.port)) as connection,
        ):
            assert (
                await failure(Db(db.package, connection).command("truncate items"))
            ).code == "outcome_unknown"

    async def test_a_command_that_returns_too_much_has_an_unknown_outcome(self, db):
        assert (await failure(db.command(self.numbers.format(10_001)))).code == "outcome_unknown"

    async def test_a_query_without_a_response_fails_as_unavailable(self, db, connect, server):
        async with (
            lossy_proxy(server.port, b"items") as proxy,
            opened(connect(port=proxy.port)) as connection,
        ):
            assert (await failure(Db(db.package, connection).column())).code == "unavailable"

    async def test_steps_reconnect_after_a_server_restart(self, db, connect, server):
        ctx = Context()
        first = await db.insert("a", ctx=ctx)
        async with opened(connect(tls="unverified")) as idle:
            server.kill()
            try:
                assert isinstance(await failure(db.insert("b")), ConnectionFailed)
            finally:
                server.start()
            assert await Db(db.package, idle).insert("a", ctx=ctx) == first
        assert await db.column() == ["a"]

    async def test_the_error_shows_the_sql_if_the_user_cannot_create_the_keys_table(self, watcher):
        error = await failure(watcher.insert("a"))
        assert (error.code, "create table" in error.message) == ("connection_failed", True)

    @pytest.mark.parametrize("end", ["commit", "rollback"])
    async def test_a_row_waits_for_an_open_transaction_with_a_smaller_id(self, db, watcher, end):
        pool = db.connection.pool
        async with pool.session() as slow, watcher.rows() as rows:
            await until(lambda: rows.position)
            await slow.run([pool.call("begin"), pool.call(INSERT, name="slow")])
            await db.insert("fast")
            await wait_until_rows_are_withheld(rows)
            await slow.run([pool.call(end)])
            wanted = ["slow", "fast"] if end == "commit" else ["fast"]
            assert await names(rows, len(wanted)) == wanted

    async def test_a_trigger_misses_no_rows_from_concurrent_writers(self, db, watcher):
        await self.follow_writers(db, watcher, "select id from items order by id")

    async def follow_writers(self, db, watcher, all_ids, ahead_max=10, **fields):
        """Check that the trigger delivers every committed row of concurrent writers, in order.

        Some writers roll back, and the trigger restarts from its position every few rows. The writers wait for the
        trigger, because a trigger that lags far behind would never meet an open transaction.
        """

        async def write(chance):
            for turn in range(30):
                await until(lambda: 2 * len(committed) - len(found) < ahead_max)
                sql = f"insert into items (n) values (1), (2); select {self.sleep}(%(s)s)"
                with suppress(StepFailed):
                    await db.execute(
                        sql + "; select wrong" * (turn % 6 == 0), {"s": chance.random() ** 3 / 15}
                    )
                    committed.append(turn)

        committed, found, position = [], [], None
        async with asyncio.TaskGroup() as writers:
            for seed in range(6):
                writers.create_task(write(random.Random(seed)))
            while len(found) < 300:
                async with watcher.rows(position=position, **fields) as rows:
                    for _ in range(25):
                        (event,) = await rows.take()
                        found.append(event.value["id"])
                position = event.position
        assert found == await db.column(all_ids)
