"""`live.db`, which stores the replicated state at one applied index, with one row per live execution.

One thread writes it. It is read at startup, for sleeping executions, and by each snapshot in a separate transaction.
"""

from __future__ import annotations

import json
import sqlite3
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from node.authorization.tenants import key_of
from node.coordinator.state.executions.execution import decode_execution
from node.coordinator.state.executions.sleeping_rows import (
    INDEXES,
    SLEEPING,
    SLEEPING_GROUPS,
    TAG_INDEX,
    SleepingRows,
    decode_group,
)
from node.coordinator.state.extension_fields import missing_tables
from node.coordinator.state.feature_levels import LEVEL, check_level_supported
from node.coordinator.state.limits import Limits
from node.coordinator.state.schema import Schema
from node.coordinator.state.state import EXECUTIONS, State
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live_reader import LiveReader
from node.coordinator.state.store.sqlite import (
    StoreCorrupt,
    StoreDamaged,
    insert_rows,
    naming_damage,
    open_database,
    open_reader,
)
from node.coordinator.state.tables import OnDiskRows, SqliteTable
from node.schema.feature_levels import LEVEL_0_1

_FORMAT: Final = 2  # format 1 had no members, tokens or HTTP clients; they load as empty
_FORMATS_READ: Final = (1, 2)
_META: Final = SqliteTable(
    "meta",
    "one INTEGER, applied_index INTEGER, term INTEGER, now REAL, accepted INTEGER, limits BLOB",
    home="cluster",
)
_SPECIAL_TABLES: Final = (_META, SLEEPING_GROUPS, SLEEPING, EXECUTIONS)
"""The tables that this store writes and loads directly, without a `Table` declaration."""
_DELETE: Final = "DELETE FROM {} WHERE number IN (SELECT value FROM json_each(?))"
"""One statement for all rows, because each statement takes the GIL from the event loop twice."""
_CHUNK_BYTES: Final = 256 * 1024
_CHUNK_BYTES_MAX: Final = 256 * 1024 * 1024  # a larger frame is corrupt: no row exceeds one execution
_HEADER: Final = struct.Struct("<I")
_frame_decoder: Final = msgspec.msgpack.Decoder(tuple[str, list[list[Any]]])
_limits_decoder: Final = msgspec.msgpack.Decoder(Limits)


class LiveStore:
    """Reads and writes `live.db`. One thread at a time calls `load` and `write`; snapshots may be read
    concurrently.
    """

    def __init__(self, path: Path, schema: Schema, *, level: int = LEVEL) -> None:
        """Open the file. `level` is the highest feature level that this node supports."""
        self._path = path
        self._level = level
        self.schema = schema
        self._stored: dict[str, SqliteTable] = {
            table.name: table for table in (*schema.tables, *_SPECIAL_TABLES)
        }
        statements = ";".join([*(table.schema for table in self._stored.values()), INDEXES])
        self._connection = open_database(path, statements, version=_FORMAT, reads=_FORMATS_READ)
        self.reader = LiveReader(path)
        self._sleeping = SleepingRows()  # of the state that was loaded last
        self._replaced: list[tuple[SleepingRows, LiveReader]] = []

    def close(self) -> None:
        """Close the file."""
        self.release_replaced()
        self.reader.close()
        self._connection.close()

    def load(self) -> tuple[State, int, int]:
        """Return (state, applied index, term). A new file gives an empty state and zeros.

        Raises `LevelUnknown` or `StoreDamaged`.
        """
        with naming_damage(self._path):
            return self._load()

    def _load(self) -> tuple[State, int, int]:
        found = self._connection.execute("SELECT level FROM level").fetchone()
        level = found[0] if found else LEVEL_0_1
        check_level_supported(level, self._level)  # before anything is read that this version may not know
        self._check_known()
        state = self.schema.state()
        for rows in state.more.values():
            if isinstance(rows, OnDiskRows):
                rows.use_reader(self.reader.read)
        self._sleeping = state.executions.sleeping
        meta = self._connection.execute(_META.select).fetchone()
        try:
            self._sleeping.load(
                self._path, self.reader.read, self._connection.execute(SLEEPING_GROUPS.select)
            )
            if meta is None:
                return state, 0, 0
            _, index, term, state.now, state.accepted, limits = meta
            state.limits = _limits_decoder.decode(limits)
            for table in state.tables:
                table.load(state, self._connection.execute(table.select))
            state.rebuild_indexes()
            for _, row in self._connection.execute(EXECUTIONS.select):
                state.add_loaded(decode_execution(row))
        except (msgspec.DecodeError, KeyError, ValueError) as error:
            raise StoreCorrupt(self._path, f"this version cannot read its data ({error})") from error
        if missing := missing_tables(state):
            raise self._missing_feature_error(missing[0])
        return state, index, term

    def _missing_feature_error(self, table: str) -> StoreDamaged:
        return StoreDamaged(
            f"{self._path} needs the feature with the table {table!r}, which this node does not have: "
            "start the version that wrote the data, or a newer one"
        )

    def _check_known(self) -> None:
        """Raise `StoreDamaged` if an unknown table has rows, because snapshots would omit them."""
        ours = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite%'"
        names = self._connection.execute(ours).fetchall()
        for (name,) in names:
            query = f"SELECT 1 FROM {name} LIMIT 1"  # noqa: S608 - a name of this file
            if name not in self._stored and name != TAG_INDEX and self._connection.execute(query).fetchone():
                raise self._missing_feature_error(name)

    def write(self, job: FlushJob) -> None:
        """Write a flush job atomically. Raises `sqlite3.Error`."""
        connection = self._connection
        connection.execute("BEGIN IMMEDIATE")
        try:
            if job.removed:
                connection.execute(_DELETE.format(EXECUTIONS.name), (json.dumps(job.removed),))
            insert_rows(connection, EXECUTIONS.put_many, job.rows, blob=1)
            if job.sleeping.removed:
                connection.execute(_DELETE.format(SLEEPING.name), (json.dumps(job.sleeping.removed),))
            insert_rows(connection, SLEEPING.put_many, sorted(job.sleeping.rows), blob=8)
            for table, rows, keys in (*job.tables, (SLEEPING_GROUPS, *job.sleeping.group_changes())):
                if keys:
                    connection.executemany(table.delete, keys)
                if rows:
                    connection.executemany(table.put, rows)
            connection.execute(_META.put, (1, job.index, job.term, job.now, job.accepted, job.limits))
            connection.execute("COMMIT")
        except BaseException:
            _roll_back(connection)
            raise

    def now(self) -> float:
        """Return the cluster time of the stored state, or 0.0 for a new file."""
        found = self._connection.execute("SELECT now FROM meta").fetchone()
        return found[0] if found else 0.0

    def term(self) -> int:
        """Return the term of the last stored entry, or 0 for a new file."""
        found = self._connection.execute("SELECT term FROM meta").fetchone()
        return found[0] if found else 0

    def sleeping_workflow(self, id: str) -> str | None:
        """Return the workflow (`tenants.key_of`) of a sleeping execution, or None if there is no such row."""
        query = (
            "SELECT g.row FROM sleeping JOIN sleeping_groups g ON g.id = sleep_group WHERE sleeping.id = ?"
        )
        groups = [decode_group(row) for (row,) in self._connection.execute(query, (id,))]
        return key_of(groups[0].tenant, groups[0].workflow_id) if groups else None

    def sleeping_recordings(self) -> Iterator[int]:
        """Yield the recordings of the sleeping executions."""
        query = "SELECT CASE WHEN recording THEN recording ELSE number END FROM sleeping"
        return (number for (number,) in self._connection.execute(query))

    def begin_snapshot(self) -> tuple[int, Iterator[bytes]]:
        """Return (applied index, chunks) for the current content, unaffected by later writes.

        The iterator has its own connection, and closes it when it ends.
        """
        reader = open_reader(self._path)
        try:
            reader.execute("BEGIN")
            found = reader.execute("SELECT applied_index FROM meta").fetchone()
        except BaseException:
            reader.close()
            raise
        chunks = _chunks(reader, self._stored.values())
        # An unstarted generator would not end its transaction on closing, which would pin the WAL.
        next(chunks)
        return (found[0] if found else 0), chunks

    def install(self, chunks: Iterable[bytes]) -> tuple[State, int]:
        """Atomically replace the content with a snapshot, and return the state and its applied index.

        The previous state can read its sleeping executions until `release_replaced`.
        """
        connection, replaced, frozen = self._connection, self._sleeping, LiveReader(self._path)
        connection.execute("BEGIN IMMEDIATE")
        try:
            for name in (TAG_INDEX, *self._stored):
                connection.execute(f"DELETE FROM {name}")  # noqa: S608 - our own names
            for name, rows in _frames(chunks):
                if name not in self._stored:
                    raise StoreDamaged(f"the snapshot has a table {name!r} that this version does not know")
                if name == "level":
                    check_level_supported(rows[0][1], self._level)
                connection.executemany(self._stored[name].put, rows)
            state, index, _ = self.load()
            if replaced.reader is not None:
                frozen.freeze()
                replaced.reader = frozen.read
            connection.execute("COMMIT")
        except BaseException:
            self._sleeping, replaced.reader = replaced, self.reader.read
            _roll_back(connection)
            raise
        self._replaced.append((replaced, frozen))
        return state, index

    def release_replaced(self) -> None:
        """End the read transactions of the states that snapshots have replaced."""
        while self._replaced:
            replaced, frozen = self._replaced.pop()
            replaced.reader = None
            frozen.close()

    def used_bytes(self) -> int:
        """Return the size of the file without its free pages."""
        pragmas = "pragma_page_count, pragma_freelist_count, pragma_page_size"
        query = f"SELECT (page_count - freelist_count) * page_size FROM {pragmas}"  # noqa: S608 - our own names
        size: int = self._connection.execute(query).fetchone()[0]
        return size


def _roll_back(connection: sqlite3.Connection) -> None:
    if connection.in_transaction:
        connection.execute("ROLLBACK")


def _chunks(reader: sqlite3.Connection, tables: Iterable[SqliteTable]) -> Iterator[bytes]:
    try:
        yield b""
        for table in tables:
            rows: list[tuple[Any, ...]] = []
            size = 0
            for row in reader.execute(table.select):
                rows.append(row)
                size += sum(len(value) if isinstance(value, bytes | str) else 9 for value in row)
                if size >= _CHUNK_BYTES:
                    yield _frame(table.name, rows)
                    rows, size = [], 0
            if rows:
                yield _frame(table.name, rows)
    finally:
        reader.close()


def _frame(table: str, rows: list[tuple[Any, ...]]) -> bytes:
    body = msgspec.msgpack.encode((table, rows))
    return _HEADER.pack(len(body)) + body


def _frames(chunks: Iterable[bytes]) -> Iterator[tuple[str, list[list[Any]]]]:
    """Yield the frames of a snapshot whose chunks may be split at any byte."""
    buffer = bytearray()
    for chunk in chunks:
        buffer += chunk
        while len(buffer) >= _HEADER.size:
            (size,) = _HEADER.unpack_from(buffer)
            if size > _CHUNK_BYTES_MAX:
                raise StoreDamaged(f"the snapshot has a frame of {size} bytes (limit {_CHUNK_BYTES_MAX})")
            if len(buffer) < _HEADER.size + size:
                break
            yield _frame_decoder.decode(bytes(buffer[_HEADER.size : _HEADER.size + size]))
            del buffer[: _HEADER.size + size]
    if buffer:
        raise StoreDamaged("the snapshot ends in the middle of a frame")
