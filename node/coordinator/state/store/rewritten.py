"""Tracks when the records of ended executions were rewritten to encrypt their values.

This runs within the thread and the transactions of `HistoryStore`. Each row belongs to its execution. It ensures that
the newer record wins, in whichever order a flush, a replay and a copy from another node deliver them.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping, Sequence
from operator import attrgetter
from typing import Final, Protocol

from node.coordinator.state.store.flush import FinishedRow, FlushJob

SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS rewritten (number INTEGER PRIMARY KEY, id TEXT NOT NULL, at REAL NOT NULL);
CREATE INDEX IF NOT EXISTS rewritten_by_id ON rewritten (id);
"""
REWRITTEN_AT_SQL: Final = "(SELECT max(at) FROM rewritten WHERE rewritten.id = executions.id)"
"""An SQL expression for the rewrite time of a row in `executions`, even if it was retried under another number."""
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
    last = connection.execute("SELECT coalesce(max(number), 0) FROM rewritten").fetchone()[0]
    has_any = any(map(attrgetter("rewritten_at"), job.ended))
    if not last and not has_any:
        return job.finished
    rows = []
    for row, ended in zip(job.finished, job.ended, strict=True):
        if ended.rewritten_at:
            if _prepare_replacement(connection, row, ended.rewritten_at, retains_replaced=retains_replaced):
                rows.append(row)
        elif row.number > last or not _rewritten_at(connection, row.number):
            rows.append(row)
    if has_any:
        gone = "DELETE FROM rewritten WHERE number < (SELECT min(number) FROM executions) AND at < ?"
        connection.execute(gone, (job.now - _KEEP_S,))
    return rows


def recordings_outdated(job: FlushJob, rows: Sequence[FinishedRow]) -> list[int]:
    """Return the recordings with values that a newer record has encrypted. `rows` is the result of `to_flush`."""
    found = list(filter(None, map(attrgetter("unrecorded"), job.ended)))
    if len(rows) < len(job.finished):
        current = {row.number for row in rows}
        found += [each.execution.recording for each in job.ended if each.execution.number not in current]
    return found


def before_copy(connection: sqlite3.Connection, rows: Sequence[_Row], times: Mapping[int, float]) -> None:
    """Delete the records for which another node has sent a newer version."""
    for row in rows:
        if row.number in times:
            _prepare_replacement(connection, row, times[row.number], retains_replaced=False)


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

    The copy has no keys for records that were rewritten later.
    """
    later = (
        f"EXISTS (SELECT 1 FROM rewritten WHERE rewritten.number = {{}}.number AND at > {float(copy_time)!r})"  # noqa: S608 - a number
    )
    retried = "NOT EXISTS (SELECT 1 FROM executions WHERE executions.number = replaced.number)"
    return {
        "executions": f"AND NOT {later.format('executions')}",
        "replaced": f"AND ({later.format('replaced')} OR {retried})",
    }


def _rewritten_at(connection: sqlite3.Connection, number: int) -> float:
    found = connection.execute("SELECT at FROM rewritten WHERE number = ?", (number,)).fetchone()
    return found[0] if found else 0.0


def _prepare_replacement(
    connection: sqlite3.Connection, row: _Row, at: float, *, retains_replaced: bool
) -> bool:
    """Record a rewrite and delete the old row. Return False if the stored record is newer."""
    if _rewritten_at(connection, row.number) > at:
        return False
    connection.execute("INSERT OR REPLACE INTO rewritten VALUES (?, ?, ?)", (row.number, row.id, at))
    if retains_replaced:
        connection.execute(
            "INSERT OR IGNORE INTO replaced SELECT * FROM executions WHERE number = ?", (row.number,)
        )
    connection.execute("DELETE FROM executions WHERE number = ?", (row.number,))
    retried = connection.execute("SELECT 1 FROM executions WHERE id = ? AND number > ?", (row.id, row.number))
    return retried.fetchone() is None
