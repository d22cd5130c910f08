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
    """Runs a read-only SQL query, and returns its rows.

    Args:
        sql: A single statement, with a `%(name)s` placeholder for each value.
        parameters: The values of the placeholders, by name.
        order_by: For pagination: result columns that identify each row, such as `id` or `id desc`.
        limit: The maximum number of rows on a page, up to 10,000.
        after: The `next` value of the previous page.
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
    """Runs SQL statements in one transaction. They take effect only once, even if the step is retried.

    Args:
        sql: Statements separated by `;`, with a `%(name)s` placeholder for each value.
        parameters: The values of the placeholders, by name.
        rows: A list of objects. A statement that uses their fields runs once for each object.
    """
    return await connection.writer.execute(sql, parameters, rows, ctx)


@step_type("mysql.command", effect="write")
async def command(
    *, connection: Mysql, sql: Code, parameters: dict[str, Any] | None = None
) -> writing.Written:
    """Runs a statement that cannot be in a transaction, such as CREATE TABLE. A retry runs it again.

    Args:
        sql: A single statement, with a `%(name)s` placeholder for each value.
        parameters: The values of the placeholders, by name.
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
    """Starts an execution for each new row of a table, in the order of an increasing column.

    Args:
        table: The table name.
        column: The table's AUTO_INCREMENT column.
        columns: The columns to include in addition to the key. Defaults to all columns.
        text_columns: Columns to return as strings, for values that a workflow number or date cannot hold exactly.
        where: An SQL condition. A row that does not match when it is read starts no execution.
        every_s: The polling interval, in seconds.
    """
    rising = await examine(connection.pool, table, column)
    follower = Follower(connection.pool, rising, columns, where, text_columns)
    async for event in follower.events(position, ctx.begin, every_s):
        yield event
