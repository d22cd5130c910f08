"""The records of the audit log in `history.db`, and what is cut off or missing of them.

The chain's head is in the replicated state; the records come with each flush, in the transaction that writes ended
executions. Three places matter:

    start   behind which record the chain can be followed here: what was before is in segments (audit_segments.py), is
            cut by retention, or was never here
    gap     records that came with a snapshot's entries, and are copied from another node, oldest first
    head    the last record; the state knows its hash

Each copied record must fit the chain, so a node cannot be given a wrong past.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from os.path import commonprefix
from typing import Final

from msgspec import Struct
from msgspec.structs import astuple

from node.coordinator.state.audit.audit_chain import START, AuditRow, digest, link
from node.coordinator.state.store.sqlite import insert_rows
from node.errors import Unavailable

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
    "SELECT number, at, tenant, CAST(record AS BLOB), CAST(hash AS BLOB) FROM audit"  # whoever wrote them
)
_TEXT: Final = "CAST(record AS BLOB)"
_INSERT: Final = "INSERT OR REPLACE INTO audit VALUES {}"
_ROW_BYTES: Final = 100  # of a row without its record
_RETENTION_ROWS_MIN: Final = (
    2_000  # rows that retention may remove with one flush; or twice as many as it adds
)
_RELEASED_MAX: Final = 5_000  # rows that go in one transaction: some 15 ms, for which a flush may wait
_FREE_PAGES_MAX: Final = 128_000  # 500 MB: what the next segment does not need again goes back to the disk


class ChainPosition(Struct, array_like=True, frozen=True):
    """The chain had this hash at this record."""

    number: int
    hash: bytes


class AuditGap(Struct, frozen=True):
    """Records `next` to `last` are not here; `hash` is that of the last."""

    next: int
    last: int
    hash: bytes


class AuditRange(Struct, array_like=True, frozen=True):
    """Records behind `start`, oldest first. `start` is later than asked for where the older ones were cut off."""

    start: ChainPosition
    rows: list[AuditRow]


class AuditStore:
    """The writing side: within the transactions and the thread of HistoryStore."""

    def __init__(self, connection: sqlite3.Connection, *, keep_s: float, keep_count_max: int) -> None:
        self._connection = connection
        self._keep_ms = keep_s * 1000
        self._keep_count_max = keep_count_max
        self.gap: AuditGap | None = None
        """What is missing; None: nothing."""
        self.reload()

    def reload(self) -> None:
        """Read the place of the gap again, after a transaction that was rolled back."""
        row = self._connection.execute("SELECT next, last, hash FROM audit_gap").fetchone()
        self.gap = AuditGap(*row) if row else None

    def write(self, rows: list[AuditRow], now: float) -> None:
        """Add records, and cut off old ones. Equal rows may come again, after a restart."""
        insert_rows(self._connection, _INSERT, list(map(astuple, rows)), blob=3)
        if self.gap is None:
            self._apply_retention(now * 1000 - self._keep_ms, max(_RETENTION_ROWS_MIN, 2 * len(rows)))

    def _apply_retention(self, before_ms: float, count_max: int) -> None:
        """Retention, a bounded piece of it. One look at the oldest row decides whether the others are looked at."""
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
        """The records up to here are in segments: the start moves, and some of their rows go. False: more are left."""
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
        """The state is at `head`, by a snapshot or from live.db: what is not here of the log before it is a gap."""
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
        """Nobody has these records any more: the chain can be followed from behind them."""
        if self.gap is not None:
            self._set_start(ChainPosition(self.gap.last, self.gap.hash))
            self._set_gap(None)

    def copy_in(self, found: AuditRange) -> int:
        """Add what another node has of the gap, if it fits the chain here. Raises Unavailable when it does not."""
        gap = self.gap
        if gap is None:
            return 0
        before = chain_position_at(self._connection, gap.next - 1)
        start = found.start
        if start.number > gap.last:
            self.give_up_gap()  # retention has cut there what is missing here
            return 0
        if start.number < gap.next - 1 or (not found.rows and start.number < gap.last):
            raise Unavailable(f"another node sent records from {start.number + 1}, not from {gap.next} on")
        if before is not None and start.number == before.number and start.hash != before.hash:
            raise Unavailable(
                f"the audit log of another node differs from the one here at record {start.number}"
            )
        number, hash = start.number, start.hash
        for row in found.rows:
            number, hash = number + 1, link(hash, digest(row.record))
            if row.number != number or row.hash != hash or number > gap.last:
                raise Unavailable(f"record {number} of another node's audit log does not fit its chain")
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
    """Behind which record the chain can be followed."""
    row = connection.execute("SELECT number, hash FROM audit_start").fetchone()
    return ChainPosition(*row) if row else ChainPosition(0, START)


def chain_position_at(connection: sqlite3.Connection, number: int) -> ChainPosition | None:
    """The chain at this record; None when that is not here."""
    start = start_of(connection)
    if number == start.number:
        return start
    row = connection.execute("SELECT CAST(hash AS BLOB) FROM audit WHERE number = ?", (number,)).fetchone()
    return ChainPosition(number, row[0]) if row else None


def read_range(connection: sqlite3.Connection, after: int, up_to: int, bytes_max: int) -> AuditRange:
    """Records behind `after` up to `up_to`, oldest first; ends once it has `bytes_max` bytes."""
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
    """(the start, the last record)"""
    with _read_transaction(connection):
        return _bounds(connection)


def _bounds(connection: sqlite3.Connection) -> tuple[int, int]:
    start = start_of(connection).number
    return start, max(start, connection.execute("SELECT max(number) FROM audit").fetchone()[0] or 0)


def read_lines(
    connection: sqlite3.Connection, after: int, up_to: int, count: int
) -> tuple[ChainPosition, bytes, ChainPosition]:
    """(start, texts with line feeds between them, end) of records behind `after`, or behind the start.

    One value, not rows: for each of those the thread would have to wait for the interpreter."""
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
    """(the start, texts behind it that may have one of each list of needles). Several begin with a field's name."""
    where = ["number >= ? AND number <= ?", *(["tenant = ?"] if tenant is not None else [])]
    values: list[str | bytes] = [tenant] if tenant is not None else []
    for any_of in needles:  # one look at the text, however many they are: what follows their common beginning
        size = min(map(len, any_of))
        where.append(f"substr({_TEXT}, instr({_TEXT}, ?), {size}) IN ({', '.join('?' * len(any_of))})")
        values += [commonprefix(list(any_of)), *(needle[:size] for needle in any_of)]  # noqa: RUF071 - no paths
    order = "number" if is_rising else "number DESC"
    with _read_transaction(connection):
        start = start_of(connection).number
        if is_rising and first <= start:
            return start, []
        [lines] = connection.execute(
            "SELECT CAST(group_concat(record, char(10)) AS BLOB) FROM "  # noqa: S608 - our own words
            f"(SELECT record FROM audit WHERE {' AND '.join(where)} ORDER BY {order} LIMIT ?)",
            (max(first, start + 1), last, *values, count),
        ).fetchone()
    return start, lines.split(b"\n") if lines else []


def last_before(connection: sqlite3.Connection, ms: float) -> tuple[int, int]:
    """(the start, the last record before this time, or the start): times never fall."""
    with _read_transaction(connection):
        start, high = _bounds(connection)
        low = start
        while low < high:
            middle = (low + high + 1) // 2
            row = connection.execute("SELECT at FROM audit WHERE number = ?", (middle,)).fetchone()
            low, high = (middle, high) if row is None or row[0] < ms else (low, middle - 1)
    return start, low
