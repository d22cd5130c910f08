"""Waits for transactions that may still commit a row below the highest visible id.

If the ids have no gap, there are none. A missing id is uncommitted, rolled back, or allocated but not yet written. No
system view distinguishes the last two cases, but a read lock on the table is granted only after its writers have
finished.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from typing import Final

from thaiyyal import StepFailed
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.sql.rising import Rising, no_column
from thaiyyal_kit.sql.sessions import Pool, Refused

lock_pause_s: Final = 9.0  # The pause between lock attempts. Each one can block writers for a second.

_COLUMNS: Final = """
select column_name as name, extra as extra from information_schema.columns
where table_schema = coalesce(nullif(%(schema)s, ''), database()) and table_name = %(table)s order by ordinal_position
"""


async def examine(pool: Pool, table: str, column: str) -> Rising:
    """Inspect the table for the trigger. Raises StepFailed if the trigger could miss rows."""
    schema, _, name = table.rpartition(".")
    columns = {row["name"]: row["extra"] for row in await pool.ask(_COLUMNS, schema=schema, table=name)}
    if column not in columns:
        raise no_column(table, column, list(columns))
    if "auto_increment" not in columns[column]:
        raise invalid(
            f"{column} is not AUTO_INCREMENT: only such a column shows when no smaller value can still appear"
        )
    await _check_primary(pool)
    quoted = pool.dialect.table(table)
    await _is_unwritten(pool, quoted, 0)  # Report a missing privilege now, not at the first gap.
    waits = partial(_waits, pool, quoted, pool.dialect.named(column))
    return Rising(table, [column], list(columns), waits=waits, check_primary=partial(_check_primary, pool))


async def _check_primary(pool: Pool) -> None:
    settings = await pool.ask("show variables where variable_name in ('read_only', 'wsrep_on')")
    if any(row["Value"] != "OFF" for row in settings):
        await pool.drop_idle()  # After a failover, a new session may reach the new primary.
        raise invalid("this server is a replica or part of Galera: connect to one that receives all writes")


async def _waits(pool: Pool, table: str, column: str, low: int | None, top: int) -> AsyncIterator[float]:
    low, wait_s = max(low or 0, 0), 0.005
    sql = f"select count(*) as n from {table} where {column} > %(low)s and {column} <= %(top)s"
    while (committed := (await pool.ask(sql, low=low, top=top))[0]["n"]) < top - low:
        written = pool.call(sql, low=low, top=top)
        async with pool.session() as session:
            await session.run([pool.call("set transaction isolation level read uncommitted"), written])
        if written.answer.rows[0]["n"] > committed:
            yield (wait_s := min(2 * wait_s, 1.0))
        elif await _is_unwritten(pool, table, 1):
            return
        else:
            yield lock_pause_s


async def _is_unwritten(pool: Pool, table: str, timeout_s: int) -> bool:
    """Return whether all current writers of the table finished within the timeout."""
    statements = (f"set lock_wait_timeout = {timeout_s}", f"lock tables {table} read", "unlock tables")
    try:
        async with pool.session() as session:
            session.is_spent = True
            await session.run([*map(pool.call, statements), pool.call("set lock_wait_timeout = default")])
            session.is_spent = False
    except Refused as error:
        if error.code == "permission_denied":
            text = (
                f"{error.message}: to distinguish a gap from an uncommitted row, grant the user LOCK TABLES"
            )
            raise StepFailed(text, code=error.code, retryable=False) from error
        if not error.retryable:
            raise
        return False
    return True
