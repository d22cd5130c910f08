"""Checks a table for the trigger. SQLite has one writer at a time, so ids are committed in order."""

from __future__ import annotations

from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.sql.rising import Rising, no_column
from thaiyyal_kit.sql.sessions import Pool
from thaiyyal_kit.sql.statements import read


async def examine(pool: Pool, table: str, column: str) -> Rising:
    """Inspect the table for the trigger. Raises StepFailed if the trigger could miss rows."""
    found = await pool.ask("select name, pk from pragma_table_xinfo(%(table)s)", table=table)
    is_key = {row["name"]: row["pk"] for row in found}
    if column not in is_key:
        raise no_column(table, column, list(is_key))
    made = await pool.ask("select sql from sqlite_master where name = %(table)s collate nocase", table=table)
    if not is_key[column] or not any(
        "autoincrement" in read(row["sql"], pool.dialect)[0].words for row in made
    ):
        raise invalid(
            f"{column} has to be INTEGER PRIMARY KEY AUTOINCREMENT: "
            "otherwise SQLite reuses the ID of a deleted row, and the trigger would miss the new row"
        )
    return Rising(table, [column], list(is_key))
