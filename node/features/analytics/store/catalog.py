"""The node-local `catalog.db`, which lists the valid parts and the periods that are known to be missing.

A part becomes valid with the commit that adds it, and its files are on disk before that. No execution is in two valid
parts. Only the ingester writes. Any process may read, and each read sees a consistent snapshot.
"""

from __future__ import annotations

import contextlib
import math
import secrets
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Annotated, Final, Self

import msgspec

from node.api.shared.analytics_query import DataGap
from node.coordinator.state.store.sqlite import open_database, open_reader
from node.features.analytics.schema import DAY_S, day_of
from node.features.analytics.store.coverage import TableCoverage
from node.features.analytics.store.number_set import ExecutionNumberSet
from node.features.analytics.store.parts import CATALOG_FILE, TablePart
from node.schema.json_fields import After, Internal, Timestamp

_FORMAT: Final = 1
_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS meta (name TEXT PRIMARY KEY, value);
CREATE TABLE IF NOT EXISTS parts (name TEXT PRIMARY KEY, tenant TEXT NOT NULL, day INTEGER NOT NULL, log TEXT NOT NULL,
  since REAL NOT NULL, until REAL NOT NULL, bytes INTEGER NOT NULL, executions INTEGER NOT NULL,
  number_sum INTEGER NOT NULL, checked_at REAL NOT NULL, part BLOB NOT NULL, numbers BLOB NOT NULL);
CREATE INDEX IF NOT EXISTS by_day ON parts (day);
CREATE INDEX IF NOT EXISTS by_tenant ON parts (tenant, until);
CREATE TABLE IF NOT EXISTS retired (at REAL NOT NULL, part BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS workflows (tenant TEXT, workflow TEXT, day INTEGER NOT NULL,
  PRIMARY KEY (tenant, workflow)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS retried (id TEXT PRIMARY KEY, number INTEGER NOT NULL, day INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS sealed (tenant TEXT, workflow TEXT, fact TEXT, plan BLOB, until REAL NOT NULL,
  PRIMARY KEY (tenant, workflow, fact, plan)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS gaps (since REAL NOT NULL, until REAL NOT NULL, why TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS damages (at REAL NOT NULL, file TEXT NOT NULL, since REAL NOT NULL, until REAL NOT NULL,
  day INTEGER NOT NULL, tenant TEXT NOT NULL, executions INTEGER NOT NULL, last_end REAL NOT NULL,
  is_mended INTEGER NOT NULL)"""
WANTS_HISTORY: Final = "wants_history"
WANTS_COPIES: Final = "wants_copies"
HAS_FACTS: Final = "has_facts"
REMOVALS_CHECKED: Final = "removals_checked"
COVERED_SINCE: Final = "covered_since"
DROPPED_BEFORE: Final = "dropped_before"
"""The `meta` key of a day. Earlier days were deleted to free disk space, and are not ingested again."""
INPUT_HASHES: Final = "#input_hash"
"""The name under which the table `sealed` records the removal of a workflow's input hashes. No fact can have it."""
_decode_part: Final = msgspec.msgpack.Decoder(TablePart).decode
_encode: Final = msgspec.msgpack.Encoder().encode


class DamagedFile(msgspec.Struct, frozen=True):
    """A quarantined file.

    `executions` is how many executions the tenant had on that day up to `last_end`, including those in the file.
    """

    at: Annotated[Timestamp, After("file")]
    file: str
    since: Internal[float]
    until: Internal[float]
    day: Internal[int]
    tenant: Internal[str]
    executions: Internal[int]
    last_end: Internal[float]
    is_repaired: bool = msgspec.field(name="is_mended")


class PartCatalog:
    """Reads the catalog. All methods block, and can raise sqlite3.Error."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self.connection = connection

    @classmethod
    @contextlib.contextmanager
    def read(cls, folder: Path) -> Iterator[Self]:
        """Open a snapshot of the catalog. It is empty if no catalog exists yet."""
        path = folder / CATALOG_FILE
        connection = open_reader(path) if path.exists() else None
        try:
            if connection is None or not connection.execute("PRAGMA user_version").fetchone()[0]:
                if connection is not None:
                    connection.close()
                connection = sqlite3.connect(":memory:", isolation_level=None)
                connection.executescript(_SCHEMA)
            connection.execute("BEGIN")
            yield cls(connection)
        finally:
            if connection is not None:
                connection.close()

    def parts(
        self, tenant: str | None = None, *, since: float = -math.inf, until: float = math.inf
    ) -> list[TablePart]:
        """Return the parts of one tenant, or of all, that overlap a period, oldest first."""
        tenant_filter = "TRUE" if tenant is None else "tenant = ?3"
        values = (since, until) if tenant is None else (since, until, tenant)
        return self.parts_where(f"until >= ?1 AND since <= ?2 AND {tenant_filter}", *values)

    def parts_where(self, condition: str, *values: object) -> list[TablePart]:
        """Return the parts that match a trusted SQL condition, oldest first."""
        found = self.connection.execute(f"SELECT part FROM parts WHERE {condition} ORDER BY since", values)  # noqa: S608
        return [_decode_part(row[0]) for row in found]

    def numbers_of(self, day: int) -> ExecutionNumberSet:
        """Return the numbers of the stored executions that ended on a day, for all tenants."""
        numbers = ExecutionNumberSet()
        for (encoded,) in self.connection.execute(
            "SELECT numbers FROM parts WHERE day = ? AND log = ''", (day,)
        ):
            numbers.add_encoded(encoded)
        return numbers

    def days(self) -> dict[int, tuple[int, float]]:
        """Return each day's execution count and sum of execution numbers. Both match on nodes with the same data."""
        select = "SELECT day, sum(executions), total(number_sum) FROM parts WHERE log = '' GROUP BY day"
        return {day: (count, total) for day, count, total in self.connection.execute(select)}

    def parts_with_numbers(self, day: int, after: str, limit: int) -> list[tuple[TablePart, bytes]]:
        """Return a page of a day's parts, sorted by name, each with its encoded `ExecutionNumberSet`."""
        select = (
            "SELECT part, numbers FROM parts WHERE day = ? AND log = '' AND name > ? ORDER BY name LIMIT ?"
        )
        return [
            (_decode_part(part), numbers)
            for part, numbers in self.connection.execute(select, (day, after, limit))
        ]

    def workflows(self, tenant: str | None) -> list[tuple[str, str]]:
        """Return the (tenant, workflow) pairs that may have rows."""
        select = "SELECT tenant, workflow FROM workflows WHERE ?1 IS NULL OR tenant = ?1"
        return self.connection.execute(select, (tenant,)).fetchall()

    def gaps(self) -> list[DataGap]:
        """Return the known gaps, including unrepaired files, oldest first."""
        found = [DataGap(*row) for row in self.connection.execute("SELECT * FROM gaps")]
        found += [
            DataGap(each.since, each.until, "damaged") for each in self.damages() if not each.is_repaired
        ]
        return sorted(found, key=lambda gap: gap.since)

    def damages(self) -> list[DamagedFile]:
        """Return the files that were found damaged in the last week, and all that are not repaired yet."""
        found = self.connection.execute("SELECT * FROM damages ORDER BY at")
        return [DamagedFile(*row[:-1], bool(row[-1])) for row in found]  # type: ignore[call-arg]

    def size(self) -> int:
        """Return the total size of the valid parts, in bytes."""
        return int(self.connection.execute("SELECT total(bytes) FROM parts").fetchone()[0])

    def value(self, name: str, default: float = 0.0) -> float:
        """Return a number that the ingester stored in the `meta` table."""
        found = self.connection.execute("SELECT value FROM meta WHERE name = ?", (name,)).fetchone()
        return default if found is None else float(found[0])

    def has_facts(self) -> bool:
        """Return whether a fact or an input hash was ever written on this node."""
        return bool(self.value(HAS_FACTS))

    def unchecked_removals(self) -> list[tuple[str, str, str, bytes, float]]:
        """Return (tenant, workflow, fact, plan, until) for each fact that release 0.22.0 removed from a workflow."""
        select = "SELECT tenant, workflow, fact, plan, until FROM sealed WHERE fact <> ?"
        if self.value(REMOVALS_CHECKED):
            return []
        return self.connection.execute(select, (INPUT_HASHES,)).fetchall()

    def suspended_removals(self) -> dict[tuple[str, str, str, bytes], float]:
        """Return the time of each suspended removal by (tenant, workflow, fact, plan). The table stores it negated."""
        select = "SELECT tenant, workflow, fact, plan, -until FROM sealed WHERE until < 0"
        return {row[:4]: row[4] for row in self.connection.execute(select)}

    def extent(self) -> tuple[int, float | None]:
        """Return the execution count and the earliest end time, excluding imported logs."""
        select = "SELECT total(executions), min(since) FROM parts WHERE log = ''"
        count, since = self.connection.execute(select).fetchone()
        return int(count), since

    def first_day(self, now: float, keep_s: float) -> int:
        """Return the earliest day that is retained."""
        return int(max(day_of(now - keep_s), self.value(DROPPED_BEFORE, -math.inf)))

    def coverage(self, now: float, keep_s: float) -> TableCoverage:
        """Return the period that this node covers, and its gaps."""
        since = max(self.value(COVERED_SINCE, math.inf), day_of(now - keep_s) * DAY_S)
        return TableCoverage(since, tuple(self.gaps()))

    def cluster_id(self) -> str:
        """Return the ID of the cluster that the executions belong to, or "" before the first ingestion."""
        found = self.connection.execute("SELECT value FROM meta WHERE name = 'cluster'").fetchone()
        return "" if found is None else str(found[0])


class WritablePartCatalog(PartCatalog):
    """Reads and writes the catalog. Make changes inside `transaction`."""

    def __init__(self, folder: Path) -> None:
        """Open or create the catalog. Raises StoreDamaged or sqlite3.Error."""
        super().__init__(open_database(folder / CATALOG_FILE, _SCHEMA, version=_FORMAT))

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        """Commit the block's changes durably, or roll all of them back."""
        self.connection.execute("BEGIN IMMEDIATE")
        try:
            yield
            self.connection.execute("COMMIT")
        finally:
            if self.connection.in_transaction:
                self.connection.execute("ROLLBACK")

    def put(self, name: str, value: float | str) -> None:
        """Store a value in the `meta` table."""
        self.connection.execute("INSERT OR REPLACE INTO meta VALUES (?, ?)", (name, value))

    def request_copies(self) -> None:
        """Record that other voters may have data that is missing here. Each request gets a new ID."""
        self.put(WANTS_COPIES, 1 + secrets.randbits(52))

    def extend_coverage(self, since: float) -> None:
        """Move the start of the covered period back to `since`, if that is earlier."""
        if since < self.value(COVERED_SINCE, math.inf):
            self.put(COVERED_SINCE, since)

    def add(self, part: TablePart, numbers: ExecutionNumberSet, workflows: Iterable[str], now: float) -> None:
        """Register a part whose files are already on disk."""
        where = (part.name, part.tenant, part.day, part.log, part.since, part.until)
        row = (*where, part.bytes, part.executions, part.number_sum, now, _encode(part), numbers.encoded())
        self.connection.execute("INSERT INTO parts VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", row)
        self.connection.executemany(
            "INSERT INTO workflows VALUES (?, ?, ?) "
            "ON CONFLICT (tenant, workflow) DO UPDATE SET day = max(day, excluded.day)",
            [(part.tenant, workflow, 1 << 40 if part.log else part.day) for workflow in workflows],
        )

    def retire(self, parts: Sequence[TablePart], now: float) -> None:
        """Invalidate parts. Their files remain for queries that are still reading them."""
        self.connection.executemany("DELETE FROM parts WHERE name = ?", [(part.name,) for part in parts])
        self.connection.executemany(
            "INSERT INTO retired VALUES (?, ?)", [(now, _encode(each)) for each in parts]
        )

    def retired(self, before: float = math.inf) -> list[tuple[int, TablePart]]:
        """Return (rowid, part) for the parts that were retired before a time."""
        found = self.connection.execute("SELECT rowid, part FROM retired WHERE at < ?", (before,))
        return [(row, _decode_part(encoded)) for row, encoded in found]

    def add_gap(self, gap: DataGap) -> None:
        """Record a gap, merging it with adjacent gaps that have the same cause."""
        touching = "FROM gaps WHERE why = ?3 AND until >= ?1 - 60 AND since <= ?2 + 60"
        values = (gap.since, gap.until, gap.why)
        known = self.connection.execute(f"SELECT since, until {touching}", values).fetchall()
        self.connection.execute(f"DELETE {touching}", values)
        ends = [gap.since, gap.until, *(end for row in known for end in row)]
        self.connection.execute("INSERT INTO gaps VALUES (?, ?, ?)", (min(ends), max(ends), gap.why))
