"""Opening SQLite the way both stores want it."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Sequence
from itertools import chain
from operator import itemgetter
from pathlib import Path
from typing import Any, Final

from node.errors import ThaiyyalError

_ROWS_AT_ONCE: Final = (128, 16, 1)  # few sizes: each statement is compiled once
_BYTES_AT_ONCE: Final = 512 * 1024  # a compiled statement keeps a copy of its last values


class StoreDamaged(ThaiyyalError):
    """A store's file cannot be used; the text names it and what can be done."""

    code = "store_damaged"
    definite = True


def open_database(
    path: Path, schema: str, *, version: int, reads: tuple[int, ...] = ()
) -> sqlite3.Connection:
    """A connection for writing: WAL, every commit synced. Makes the file and its tables if they are not there.

    A file of an earlier format in `reads` gets the tables that it lacks, and this version's number. Only the node's
    user can read the file: definitions and named clients may hold secrets.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    drop_rebuilt(path)
    os.close(
        os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    )  # sqlite's other files get this mode too
    connection = sqlite3.connect(path, isolation_level=None, check_same_thread=False, timeout=30.0)
    try:
        connection.execute("PRAGMA auto_vacuum=INCREMENTAL")
        connection.execute("PRAGMA journal_mode=WAL")
        connection.execute("PRAGMA synchronous=FULL")  # durable_index() is a promise to the log
        connection.execute("PRAGMA temp_store=MEMORY")
        found = connection.execute("PRAGMA user_version").fetchone()[0]
        if found not in (0, version, *reads):
            raise StoreDamaged(
                f"{path} has format {found}, this version reads {version}; use the version that wrote it"
            )
        connection.executescript(f"BEGIN; {schema}; PRAGMA user_version={version}; COMMIT;")
    except sqlite3.DatabaseError as error:
        connection.close()
        if isinstance(error, sqlite3.OperationalError):
            raise
        raise StoreDamaged(
            f"{path} is not a usable database: {error}; restore it, or rejoin as a new node"
        ) from error
    except BaseException:
        connection.close()
        raise
    return connection


def open_reader(path: Path) -> sqlite3.Connection:
    """A second connection to an existing file, for reading."""
    connection = sqlite3.connect(
        f"{path.resolve().as_uri()}?mode=ro",
        uri=True,
        isolation_level=None,
        check_same_thread=False,
        timeout=30.0,
    )
    connection.execute("PRAGMA query_only=1")
    return connection


def insert_rows(
    connection: sqlite3.Connection, statement: str, rows: Sequence[Sequence[Any]], *, blob: int | None
) -> None:
    """In their order, many in one statement: each statement takes the interpreter's lock from the event loop, twice.
    `statement` has `{}` for the values; `blob` is the column that may be big."""
    if not rows:
        return
    placeholders = f"({', '.join('?' * len(rows[0]))})"
    sizes = [] if blob is None else list(map(len, map(itemgetter(blob), rows)))
    at = 0
    while at < len(rows):
        for count in _ROWS_AT_ONCE:
            if at + count <= len(rows) and sum(sizes[at : at + count]) <= _BYTES_AT_ONCE:
                break
        values = [*chain.from_iterable(rows[at : at + count])]
        connection.execute(statement.format(", ".join([placeholders] * count)), values)
        at += count


def rebuilt_path(path: Path) -> Path:
    """Where the copy of a file is while that is written anew (rebuilding.py)."""
    return path.with_name(f"{path.name}-rebuilt")


def drop_rebuilt(path: Path) -> None:
    """Remove that copy; a process that was killed may have left it."""
    for end in ("", "-journal"):
        Path(f"{rebuilt_path(path)}{end}").unlink(missing_ok=True)
