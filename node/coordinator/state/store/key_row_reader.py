"""Reads the rows of keys where they lie in `live.db`: the `Shelf` of state/key_rows.py."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Any

from node.coordinator.state.store.sqlite import open_reader


class LiveKeyRowReader:
    """By a connection of its own, which a cluster without marked data never opens. No read outlasts its call."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._connection: sqlite3.Connection | None = None

    def close(self) -> None:
        """Let go of the file, and of its pages in memory; the next read opens it again."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def row(self, id: bytes) -> bytes | None:
        """See Shelf."""
        found = self._read("SELECT row FROM key_rows WHERE id = ?", id)
        return found[0][0] if found else None

    def rows(self, after: bytes, up_to: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """See Shelf."""
        return self._read(
            "SELECT id, row FROM key_rows WHERE id > ? AND id <= ? ORDER BY id LIMIT ?", after, up_to, limit
        )

    def about(self, subject: bytes, after: bytes = b"", limit: int = 1 << 62) -> list[bytes]:
        """See Shelf."""
        query = "SELECT id FROM key_subjects WHERE subject = ? AND id > ? ORDER BY id LIMIT ?"
        return [id for (id,) in self._read(query, subject, after, limit)]

    def _read(self, query: str, *values: object) -> list[Any]:
        if self._connection is None:
            self._connection = open_reader(self._path)
        return self._connection.execute(query, values).fetchall()
