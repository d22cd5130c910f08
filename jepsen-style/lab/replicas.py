"""Checks that all voters have the same state, by comparing their stores once the cluster is idle."""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Sequence
from hashlib import sha256
from pathlib import Path
from typing import Final

LEFT_OUT: Final = frozenset({"meta", "sqlite_sequence", "members"})
"""Tables that may differ: store progress, and membership, because nodes that stop later see the others go down."""

QUERIES: Final = {
    "sleeping": "SELECT number, s.id, g.row, created_at, due, wall_due, recording, tags, s.row "
    "FROM sleeping s LEFT JOIN sleeping_groups g ON g.id = sleep_group",
    "sleeping_groups": "SELECT executions, held, row FROM sleeping_groups",
}
"""Each replica numbers its groups of sleeping executions itself, so these queries compare the groups by content."""

WRITTEN_S: Final = 15.0


def digests(database: Path) -> dict[str, str]:
    """Return a hash of the rows of each table."""
    connection = sqlite3.connect(f"file:{database}?mode=ro", uri=True)
    try:
        names = [
            name for (name,) in connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'")
        ]
        found = {}
        for name in sorted(set(names) - LEFT_OUT):
            digest = sha256()
            for row in sorted(map(repr, connection.execute(QUERIES.get(name, f'SELECT * FROM "{name}"')))):
                digest.update(row.encode())
            found[name] = digest.hexdigest()[:16]
        return found
    finally:
        connection.close()


def differences(data_dirs: Sequence[Path], database: str) -> list[str]:
    """Return a message for each table that differs between replicas. Retry for a while, because store writes lag."""
    until = time.monotonic() + WRITTEN_S
    while (found := _differences(data_dirs, database)) and time.monotonic() < until:
        time.sleep(0.2)
    return found


def _differences(data_dirs: Sequence[Path], database: str) -> list[str]:
    each = [digests(directory / database) for directory in data_dirs]
    return [
        f"{database}: the replicas differ in {table}: {[found.get(table) for found in each]}"
        for table in sorted(each[0])
        if len({found.get(table) for found in each}) > 1
    ]
