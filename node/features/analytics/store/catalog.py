"""`catalog.db`: which parts are valid, and what is known to be missing. Its rows belong to this node.

A part counts from the commit that names it; files are on disk before. No execution is in two valid parts. The keeper
alone writes; anybody reads, each read being of one moment.
"""

from __future__ import annotations

import contextlib
import math
import secrets
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final, Self

import msgspec

from node.analytics_query import DataGap
from node.coordinator.state.store.sqlite import open_database, open_reader
from node.features.analytics.schema import DAY_S, day_of
from node.features.analytics.store.coverage import TableCoverage
from node.features.analytics.store.number_set import ExecutionNumberSet
from node.features.analytics.store.parts import CATALOG_FILE, TablePart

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
"""Names of values. The last is a day: earlier ones have had to make room, and are not taken again."""
INPUT_HASHES: Final = "#input_hash"
"""The name under which the table `sealed` records the removal of a workflow's input hashes. No fact can have it."""
_decode_part: Final = msgspec.msgpack.Decoder(TablePart).decode
_encode: Final = msgspec.msgpack.Encoder().encode


class DamagedFile(msgspec.Struct, frozen=True):
    """A file that was set aside. `executions`: how many its day had of the tenant with it, up to `last_end`."""

    at: float
    file: str
    since: float
    until: float
    day: int
    tenant: str
    executions: int
    last_end: float
    is_repaired: bool = msgspec.field(name="is_mended")


class PartCatalog:
    """The reading side. Its methods block, and raise sqlite3.Error."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self.connection = connection

    @classmethod
    @contextlib.contextmanager
    def read(cls, folder: Path) -> Iterator[Self]:
        """As it is now; empty where there is none yet."""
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
        """Of a tenant, or of all, that may have executions which ended in this time; oldest first."""
        tenant_filter = "TRUE" if tenant is None else "tenant = ?3"
        values = (since, until) if tenant is None else (since, until, tenant)
        return self.parts_where(f"until >= ?1 AND since <= ?2 AND {tenant_filter}", *values)

    def parts_where(self, condition: str, *values: object) -> list[TablePart]:
        """By a condition of our own."""
        found = self.connection.execute(f"SELECT part FROM parts WHERE {condition} ORDER BY since", values)  # noqa: S608
        return [_decode_part(row[0]) for row in found]

    def numbers_of(self, day: int) -> ExecutionNumberSet:
        """Of the executions of all tenants that ended on a day, and are here."""
        numbers = ExecutionNumberSet()
        for (encoded,) in self.connection.execute(
            "SELECT numbers FROM parts WHERE day = ? AND log = ''", (day,)
        ):
            numbers.add_encoded(encoded)
        return numbers

    def days(self) -> dict[int, tuple[int, float]]:
        """By day: how many executions, and the sum of their numbers. Nodes that have the same of it agree in both."""
        select = "SELECT day, sum(executions), total(number_sum) FROM parts WHERE log = '' GROUP BY day"
        return {day: (count, total) for day, count, total in self.connection.execute(select)}

    def parts_with_numbers(self, day: int, after: str, limit: int) -> list[tuple[TablePart, bytes]]:
        """Some of a day, in order of names, each with its encoded Numbers."""
        select = (
            "SELECT part, numbers FROM parts WHERE day = ? AND log = '' AND name > ? ORDER BY name LIMIT ?"
        )
        return [
            (_decode_part(part), numbers)
            for part, numbers in self.connection.execute(select, (day, after, limit))
        ]

    def workflows(self, tenant: str | None) -> list[tuple[str, str]]:
        """(tenant, workflow) of all that may have rows."""
        select = "SELECT tenant, workflow FROM workflows WHERE ?1 IS NULL OR tenant = ?1"
        return self.connection.execute(select, (tenant,)).fetchall()

    def gaps(self) -> list[DataGap]:
        """Oldest first."""
        found = [DataGap(*row) for row in self.connection.execute("SELECT * FROM gaps")]
        found += [
            DataGap(each.since, each.until, "damaged") for each in self.damages() if not each.is_repaired
        ]
        return sorted(found, key=lambda gap: gap.since)

    def damages(self) -> list[DamagedFile]:
        """Those of the last week, and those that are not mended."""
        found = self.connection.execute("SELECT * FROM damages ORDER BY at")
        return [DamagedFile(*row[:-1], bool(row[-1])) for row in found]  # type: ignore[call-arg]

    def size(self) -> int:
        """Bytes of all valid parts."""
        return int(self.connection.execute("SELECT total(bytes) FROM parts").fetchone()[0])

    def value(self, name: str, default: float = 0.0) -> float:
        """A number that the keeper has put down."""
        found = self.connection.execute("SELECT value FROM meta WHERE name = ?", (name,)).fetchone()
        return default if found is None else float(found[0])

    def has_facts(self) -> bool:
        """Was any ever written here, or a hash of an input?"""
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
        """(executions, the first end), without imported logs."""
        select = "SELECT total(executions), min(since) FROM parts WHERE log = ''"
        count, since = self.connection.execute(select).fetchone()
        return int(count), since

    def first_day(self, now: float, keep_s: float) -> int:
        """Of those that are kept."""
        return int(max(day_of(now - keep_s), self.value(DROPPED_BEFORE, -math.inf)))

    def coverage(self, now: float, keep_s: float) -> TableCoverage:
        """See Coverage."""
        since = max(self.value(COVERED_SINCE, math.inf), day_of(now - keep_s) * DAY_S)
        return TableCoverage(since, tuple(self.gaps()))

    def cluster_id(self) -> str:
        """Whose executions these are; "": nothing was taken over yet."""
        found = self.connection.execute("SELECT value FROM meta WHERE name = 'cluster'").fetchone()
        return "" if found is None else str(found[0])


class WritablePartCatalog(PartCatalog):
    """The writing side. What changes something is called within `changing`."""

    def __init__(self, folder: Path) -> None:
        """Raises StoreDamaged too."""
        super().__init__(open_database(folder / CATALOG_FILE, _SCHEMA, version=_FORMAT))

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        """All of it, on disk, or nothing."""
        self.connection.execute("BEGIN IMMEDIATE")
        try:
            yield
            self.connection.execute("COMMIT")
        finally:
            if self.connection.in_transaction:
                self.connection.execute("ROLLBACK")

    def put(self, name: str, value: float | str) -> None:
        """See `value`."""
        self.connection.execute("INSERT OR REPLACE INTO meta VALUES (?, ?)", (name, value))

    def request_copies(self) -> None:
        """Record that other voters may have data that is missing here. Each request gets a new ID."""
        self.put(WANTS_COPIES, 1 + secrets.randbits(52))

    def extend_coverage(self, since: float) -> None:
        """See `coverage`."""
        if since < self.value(COVERED_SINCE, math.inf):
            self.put(COVERED_SINCE, since)

    def add(self, part: TablePart, numbers: ExecutionNumberSet, workflows: Iterable[str], now: float) -> None:
        """Its files are on disk."""
        where = (part.name, part.tenant, part.day, part.log, part.since, part.until)
        row = (*where, part.bytes, part.executions, part.number_sum, now, _encode(part), numbers.encoded())
        self.connection.execute("INSERT INTO parts VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", row)
        self.connection.executemany(
            "INSERT INTO workflows VALUES (?, ?, ?) ON CONFLICT DO UPDATE SET day = max(day, excluded.day)",
            [(part.tenant, workflow, 1 << 40 if part.log else part.day) for workflow in workflows],
        )

    def retire(self, parts: Sequence[TablePart], now: float) -> None:
        """They count no more. Their files stay for those who are reading them."""
        self.connection.executemany("DELETE FROM parts WHERE name = ?", [(part.name,) for part in parts])
        self.connection.executemany(
            "INSERT INTO retired VALUES (?, ?)", [(now, _encode(each)) for each in parts]
        )

    def retired(self, before: float = math.inf) -> list[tuple[int, TablePart]]:
        """(row, part)."""
        found = self.connection.execute("SELECT rowid, part FROM retired WHERE at < ?", (before,))
        return [(row, _decode_part(encoded)) for row, encoded in found]

    def add_gap(self, gap: DataGap) -> None:
        """Gaps of one kind that touch become one."""
        touching = "FROM gaps WHERE why = ?3 AND until >= ?1 - 60 AND since <= ?2 + 60"
        values = (gap.since, gap.until, gap.why)
        known = self.connection.execute(f"SELECT since, until {touching}", values).fetchall()
        self.connection.execute(f"DELETE {touching}", values)
        ends = [gap.since, gap.until, *(end for row in known for end in row)]
        self.connection.execute("INSERT INTO gaps VALUES (?, ?, ?)", (min(ends), max(ends), gap.why))
