"""Stores audit records in `history.db`, and tracks which ones are deleted or missing.

The head of the chain is in the replicated state. Records are written with each flush, in the same transaction as ended
executions. Three positions matter:

- start: The record after which the chain can be verified here. Earlier records are in segments, were deleted by
  retention, or never reached this node.
- gap: Records that a snapshot skipped. They are copied from another node, oldest first.
- head: The last record, whose hash is in the state.

Every copied record must match the chain, so another node cannot supply a false history.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from msgspec import Struct
from msgspec.structs import astuple

from node.coordinator.state.audit.audit_chain import START, AuditRow, digest, link
from node.coordinator.state.store.sqlite import insert_rows
from node.errors import Unavailable
from node.values.prefixes import common_prefix

SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS audit (number INTEGER PRIMARY KEY, at INTEGER NOT NULL, tenant TEXT NOT NULL,
  record BLOB NOT NULL, hash BLOB NOT NULL);
CREATE INDEX IF NOT EXISTS audit_by_tenant ON audit (tenant, number);
CREATE TABLE IF NOT EXISTS audit_start (one INTEGER PRIMARY KEY CHECK (one = 1), number INTEGER NOT NULL,
  hash BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS audit_gap (one INTEGER PRIMARY KEY CHECK (one = 1), next INTEGER NOT NULL,
  last INTEGER NOT NULL, hash BLOB NOT NULL)
"""
_ROWS: Final = (
    # bytes, whichever type they were written as
    "SELECT number, at, tenant, CAST(record AS BLOB), CAST(hash AS BLOB) FROM audit"
)
_TEXT: Final = "CAST(record AS BLOB)"
_INSERT: Final = "INSERT OR REPLACE INTO audit VALUES {}"
_ROW_BYTES: Final = 100  # of a row without its record
# rows that retention may delete per flush, or twice the number added if more
_RETENTION_ROWS_MIN: Final = 2_000
_RELEASED_MAX: Final = 5_000  # rows deleted per transaction; may delay a flush by about 15 ms
_FREE_PAGES_MAX: Final = 128_000  # 500 MB for reuse by the next segment; the rest is returned to the disk


class ChainPosition(Struct, array_like=True, frozen=True):
    """A record number, and the hash of the chain at that record."""

    number: int
    hash: bytes


class AuditGap(Struct, frozen=True):
    """The missing records `next` to `last`. `hash` is the chain hash at `last`."""

    next: int
    last: int
    hash: bytes


class AuditRange(Struct, array_like=True, frozen=True):
    """The records after `start`, oldest first. `start` is later than requested if older records were deleted."""

    start: ChainPosition
    rows: list[AuditRow]


class AuditStore:
    """Writes audit records, within the thread and the transactions of `HistoryStore`."""

    def __init__(self, connection: sqlite3.Connection, *, keep_s: float, keep_count_max: int) -> None:
        self._connection = connection
        self._keep_ms = keep_s * 1000
        self._keep_count_max = keep_count_max
        self.gap: AuditGap | None = None
        """The missing records, or None."""
        self.reload()

    def reload(self) -> None:
        """Reload the gap after a transaction was rolled back."""
        row = self._connection.execute("SELECT next, last, hash FROM audit_gap").fetchone()
        self.gap = AuditGap(*row) if row else None

    def write(self, rows: list[AuditRow], now: float) -> None:
        """Add records and delete expired ones. The same rows may be written again after a restart."""
        insert_rows(self._connection, _INSERT, list(map(astuple, rows)), blob=3)
        if self.gap is None:
            self._apply_retention(now * 1000 - self._keep_ms, max(_RETENTION_ROWS_MIN, 2 * len(rows)))

    def _apply_retention(self, before_ms: float, count_max: int) -> None:
        """Delete up to `count_max` expired records. If the oldest has not expired, no others are read."""
        first = self._connection.execute(
            "SELECT number, at, (SELECT max(number) FROM audit) FROM audit ORDER BY number LIMIT 1"
        ).fetchone()
        if first is None:
            return
        up_to = first[2] - self._keep_count_max
        if first[1] >= before_ms and first[0] > up_to:
            return
        oldest = self._connection.execute(
            "SELECT number, at, hash FROM audit ORDER BY number LIMIT ?", (count_max,)
        ).fetchall()
        end = None
        for number, at, hash in oldest:
            if at >= before_ms and number > up_to:
                break
            end = ChainPosition(number, hash)
        if end is not None:
            self._connection.execute("DELETE FROM audit WHERE number <= ?", (end.number,))
            self._set_start(end)

    def release(self, position: ChainPosition) -> bool:
        """Advance the start to a position that segments now cover, and delete some of the rows up to it.

        Return False if more rows remain to be deleted.
        """
        if self.gap is not None:
            return True
        connection = self._connection
        connection.execute("BEGIN IMMEDIATE")
        try:
            self._set_start(position)
            oldest = connection.execute("SELECT min(number) FROM audit").fetchone()[0] or position.number
            up_to = min(position.number, oldest + _RELEASED_MAX - 1)
            connection.execute("DELETE FROM audit WHERE number <= ?", (up_to,))
            connection.execute("COMMIT")
        except BaseException:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            raise
        if connection.execute("PRAGMA freelist_count").fetchone()[0] > _FREE_PAGES_MAX:
            connection.executescript(f"PRAGMA incremental_vacuum({_RELEASED_MAX // 4})")
        return up_to == position.number

    def _set_start(self, position: ChainPosition) -> None:
        if position.number > start_of(self._connection).number:
            self._connection.execute("INSERT OR REPLACE INTO audit_start VALUES (1, ?, ?)", astuple(position))

    def detect_gap(self, head: ChainPosition) -> None:
        """Record a gap if records are missing before `head`, the position loaded from a snapshot or from `live.db`."""
        last = self._connection.execute("SELECT max(number) FROM audit").fetchone()[0] or 0
        last = max(last, start_of(self._connection).number)
        if last < head.number:
            self._set_gap(AuditGap(self.gap.next if self.gap else last + 1, head.number, head.hash))

    def _set_gap(self, gap: AuditGap | None) -> None:
        if gap is None:
            self._connection.execute("DELETE FROM audit_gap")
        else:
            self._connection.execute("INSERT OR REPLACE INTO audit_gap VALUES (1, ?, ?, ?)", astuple(gap))
        self.gap = gap

    def give_up_gap(self) -> None:
        """Move the start past the gap, because no node has those records any more."""
        if self.gap is not None:
            self._set_start(ChainPosition(self.gap.last, self.gap.hash))
            self._set_gap(None)

    def copy_in(self, found: AuditRange) -> int:
        """Add records of the gap from another node. Raises `Unavailable` if they do not match the local chain."""
        gap = self.gap
        if gap is None:
            return 0
        before = chain_position_at(self._connection, gap.next - 1)
        start = found.start
        if start.number > gap.last:
            self.give_up_gap()  # the other node's retention has deleted the missing records
            return 0
        if start.number < gap.next - 1 or (not found.rows and start.number < gap.last):
            raise Unavailable(
                f"another node sent records starting at {start.number + 1} instead of {gap.next}"
            )
        if before is not None and start.number == before.number and start.hash != before.hash:
            raise Unavailable(
                f"the audit log of another node differs from the one here at record {start.number}"
            )
        number, hash = start.number, start.hash
        for row in found.rows:
            number, hash = number + 1, link(hash, digest(row.record))
            if row.number != number or row.hash != hash or number > gap.last:
                raise Unavailable(
                    f"record {number} of another node's audit log does not match its hash chain"
                )
        if number == gap.last and hash != gap.hash:
            raise Unavailable(
                f"the audit log of another node does not lead to record {number} of this cluster"
            )
        if start.number >= gap.next:
            self._set_start(start)
        insert_rows(self._connection, _INSERT, list(map(astuple, found.rows)), blob=3)
        self._set_gap(AuditGap(number + 1, gap.last, gap.hash) if number < gap.last else None)
        return len(found.rows)


def start_of(connection: sqlite3.Connection) -> ChainPosition:
    """Return the position after which the chain can be verified."""
    row = connection.execute("SELECT number, hash FROM audit_start").fetchone()
    return ChainPosition(*row) if row else ChainPosition(0, START)


def chain_position_at(connection: sqlite3.Connection, number: int) -> ChainPosition | None:
    """Return the chain position at this record, or None if the record is not stored here."""
    start = start_of(connection)
    if number == start.number:
        return start
    row = connection.execute("SELECT CAST(hash AS BLOB) FROM audit WHERE number = ?", (number,)).fetchone()
    return ChainPosition(number, row[0]) if row else None


def read_range(connection: sqlite3.Connection, after: int, up_to: int, bytes_max: int) -> AuditRange:
    """Return the records from `after` (exclusive) to `up_to`, oldest first, stopping once `bytes_max` is reached."""
    start = start_of(connection)
    if after > start.number:
        start = chain_position_at(connection, after) or start
    rows: list[AuditRow] = []
    size = 0
    found = connection.execute(
        f"{_ROWS} WHERE number > ? AND number <= ? ORDER BY number", (start.number, up_to)
    )
    for columns in found:
        rows.append(AuditRow(*columns))
        size += len(rows[-1].record) + _ROW_BYTES
        if size >= bytes_max:
            found.close()
            break
    return AuditRange(start, rows)


@contextmanager
def _read_transaction(connection: sqlite3.Connection) -> Iterator[None]:
    connection.execute("BEGIN")
    try:
        yield
    finally:
        connection.execute("COMMIT")


def bounds_of(connection: sqlite3.Connection) -> tuple[int, int]:
    """Return the numbers of the start and of the last record."""
    with _read_transaction(connection):
        return _bounds(connection)


def _bounds(connection: sqlite3.Connection) -> tuple[int, int]:
    start = start_of(connection).number
    return start, max(start, connection.execute("SELECT max(number) FROM audit").fetchone()[0] or 0)


def read_lines(
    connection: sqlite3.Connection, after: int, up_to: int, count: int
) -> tuple[ChainPosition, bytes, ChainPosition]:
    """Return (start, newline-separated texts, end) for the records that follow `after` or the start.

    The texts are fetched as one value, because the thread would have to wait for the GIL for each row.
    """
    with _read_transaction(connection):
        start = start_of(connection)
        if after > start.number:
            start = chain_position_at(connection, after) or ChainPosition(after, b"")
        lines, last = connection.execute(
            "SELECT CAST(group_concat(record, char(10)) AS BLOB), max(number) FROM audit "
            "WHERE number > ? AND number <= ?",
            (start.number, min(up_to, start.number + count)),
        ).fetchone()
        return start, lines or b"", (last and chain_position_at(connection, last)) or start


def read_matching(
    connection: sqlite3.Connection,
    first: int,
    last: int,
    tenant: str | None,
    needles: Sequence[Sequence[bytes]],
    *,
    is_rising: bool,
    count: int,
) -> tuple[int, list[bytes]]:
    """Return the start, and the record texts after it that may contain one needle from each list.

    The needles in one list must share a prefix, which is the name of a field.
    """
    where = ["number >= ? AND number <= ?", *(["tenant = ?"] if tenant is not None else [])]
    values: list[str | bytes] = [tenant] if tenant is not None else []
    for any_of in needles:  # Search once for the common prefix, and compare what follows it.
        size = min(map(len, any_of))
        where.append(f"substr({_TEXT}, instr({_TEXT}, ?), {size}) IN ({', '.join('?' * len(any_of))})")
        values += [common_prefix(any_of), *(needle[:size] for needle in any_of)]
    order = "number" if is_rising else "number DESC"
    with _read_transaction(connection):
        start = start_of(connection).number
        if is_rising and first <= start:
            return start, []
        [lines] = connection.execute(
            "SELECT CAST(group_concat(record, char(10)) AS BLOB) FROM "  # noqa: S608 - our own SQL
            f"(SELECT record FROM audit WHERE {' AND '.join(where)} ORDER BY {order} LIMIT ?)",
            (max(first, start + 1), last, *values, count),
        ).fetchone()
    return start, lines.split(b"\n") if lines else []


def last_before(connection: sqlite3.Connection, ms: float) -> tuple[int, int]:
    """Return the start, and the last record before this time (or the start again). Record times never decrease."""
    with _read_transaction(connection):
        start, high = _bounds(connection)
        low = start
        while low < high:
            middle = (low + high + 1) // 2
            row = connection.execute("SELECT at FROM audit WHERE number = ?", (middle,)).fetchone()
            low, high = (middle, high) if row is None or row[0] < ms else (low, middle - 1)
    return start, low
