"""The `KeyRowReader` that reads key rows directly from `live.db`."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Any

from node.coordinator.state.store.sqlite import open_reader


class LiveKeyRowReader:
    """Reads key rows through its own connection, which a cluster without classified data never opens.

    No read transaction outlasts a call.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._connection: sqlite3.Connection | None = None

    def close(self) -> None:
        """Close the connection and drop its cached pages. The next read opens it again."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def row(self, id: bytes) -> bytes | None:
        """Return the encoded row, or None."""
        found = self._read("SELECT row FROM key_rows WHERE id = ?", id)
        return found[0][0] if found else None

    def rows(self, after: bytes, up_to: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return (id, encoded row) pairs, sorted by id."""
        return self._read(
            "SELECT id, row FROM key_rows WHERE id > ? AND id <= ? ORDER BY id LIMIT ?", after, up_to, limit
        )

    def about(self, subject: bytes, after: bytes = b"", limit: int = 1 << 62) -> list[bytes]:
        """Return the sorted ids of the rows that are indexed under this digest."""
        query = "SELECT id FROM key_subjects WHERE subject = ? AND id > ? ORDER BY id LIMIT ?"
        return [id for (id,) in self._read(query, subject, after, limit)]

    def _read(self, query: str, *values: object) -> list[Any]:
        if self._connection is None:
            self._connection = open_reader(self._path)
        return self._connection.execute(query, values).fetchall()
