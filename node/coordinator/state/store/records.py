"""Feature records: rows that features store in `history.db`, by owner, with the same retention as executions.

This runs within the thread and the transactions of `HistoryStore`. Each record has the number of the newest execution
at the time of writing. It is copied to other nodes, and deleted, together with the executions around that number.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from typing import Final

from msgspec.structs import astuple

from node.coordinator.state.effects import FeatureRecord

SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS records (owner TEXT NOT NULL, line INTEGER NOT NULL, number INTEGER NOT NULL,
  at REAL NOT NULL, row BLOB NOT NULL, PRIMARY KEY (owner, line)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS records_by_age ON records (number, at);
"""
COLUMNS: Final = "owner, line, number, at, row"
_RETENTION_ROWS: Final = 2_000  # rows that retention may delete per flush, or more if the flush is large


def write(connection: sqlite3.Connection, rows: Iterable[FeatureRecord]) -> None:
    """Insert or update records. The newer version wins, because a restart or a copy can deliver the older one last.

    Numbers are compared first, because each attempt to move a tenant converts its times differently.
    """
    connection.executemany(
        "INSERT INTO records VALUES (?, ?, ?, ?, ?) ON CONFLICT (owner, line) DO UPDATE SET "
        "number = excluded.number, at = excluded.at, row = excluded.row "
        "WHERE (excluded.number, excluded.at) >= (records.number, records.at)",
        map(astuple, rows),
    )


def forget(connection: sqlite3.Connection, *, before: float, up_to: int, count_max: int) -> None:
    """Delete a bounded number of records that are older than `before` or have numbers up to `up_to`."""
    connection.execute(
        "DELETE FROM records WHERE (owner, line) IN (SELECT owner, line FROM (SELECT owner, line, number, at FROM "
        "records ORDER BY number, at LIMIT ?) WHERE at < ? OR number <= ?)",
        (max(_RETENTION_ROWS, 2 * count_max), before, up_to),
    )


def between(connection: sqlite3.Connection, low: int, below: int, since: float) -> list[FeatureRecord]:
    """Return the records with `low <= number < below` that were written at `since` or later."""
    found = connection.execute(
        f"SELECT {COLUMNS} FROM records WHERE number >= ? AND number < ? AND at >= ? ORDER BY number",  # noqa: S608 - our own names
        (low, below, since),
    )
    return [FeatureRecord(*row) for row in found]


def newest(connection: sqlite3.Connection, owner: str, *, below: int, limit: int) -> list[FeatureRecord]:
    """Return an owner's records before the line `below`, newest first."""
    found = connection.execute(
        f"SELECT {COLUMNS} FROM records WHERE owner = ? AND line < ? ORDER BY line DESC LIMIT ?",  # noqa: S608 - our own names
        (owner, below, limit),
    )
    return [FeatureRecord(*row) for row in found]


def page(
    connection: sqlite3.Connection, after: tuple[str, int], *, up_to: int, limit: int
) -> list[tuple[str, int, int, float, bytes]]:
    """Return the records that follow `after` in (owner, line) order and have numbers up to `up_to`."""
    return connection.execute(
        f"SELECT {COLUMNS} FROM records WHERE (owner, line) > (?, ?) AND number <= ? ORDER BY owner, line LIMIT ?",  # noqa: S608 - our own names
        (*after, up_to, limit),
    ).fetchall()
