"""Makes consistent copies of both stores while they are in use, and restores stores from a copy.

The copy's index is fixed in the writer thread between two flushes, when both files are at the same index. `live.db` is
then read in one transaction. `history.db` is read page by page without one, so that a slow reader does not prevent its
WAL from being reset.

A history row belongs to the copy if its execution had been accepted and was not live at that index. Such a row no
longer changes, unless the execution is retried and ends again; then the old row is retained until the copy is done.
Rows that retention deletes meanwhile are missing from the copy.
"""

from __future__ import annotations

import asyncio
import json
import weakref
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from node.coordinator.state.number_set import NumberSet
from node.coordinator.state.schema import Schema, Tables
from node.coordinator.state.state import State
from node.coordinator.state.store import history, live, records, rewritten
from node.coordinator.state.store.audit import start_of
from node.coordinator.state.store.history import HistoryStore, tags_of
from node.coordinator.state.store.live import LiveStore
from node.coordinator.state.store.sqlite import open_reader
from node.coordinator.state.store.stores import Stores
from node.errors import Unavailable

LIVE_FORMAT: Final = live._FORMAT
HISTORY_FORMAT: Final = history._FORMAT
HISTORY_FORMATS_READ: Final = history._FORMATS_READ
LIVE_FORMATS_READ: Final = live._FORMATS_READ

_COLUMNS: Final = {
    "executions": (
        "number, id, status, workflow_id, created_at, started_at, finished_at, tags, error, steps_total, "
        "steps_done, plan, record"
    ),
    "plans": "hash, control, payload, last_used",
    "audit": "number, at, tenant, record, hash",
    "audit_start": "one, number, hash",
    "records": records.COLUMNS,
}
_PAGE_BYTES: Final = 256 * 1024
_PAGE_ROWS: Final = 1000
_RESTORE_CACHE_KIB: Final = 192 * 1024  # subjects arrive unordered; enough for five million
_WAIT_S: Final = 60.0
_POLL_INTERVAL_S: Final = 0.005
_frame_decoder: Final = msgspec.msgpack.Decoder(tuple[str, list[list[Any]]])
_FRAME_HEADER_BYTES: Final = 4

Frame = tuple[str, list[Any]]


class StoreCopy:
    """A copy of both stores at `index`.

    Read all of `live_frames`, then `history_frames`, and then call `close`. The methods block, and only one thread may
    use them at a time.
    """

    def __init__(
        self,
        index: int,
        term: int,
        now: float,
        chunks: Iterator[bytes],
        history: HistoryStore,
        excluded: frozenset[str],
    ) -> None:
        """Start the copy in the writer thread. `history` retains replaced rows until `close`."""
        self._excluded = excluded
        self.index = index
        self.directory = history.path.parent
        self.term = term
        self.now = now
        self._chunks = chunks
        self._history = open_reader(history.path)
        # A caller that is cancelled during `begin_copy` never receives the copy, so it cannot close it.
        weakref.finalize(self, self._history.close).atexit = False
        self.audit_start = start_of(self._history).number
        """The last audit record that is in a segment or deleted. No further rows are released to segments until
        `close`.
        """
        self._copies = history.copies
        self._copies.add(self)
        self._accepted = 0
        self._audited = 0
        self._live = NumberSet()

    def close(self) -> None:
        """Close the files."""
        self._copies.discard(self)
        close = getattr(self._chunks, "close", None)
        if close is not None:
            close()
        self._history.close()

    def live_frames(self) -> Iterator[Frame]:
        """Yield the rows of `live.db` by table, except for the excluded tables."""
        for chunk in self._chunks:
            table, rows = _frame_decoder.decode(memoryview(chunk)[_FRAME_HEADER_BYTES:])
            if table in self._excluded:
                continue
            if table == "meta":
                self._accepted = rows[0][4]
            elif table == "audit_head":
                self._audited = rows[0][1]
            elif table in ("executions", "sleeping"):
                self._live.update(row[0] for row in rows)
            yield table, rows

    def history_frames(self) -> Iterator[Frame]:
        """Yield the ended executions, oldest first, then the plans, the feature records and the audit log."""
        after = 0
        while True:
            rows, after, more = self._page("executions", "number", after, limit=self._accepted)
            rows = [row for row in rows if row[0] not in self._live]
            if rows:
                yield "executions", rows
            if not more:
                break
        last = b""
        while True:
            rows, last, more = self._page("plans", "hash", last, limit=None)
            if rows:
                yield "plans", rows
            if not more:
                break
        position: tuple[str, int] = ("", 0)
        while True:
            lines = records.page(self._history, position, up_to=self._accepted, limit=_PAGE_ROWS)
            if not lines:
                break
            position = lines[-1][0], lines[-1][1]
            yield "records", lines
        after = self.audit_start
        while True:
            rows, after, more = self._page("audit", "number", after, limit=self._audited)
            if rows:
                yield "audit", rows
            if not more:
                break
        if start := self._history.execute("SELECT one, number, hash FROM audit_start").fetchall():
            yield "audit_start", start  # read last, because retention may have advanced it

    def _page(
        self, table: str, key: str, after: Any, *, limit: int | None
    ) -> tuple[list[tuple[Any, ...]], Any, bool]:
        """Return (the next rows after the key `after`, the last row's key, whether there may be more)."""
        bound = "" if limit is None else f"AND {key} <= {limit}"
        sources = rewritten.as_of(self.now) if table == "executions" else {table: ""}
        selects = [
            f"SELECT {_COLUMNS[table]} FROM {each} WHERE {key} > ?1 {bound} {condition}"  # noqa: S608 - our own names
            for each, condition in sources.items()
        ]
        cursor = self._history.execute(
            f"{' UNION ALL '.join(selects)} ORDER BY {key} LIMIT ?2", (after, _PAGE_ROWS)
        )
        try:
            rows: list[tuple[Any, ...]] = []
            size = 0
            for row in cursor:
                rows.append(row)
                size += sum([len(value) for value in row if isinstance(value, bytes)]) + 200
                if size >= _PAGE_BYTES:
                    return rows, row[0], True
            return rows, rows[-1][0] if rows else after, len(rows) == _PAGE_ROWS
        finally:
            cursor.close()


async def begin_copy(
    stores: Stores, target: int, request_flush: Callable[[], None], *, wait_s: float = _WAIT_S
) -> StoreCopy:
    """Start a copy that includes at least the log entry `target`. `request_flush` triggers a flush of the stores.

    Raises `Unavailable` if the history is incomplete, or the stores do not catch up in time.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + wait_s
    while loop.time() < deadline:
        if stores.durable_index >= target:
            if not stores.is_complete:
                raise Unavailable(
                    "the history of this node is not complete yet (it is being copied from another voter); wait for "
                    "the copy, or back up from another voter"
                )
            copy = await stores._write(lambda: stores._exclusively(lambda: _copy_now(stores, target)))
            if copy is not None:
                return copy
        request_flush()
        await asyncio.sleep(_POLL_INTERVAL_S)
    raise Unavailable(
        f"the stores could not be written up to entry {target} within {wait_s:g} s "
        f"({stores.problem or 'they are slow'}); check the disk, then try again"
    )


def _copy_now(stores: Stores, target: int) -> StoreCopy | None:
    """Start a copy if both files are ready. This runs in the writer thread, so neither changes meanwhile."""
    index, chunks = stores._live.begin_snapshot()
    if index != stores._history.applied_index or index < target:
        # Only one file has been written. The next flush brings both to the same index.
        close = getattr(chunks, "close", None)
        if close is not None:
            close()
        return None
    return StoreCopy(
        index,
        stores._live.term(),
        stores._live.now(),
        chunks,
        stores._history,
        _excluded_tables(stores._live.schema.tables),
    )


def _excluded_tables(tables: Tables) -> frozenset[str]:
    return frozenset(table.name for table in tables if not table.is_copied)


def install_live(directory: Path, frames: Iterable[Frame], schema: Schema) -> tuple[State, int]:
    """Create `live.db` in a new data directory, and return its state and applied index."""
    store = LiveStore(directory / "live.db", schema, level=schema.level)
    try:
        store._connection.execute(f"PRAGMA cache_size=-{_RESTORE_CACHE_KIB}")
        return store.install(_live_bytes(frames, _excluded_tables(schema.tables)))
    finally:
        store.close()


def _live_bytes(frames: Iterable[Frame], excluded: frozenset[str]) -> Iterator[bytes]:
    for table, rows in frames:
        if table not in excluded:
            body = msgspec.msgpack.encode((table, rows))
            yield len(body).to_bytes(_FRAME_HEADER_BYTES, "little") + body


def live_chunks(directory: Path, schema: Schema) -> Iterator[bytes]:
    """Yield `live.db` as the chunks of a snapshot."""
    store = LiveStore(directory / "live.db", schema, level=schema.level)
    try:
        yield from store.begin_snapshot()[1]
    finally:
        store.close()


def install_history(directory: Path, frames: Iterable[Frame], index: int) -> None:
    """Create `history.db` in a new data directory. It is not durable until the file is synced. Raises
    `sqlite3.Error`.
    """
    store = HistoryStore(directory / "history.db", keep_s=float("inf"), keep_count_max=1 << 62)
    try:
        connection = store._connection
        connection.execute("PRAGMA synchronous=OFF")
        for table, rows in frames:
            placeholders = ", ".join("?" * len(_COLUMNS[table].split(",")))
            connection.execute("BEGIN IMMEDIATE")
            connection.executemany(f"INSERT INTO {table} ({_COLUMNS[table]}) VALUES ({placeholders})", rows)  # noqa: S608 - our own names
            if table == "executions":
                tags = [(tag, row[0]) for row in rows for tag in tags_of(json.loads(row[7] or "{}"), row[3])]
                connection.executemany("INSERT OR IGNORE INTO tags VALUES (?, ?)", tags)
            connection.execute("COMMIT")
        store.skip_to(index)
        connection.execute("PRAGMA synchronous=FULL")
    finally:
        store.close()
