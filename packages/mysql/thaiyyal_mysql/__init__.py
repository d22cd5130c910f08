"""Query and write steps, and a trigger for new rows, for MySQL and MariaDB."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

from thaiyyal import Code, Event, Progress, StepContext, TriggerContext, step_type, trigger
from thaiyyal_kit.sql import reading, writing
from thaiyyal_kit.sql.rising import Follower
from thaiyyal_mysql.connection import Mysql
from thaiyyal_mysql.rising import examine

__all__ = ["Mysql", "command", "execute", "query", "rows"]


@step_type("mysql.query", effect="read")
async def query(
    *,
    connection: Mysql,
    sql: Code,
    parameters: dict[str, Any] | None = None,
    order_by: list[str] | None = None,
    limit: int | None = None,
    after: str | None = None,
) -> reading.Rows:
    """Reads rows. It cannot write.

    Args:
        sql: One statement, with `%(name)s` for each value.
        parameters: The values by their names.
        order_by: For pages: columns of the result that tell its rows apart, such as `id` or `id desc`.
        limit: How many rows a page has at most, up to 10,000.
        after: The `next` of the page before.
    """
    return await reading.query(connection.pool, sql, parameters, order_by, limit, after)


@step_type("mysql.execute", effect="write", repeatable=True)
async def execute(
    *,
    connection: Mysql,
    sql: Code,
    parameters: dict[str, Any] | None = None,
    rows: list[dict[str, Any]] | None = None,
    ctx: StepContext,
) -> writing.Written:
    """Writes in one transaction, and once, however often the step is tried.

    Args:
        sql: Statements with `;` between them, and `%(name)s` for each value.
        parameters: The values by their names.
        rows: A statement that names a field of these objects runs for each of them.
    """
    return await connection.writer.execute(sql, parameters, rows, ctx)


@step_type("mysql.command", effect="write")
async def command(
    *, connection: Mysql, sql: Code, parameters: dict[str, Any] | None = None
) -> writing.Written:
    """Runs a statement that no transaction can hold, such as CREATE TABLE. A repetition is not recognised.

    Args:
        sql: One statement, with `%(name)s` for each value.
        parameters: The values by their names.
    """
    return await writing.command(connection.pool, sql, parameters)


@trigger("mysql.rows")
async def rows(
    *,
    connection: Mysql,
    table: str,
    column: str = "id",
    columns: list[str] | None = None,
    text_columns: list[str] | None = None,
    where: Code | None = None,
    every_s: float = 1,
    position: str | None,
    ctx: TriggerContext,
) -> AsyncIterator[Event | Progress]:
    """Each new row of a table, in the order of a rising column.

    Args:
        table: Its name.
        column: Its AUTO_INCREMENT column.
        columns: Which columns are given beside the key. Without it: all.
        text_columns: Columns to return as strings, for values that a workflow number or date cannot hold exactly.
        where: A condition in SQL. Rows that do not meet it at their turn start nothing.
        every_s: How often to look.
    """
    rising = await examine(connection.pool, table, column)
    follower = Follower(connection.pool, rising, columns, where, text_columns)
    async for event in follower.events(position, ctx.begin, every_s):
        yield event
