"""What features keep in `history.db` beside ended executions, and for as long: lines of text or structure, by owner.

Within the transactions and the thread of HistoryStore. A line belongs to the place in the order of executions at which
it was written: by that it is copied to other nodes and forgotten, together with the executions there.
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
_RETENTION_ROWS: Final = 2_000  # rows that retention may remove with one flush; or twice as many as it adds


def write(connection: sqlite3.Connection, rows: Iterable[FeatureRecord]) -> None:
    """Add lines, or write them anew. Of each the later one stays: after a restart, or in a copy from another node, the
    earlier one may come last."""
    connection.executemany(
        "INSERT INTO records VALUES (?, ?, ?, ?, ?) ON CONFLICT (owner, line) DO UPDATE SET "
        "number = excluded.number, at = excluded.at, row = excluded.row WHERE excluded.at >= records.at",
        map(astuple, rows),
    )


def forget(connection: sqlite3.Connection, *, before: float, up_to: int, count_max: int) -> None:
    """Retention, a bounded piece of it: lines of before this time, or of a place up to this number."""
    connection.execute(
        "DELETE FROM records WHERE (owner, line) IN (SELECT owner, line FROM (SELECT owner, line, number, at FROM "
        "records ORDER BY number, at LIMIT ?) WHERE at < ? OR number <= ?)",
        (max(_RETENTION_ROWS, 2 * count_max), before, up_to),
    )


def between(connection: sqlite3.Connection, low: int, below: int, since: float) -> list[FeatureRecord]:
    """Those of places from `low` on and below `below`, written at `since` or later."""
    found = connection.execute(
        f"SELECT {COLUMNS} FROM records WHERE number >= ? AND number < ? AND at >= ? ORDER BY number",  # noqa: S608 - our own names
        (low, below, since),
    )
    return [FeatureRecord(*row) for row in found]


def newest(connection: sqlite3.Connection, owner: str, *, below: int, limit: int) -> list[FeatureRecord]:
    """The last lines of an owner, newest first, before the line `below`."""
    found = connection.execute(
        f"SELECT {COLUMNS} FROM records WHERE owner = ? AND line < ? ORDER BY line DESC LIMIT ?",  # noqa: S608 - our own names
        (owner, below, limit),
    )
    return [FeatureRecord(*row) for row in found]


def page(
    connection: sqlite3.Connection, after: tuple[str, int], *, up_to: int, limit: int
) -> list[tuple[str, int, int, float, bytes]]:
    """Lines behind one, in the order of owners, of places up to this number."""
    return connection.execute(
        f"SELECT {COLUMNS} FROM records WHERE (owner, line) > (?, ?) AND number <= ? ORDER BY owner, line LIMIT ?",  # noqa: S608 - our own names
        (*after, up_to, limit),
    ).fetchall()
