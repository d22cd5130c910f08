"""Waits for transactions that may still commit a row below the highest visible value.

They are found in `pg_locks`, which every user can read, whereas `pg_stat_activity` hides the times of other users.
`pg_locks` also lists a transaction that has allocated a number but written nothing yet. Such a transaction has no id,
so it appears in no snapshot.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from typing import Any, Final

from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.sql.rising import Rising, no_column
from thaiyyal_kit.sql.sessions import Pool, Row

_COLUMNS: Final = """
select a.attname as name, a.attrelid as relation, c.relkind as kind, s.*,
    coalesce(nullif(t.typbasetype, 0), t.oid)::regtype::text as type,
    exists (select from pg_index where indrelid = c.oid and indisprimary
        and a.attnum = any(indkey[0:indnkeyatts - 1])) as is_key,
    exists (select from pg_index where indrelid = c.oid and indisunique and indisvalid and indpred is null
        and indnkeyatts = 1 and indkey[0] = a.attnum) as is_unique
from pg_attribute a join pg_class c on c.oid = a.attrelid join pg_type t on t.oid = a.atttypid
left join pg_sequence s on s.seqrelid in (
    select objid from pg_depend where classid = 'pg_class'::regclass and deptype = 'i'
        and refobjid = c.oid and refobjsubid = a.attnum
    union select refobjid from pg_depend join pg_attrdef d on d.oid = objid
        where classid = 'pg_attrdef'::regclass and adrelid = c.oid and adnum = a.attnum)
where c.oid = to_regclass(%(table)s) and a.attnum > 0 and not a.attisdropped order by a.attnum
"""
_WRITERS: Final = """
select distinct virtualtransaction as id from pg_locks
where relation = any(%(relations)s::text::oid[]) and mode = 'RowExclusiveLock'
    and database = (select oid from pg_database where datname = current_database())
"""
_ALL: Final = """
select distinct virtualtransaction as id from pg_locks
where locktype = 'virtualxid' and pid <> pg_backend_pid() and pid in (
    select pid from pg_stat_activity where datname = current_database() and usesysid is not null)
"""
_PREPARED: Final = "select transaction::text as id from pg_prepared_xacts where database = current_database()"


async def examine(pool: Pool, table: str, column: str, delay_s: float) -> Rising:
    """Inspect the table for the trigger. Raises StepFailed if the trigger could miss rows."""
    quoted, name = pool.dialect.table(table), pool.dialect.named(column)
    columns = {row["name"]: row for row in await pool.ask(_COLUMNS, table=quoted)}
    if column not in columns:
        raise no_column(table, column, list(columns))
    found = columns[column]
    is_time = found["type"].startswith("timestamp") and found["type"].endswith("zone")
    _check(found, table, is_time=is_time)
    await _check_primary(pool)
    if not 1 <= delay_s <= 86400:
        raise invalid(f"delay_s is {delay_s}: give seconds from 1 to 86400")
    others = [] if found["is_unique"] else [n for n, row in columns.items() if row["is_key"] and n != column]
    if not (others or found["is_unique"] or found["seqrelid"]):
        raise invalid(
            f"rows of {table} with the same {column} cannot be distinguished: give it a primary key"
        )
    present = closed = "true"
    if is_time:
        present, closed = f"{name} <= now()", f"{name} < now() - interval '{delay_s:f} seconds'"
    elif not found["is_unique"] and not found["seqrelid"]:
        closed = f"{name} < (select max({name}) from {quoted})"
    relations = f"{{{found['relation']},{found['seqrelid']}}}" if found["seqrelid"] else ""
    return Rising(
        table,
        [column, *others],
        list(columns),
        is_time,
        present,
        closed,
        partial(_waits, pool, relations),
        is_integer=not is_time and found["type"] != "numeric",
        check_primary=partial(_check_primary, pool),
    )


def _check(column: Row, table: str, *, is_time: bool) -> None:
    if column["kind"] not in ("r", "p"):
        raise invalid(
            f"{table} is a view or a foreign table, whose writers are not known: name the table itself"
        )
    if not is_time and column["type"] not in ("smallint", "integer", "bigint", "numeric"):
        raise invalid(f"{column['name']} is of type {column['type']}: use an increasing number or timestamp")
    if column["seqrelid"] and (column["seqcache"] > 1 or column["seqcycle"] or column["seqincrement"] < 0):
        raise invalid(
            f"the sequence of {column['name']} can generate numbers out of order: "
            "alter it to CACHE 1 NO CYCLE, with an INCREMENT above 0"
        )


async def _check_primary(pool: Pool) -> None:
    if await pool.ask("select 1 where pg_is_in_recovery()"):
        await pool.drop_idle()  # After a failover, a new session may reach the new primary.
        raise invalid(
            "this server is a standby, and does not know the open transactions: connect to the primary"
        )


async def _waits(pool: Pool, relations: str, low: Any, top: Any) -> AsyncIterator[float]:
    """Yield delays until the transactions that may commit a lower value have ended.

    A transaction that uses a sequence holds a lock on it. Without a sequence, any transaction may hold a value such as
    `now()`.
    """
    # The order matters, because an open transaction can become a prepared one.
    for sql in (_WRITERS if relations else _ALL, _PREPARED):
        waited_for, wait_s = {row["id"] for row in await pool.ask(sql, relations=relations)}, 0.005
        while waited_for:
            yield wait_s
            wait_s = min(2 * wait_s, 1.0)
            waited_for &= {row["id"] for row in await pool.ask(sql, relations=relations)}
