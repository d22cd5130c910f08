"""Reads `OnDiskRows` directly from `live.db`."""

from __future__ import annotations

import sqlite3
import weakref
from pathlib import Path
from typing import Any

from node.coordinator.state.store.sqlite import open_reader


class LiveReader:
    """Reads through its own connection, which is opened on first use.

    No read transaction outlasts a call, except after `freeze`. A restored state reads after its store was closed, so
    the connection is also closed when the reader is discarded.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._connection: sqlite3.Connection | None = None
        self._close: weakref.finalize[[], LiveReader] | None = None

    def close(self) -> None:
        """Close the connection and drop its cached pages. The next read opens it again."""
        if self._close is not None:
            self._close()
            self._connection = self._close = None

    def freeze(self) -> None:
        """Continue to see the current content of the file until `close`, whatever is written meanwhile."""
        self.read("BEGIN")
        self.read("SELECT 1 FROM meta")

    def read(self, query: str, *values: object) -> list[Any]:
        """Run a query, and return all its rows."""
        if self._connection is None:
            self._connection = open_reader(self._path)
            self._close = weakref.finalize(self, self._connection.close)
            self._close.atexit = False  # A thread may still be reading.
        return self._connection.execute(query, values).fetchall()
