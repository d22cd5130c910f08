"""Recordings in `history.db`. Within the transactions and the thread of HistoryStore. A part belongs to its
execution."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from typing import Final

from node.coordinator.state.recordings import Part

SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS recorded (place INTEGER PRIMARY KEY, count INTEGER NOT NULL, moves BLOB NOT NULL);
"""
_BITS: Final = 24


def write(connection: sqlite3.Connection, parts: Iterable[Part]) -> None:
    """Of two that begin with the same move the longer one stays."""
    connection.executemany(
        "INSERT INTO recorded VALUES (?, ?, ?) ON CONFLICT (place) DO UPDATE SET count = excluded.count, "
        "moves = excluded.moves WHERE excluded.count > count",
        [(part.recording << _BITS | part.first, part.count, part.moves) for part in parts],
    )


def read(connection: sqlite3.Connection, recording: int) -> list[Part]:
    """In order."""
    low = recording << _BITS
    found = connection.execute(
        "SELECT * FROM recorded WHERE place >= ? AND place < ?", (low, low + (1 << _BITS))
    )
    return [Part(recording, place - low, count, moves) for place, count, moves in found]
