"""Tracks when the records of ended executions were *rewritten* to encrypt their values, or *amended* by a late result.

This runs within the thread and the transactions of `HistoryStore`. Each row belongs to its execution. It ensures that
the newer record wins, in whichever order a flush, a replay and a copy from another node deliver them.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from operator import attrgetter
from typing import Final, Protocol

from node.coordinator.state.store.flush import FinishedRow, FlushJob
from node.coordinator.state.store.history_pages import HistoryPage

SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS rewritten (number INTEGER PRIMARY KEY, id TEXT NOT NULL, at REAL NOT NULL);
CREATE INDEX IF NOT EXISTS rewritten_by_id ON rewritten (id);
CREATE TABLE IF NOT EXISTS amended (number INTEGER PRIMARY KEY, id TEXT NOT NULL, at REAL NOT NULL);
"""
REWRITTEN_AT_SQL: Final = "(SELECT max(at) FROM rewritten WHERE rewritten.id = executions.id)"
"""An SQL expression for the rewrite time of a row in `executions`, even if it was retried under another number."""
AMENDED_AT_SQL: Final = "(SELECT at FROM amended WHERE amended.number = executions.number)"
TABLES: Final = ("rewritten", "amended")
_BOTH: Final = "(SELECT * FROM rewritten UNION ALL SELECT * FROM amended)"
_KEEP_S: Final = 31 * 86_400.0  # a minimum, matching the retention of step logs


class _Row(Protocol):
    @property
    def number(self) -> int: ...
    @property
    def id(self) -> str: ...


def to_flush(connection: sqlite3.Connection, job: FlushJob, *, retains_replaced: bool) -> list[FinishedRow]:
    """Return the job's rows that are not outdated. `retains_replaced` means that a store copy is in progress."""
    if not job.finished:
        return job.finished
    newest = "SELECT coalesce(max(number), 0) FROM "
    last = max([connection.execute(newest + table).fetchone()[0] for table in TABLES])
    has_any = any(map(attrgetter("rewritten_at"), job.ended)) or any(map(attrgetter("amended_at"), job.ended))
    if not last and not has_any:
        return job.finished
    rows = []
    for row, ended in zip(job.finished, job.ended, strict=True):
        if ended.replaced_at:
            times = ended.rewritten_at, ended.amended_at
            if _prepare_replacement(connection, row, times, retains_replaced=retains_replaced):
                rows.append(row)
        elif row.number > last or not _replaced_at(connection, row.number):
            rows.append(row)
    for table in TABLES if has_any else ():
        gone = f"DELETE FROM {table} WHERE number < (SELECT min(number) FROM executions) AND at < ?"  # noqa: S608 - our own names
        connection.execute(gone, (job.now - _KEEP_S,))
    return rows


def recordings_outdated(
    connection: sqlite3.Connection, job: FlushJob, rows: Sequence[FinishedRow]
) -> list[int]:
    """Return the recordings with values that a newer record has encrypted. `rows` is the result of `to_flush`."""
    found = list(filter(None, map(attrgetter("unrecorded"), job.ended)))
    if len(rows) < len(job.finished):
        current, select = {row.number for row in rows}, "SELECT 1 FROM rewritten WHERE number = ?"
        found += [
            x.recording
            for x in map(attrgetter("execution"), job.ended)
            if x.number not in current and connection.execute(select, (x.number,)).fetchone()
        ]
    return found


def before_copy(connection: sqlite3.Connection, copied: HistoryPage) -> None:
    """Delete the records for which another node has sent a newer version."""
    for row in copied.rows:
        if any(times := (copied.rewritten.get(row.number, 0.0), copied.amended.get(row.number, 0.0))):
            _prepare_replacement(connection, row, times, retains_replaced=False)


def page(connection: sqlite3.Connection, after: int, limit: int) -> list[tuple[int, str, float]]:
    """Return (number, id, rewrite time) for the executions after the number `after`, in order."""
    found = connection.execute(
        "SELECT * FROM rewritten WHERE number > ? ORDER BY number LIMIT ?", (after, limit)
    )
    return found.fetchall()


def records_after(
    connection: sqlite3.Connection, after: int, *, rows_max: int, bytes_max: int
) -> list[tuple[int, bytes]]:
    """Return the next (number, record) pairs of ended executions, as candidates for rewriting. Empty at the end."""
    found = connection.execute(
        "SELECT number, record FROM executions WHERE number > ? ORDER BY number LIMIT ?", (after, rows_max)
    )
    rows = []
    for row in found:
        rows.append(row)
        if (bytes_max := bytes_max - len(row[1])) <= 0:
            break
    found.close()
    return rows


def as_of(copy_time: float) -> dict[str, str]:
    """Return, for each table, the SQL condition that selects the rows for a copy made at `copy_time`.

    The copy has no keys or payloads for records that were replaced later.
    """
    exists = "EXISTS (SELECT 1 FROM {0} WHERE {0}.number = {{0}}.number AND at > {1!r})"
    later = f"({' OR '.join(exists.format(table, float(copy_time)) for table in TABLES)})"
    retried = "NOT EXISTS (SELECT 1 FROM executions WHERE executions.number = replaced.number)"
    return {
        "executions": f"AND NOT {later.format('executions')}",
        "replaced": f"AND ({later.format('replaced')} OR {retried})",
    }


def _replaced_at(connection: sqlite3.Connection, number: int) -> float:
    select = f"SELECT coalesce(max(at), 0) FROM {_BOTH} WHERE number = ?"  # noqa: S608 - our own names
    return float(connection.execute(select, (number,)).fetchone()[0])


def _prepare_replacement(
    connection: sqlite3.Connection, row: _Row, times: tuple[float, float], *, retains_replaced: bool
) -> bool:
    """Record the `times`, one for each of `TABLES`, and delete the old row. Return False if that row is newer."""
    if _replaced_at(connection, row.number) > max(times):
        return False
    for table, at in zip(TABLES, times, strict=True):
        if at:
            connection.execute(f"INSERT OR REPLACE INTO {table} VALUES (?, ?, ?)", (row.number, row.id, at))  # noqa: S608 - our own names
    if retains_replaced:
        connection.execute(
            "INSERT OR IGNORE INTO replaced SELECT * FROM executions WHERE number = ?", (row.number,)
        )
    connection.execute("DELETE FROM executions WHERE number = ?", (row.number,))
    retried = connection.execute("SELECT 1 FROM executions WHERE id = ? AND number > ?", (row.id, row.number))
    return retried.fetchone() is None
