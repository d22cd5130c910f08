"""Reads `OnDiskRows` directly from `live.db`."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Any

from node.coordinator.state.store.sqlite import open_reader


class LiveReader:
    """Reads through its own connection, which is opened on first use.

    No read transaction outlasts a call, except after `freeze`.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._connection: sqlite3.Connection | None = None

    def close(self) -> None:
        """Close the connection and drop its cached pages. The next read opens it again."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def freeze(self) -> None:
        """Continue to see the current content of the file until `close`, whatever is written meanwhile."""
        self.read("BEGIN")
        self.read("SELECT 1 FROM meta")

    def read(self, query: str, *values: object) -> list[Any]:
        """Run a query, and return all its rows."""
        if self._connection is None:
            self._connection = open_reader(self._path)
        return self._connection.execute(query, values).fetchall()
