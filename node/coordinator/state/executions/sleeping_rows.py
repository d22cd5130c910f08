"""The rows of sleeping executions in `live.db`, and their totals by group.

Every live execution has a row in either `executions` or `sleeping`. A node loads only the first table at startup, and
reads the second on demand. Snapshots and backups contain both, because any division between them is valid.

`live.db` lags behind the state by one flush. A row of `sleeping` is therefore *outdated* while its execution is in
memory or has ended, and readers ignore such a row.
"""

from __future__ import annotations

import json
import sqlite3
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple
from weakref import WeakValueDictionary

import msgspec

from node.coordinator.engine import ExecutionSummary
from node.coordinator.state.executions.execution import Execution, decode_execution
from node.coordinator.state.executions.outline import ExecutionOutline, decode_without_history
from node.coordinator.state.executions.sleep import SleepGroup, tag_hashes
from node.coordinator.state.executions.sliced_decoding import UNSLICED_BYTES_MAX, Slices, decode_in_slices
from node.coordinator.state.store.sqlite import StoreCorrupt, StoreDamaged
from node.coordinator.state.tables import Columns, SqliteTable, SqlReader, encode
from node.errors import Unavailable

SLEEPING: Final = SqliteTable(
    "sleeping",
    "number INTEGER, id TEXT, sleep_group INTEGER, created_at REAL, due REAL, wall_due REAL, recording INTEGER, "
    "tags TEXT, row BLOB",
    home="slice",
)
"""`recording` is 0 unless it differs from `number`. `tags` is a JSON array of `tag_hashes`, or "" if there are none."""
SLEEPING_GROUPS: Final = SqliteTable(
    "sleeping_groups", "id INTEGER, executions INTEGER, held INTEGER, row BLOB", home="slice"
)
TAG_INDEX: Final = "sleeping_tags"
INDEXES: Final = """
CREATE UNIQUE INDEX IF NOT EXISTS sleeping_by_id ON sleeping (id);
CREATE INDEX IF NOT EXISTS sleeping_by_group ON sleeping (sleep_group);
CREATE INDEX IF NOT EXISTS sleeping_by_due ON sleeping (due) WHERE due > 0;
CREATE INDEX IF NOT EXISTS sleeping_by_wall_due ON sleeping (wall_due) WHERE wall_due > 0;
CREATE TABLE IF NOT EXISTS sleeping_tags (tag INTEGER, number INTEGER, PRIMARY KEY (tag, number)) WITHOUT ROWID;
CREATE TRIGGER IF NOT EXISTS sleeping_added AFTER INSERT ON sleeping WHEN new.tags <> '' BEGIN
  INSERT OR IGNORE INTO sleeping_tags SELECT value, new.number FROM json_each(new.tags); END;
CREATE TRIGGER IF NOT EXISTS sleeping_removed AFTER DELETE ON sleeping WHEN old.tags <> '' BEGIN
  DELETE FROM sleeping_tags WHERE tag IN (SELECT value FROM json_each(old.tags)) AND number = old.number; END"""
"""SQLite maintains all of these, so they are not part of a snapshot."""

_ALL: Final = "sleeping WHERE +sleep_group <= json_extract(?1, '$[0]')"
"""All groups up to an ID. A group that is created during the scan has a higher one, and was not selected."""
_IN_GROUPS: Final = (
    "sleeping INDEXED BY sleeping_by_group WHERE sleep_group IN (SELECT value FROM json_each(?1))"
)
_WITH_TAGS: Final = "sleeping_tags WHERE tag IN (SELECT value FROM json_each(?1))"
PAGE_ROWS: Final = 256
LARGE_ROW_BYTES: Final = 8 * 1024
"""The size from which the outline of a row is cached. Reading a smaller row takes only microseconds."""
OUTLINES_MAX: Final = 2048
"""The most cached outlines, about 1 KiB each. The least recently used one is dropped."""
_DECODE_ERRORS: Final = (msgspec.DecodeError, UnicodeDecodeError, TypeError)
GroupFilter = Callable[[SleepGroup], bool]
DuePosition = tuple[float, int]
"""(deadline, execution number), a position in the index of timers."""
decode_group: Final = msgspec.msgpack.Decoder(SleepGroup).decode


@dataclass(slots=True, eq=False)
class _Totals:
    """The executions and the bytes of values in a group: those that sleep, and those that have a row."""

    id: int
    group: SleepGroup
    executions: int = 0
    stored_executions: int = 0
    stored_bytes: int = 0


class SleepingEntry(NamedTuple):
    """The indexed columns of a sleeping execution."""

    number: int
    id: str
    created_at: float


class SleepingFlush:
    """The changes that one flush makes to the tables of sleeping executions."""

    def __init__(self) -> None:
        self.removed: list[int] = []
        self.rows: list[Columns] = []
        self.executions: list[tuple[Execution, _Totals, int]] = []  # with the bytes that each holds
        self.totals: dict[_Totals, None] = {}

    def group_changes(self) -> tuple[list[Columns], list[Columns]]:
        """Return (rows to write, keys to delete) for `SLEEPING_GROUPS`."""
        rows = [(t.id, t.stored_executions, t.stored_bytes, encode(t.group)) for t in self.totals]
        return [row for row in rows if row[1]], [row[:1] for row in rows if not row[1]]


class SleepingRows:
    """Reads the sleeping executions of one state, and tracks which of their rows are outdated."""

    def __init__(self) -> None:
        self._path = Path("live.db")
        self.count = 0
        self.held = 0
        """The bytes of values in the sleeping executions."""
        self.held_by_tenant: Counter[str] = Counter()
        self.by_trigger: Counter[tuple[str, str, str]] = Counter()
        """The number of sleeping executions of each trigger, by (table, tenant, name)."""
        self.damage: StoreDamaged | None = None
        """The error of a failed read. The replica must stop, because it no longer knows its state."""
        self.reader: SqlReader | None = None
        """Reads `live.db` as of the last flush. It is None after a snapshot has replaced this state."""
        self._by_group: dict[SleepGroup, _Totals] = {}
        self._by_id: dict[int, _Totals] = {}
        self._last_id = 0
        self._outdated: dict[int, tuple[_Totals, int]] = {}  # by number, with the bytes that the row holds
        self._in_use: WeakValueDictionary[str, Execution] = WeakValueDictionary()
        """The sleeping executions that some code still refers to. Reusing them gives each execution one object."""
        self._outlines: dict[str, ExecutionOutline] = {}  # A row does not change until `wake` is called.
        self.large_rows_outlined = 0
        """The number of large rows that `outline` has read. A scan lets other tasks run after each."""

    def load(self, path: Path, reader: SqlReader, groups: Iterable[Columns]) -> None:
        """Load the rows of `SLEEPING_GROUPS` from the file at `path`."""
        self._path, self.reader = path, reader
        for id, executions, held, row in groups:
            totals = _Totals(id, decode_group(row), 0, executions, held)
            self._by_group[totals.group] = self._by_id[id] = totals
            self._last_id = id
            self._add(totals, executions, held)

    def _add(self, totals: _Totals, executions: int, held: int) -> None:
        group = totals.group
        totals.executions += executions
        self.count += executions
        self.held += held
        self.held_by_tenant[group.tenant] += held
        if group.trigger is not None:
            self.by_trigger[group.trigger[0], group.tenant, group.trigger[1]] += executions

    # ---- Reading -------------------------------------------------------------------------------------------

    @property
    def group_count(self) -> int:
        """The number of groups, each of which takes memory and may have a definition of its own."""
        return len(self._by_id)

    def groups(self) -> Iterator[tuple[SleepGroup, int]]:
        """Yield each group that has sleeping executions, with their number."""
        return ((each.group, each.executions) for each in list(self._by_id.values()) if each.executions)

    def stored_bytes(self, group: SleepGroup) -> int:
        """Return the bytes of values in the rows of a group, including outdated rows."""
        return self._by_group[group].stored_bytes

    def count_where(self, groups: GroupFilter) -> int:
        """Return the number of sleeping executions in the selected groups."""
        return sum([count for group, count in self.groups() if groups(group)])

    def has(self, x: Execution) -> bool:
        """Return whether this object is a sleeping execution."""
        return self._in_use.get(x.id) is x

    def get(self, id: str) -> Execution | None:
        """Return a sleeping execution, or None if there is none with this ID. Raises `StoreDamaged`."""
        x = self._in_use.get(id)
        if x is not None or not self.count:
            return x
        for number, row in self._current_rows(id):
            x = self._in_use[id] = self._decode(number, id, row, decode_execution)
        return x

    def get_in_slices(self, id: str) -> Slices[Execution | None]:
        """Return the same as `get`, which then costs nothing while the caller refers to the execution.

        The state may change between the slices.
        """
        for number, row in self._current_rows(id) if self.count and id not in self._in_use else ():
            try:
                x = yield from decode_in_slices(row)
            except _DECODE_ERRORS:
                break  # `get` reports the damage.
            is_current = len(row) <= UNSLICED_BYTES_MAX or self._current_rows(id) == [(number, row)]
            if is_current and (x.number, x.id) == (number, id):
                return self._in_use.setdefault(id, x)
        return self.get(id)

    def outline(self, id: str, summarize: Callable[[Execution], ExecutionSummary]) -> ExecutionOutline | None:
        """Return the outline of a sleeping execution, or None. Raises `StoreDamaged`.

        `summarize` must depend only on the execution, and must not read its history (see `decode_without_history`).
        """
        if (found := self._outlines.pop(id, None)) is not None:
            self._outlines[id] = found
            return found
        for number, row in self._current_rows(id):
            x = self._decode(number, id, row, decode_without_history)
            found = ExecutionOutline.of(x, summarize(x))
            if len(row) >= LARGE_ROW_BYTES:
                self.large_rows_outlined += 1
                if len(self._outlines) >= OUTLINES_MAX:
                    del self._outlines[next(iter(self._outlines))]
                self._outlines[id] = found
        return found

    def _current_rows(self, id: str) -> list[tuple[int, bytes]]:
        """Return the number and row of a sleeping execution, or an empty list."""
        rows = self._read("SELECT number, row FROM sleeping WHERE id = ?", id)
        return [each for each in rows if each[0] not in self._outdated]

    def with_tag(self, tag: int) -> list[Execution]:
        """Return all sleeping executions that have a `tag_hash`. Use this only for a rare tag."""
        if not self.count:
            return []
        rows = self._read(
            "SELECT id FROM sleeping_tags CROSS JOIN sleeping USING (number) WHERE tag = ?", tag
        )
        return [x for (id,) in rows if (x := self.get(id)) is not None]

    def first_of(self, group: SleepGroup) -> Execution:
        """Return the oldest execution of a group that `groups` has just yielded."""
        for entry in self._entries(_IN_GROUPS, [self._by_group[group].id], 0, newest_first=False, rows=1):
            if (x := self.get(entry.id)) is not None:
                return x
        raise self._damaged("a group has fewer rows than it counts")

    def entries(
        self, groups: GroupFilter, *, tags: Sequence[int] = (), beyond: int = 0, newest_first: bool = False
    ) -> Iterator[SleepingEntry]:
        """Yield the rows of the selected groups in order of their numbers, starting after the number `beyond`.

        The rows are read in pages, so the state may change between items. If `tags` has values of `tag_hash`, the rows
        with any of them are yielded instead, whatever their group.
        """
        ids = [each.id for each in self._by_id.values() if each.executions and groups(each.group)]
        if not ids:
            return iter(())
        source, ids = (_IN_GROUPS, ids) if len(ids) < len(self._by_id) else (_ALL, [max(ids)])
        source = _WITH_TAGS if tags else source
        return self._entries(source, tags or ids, beyond, newest_first=newest_first, rows=PAGE_ROWS)

    def _entries(
        self, source: str, listed: Sequence[int], beyond: int, *, newest_first: bool, rows: int
    ) -> Iterator[SleepingEntry]:
        after, order = ("<", "DESC") if newest_first else (">", "ASC")
        query = (
            f"SELECT number, id, created_at FROM sleeping WHERE number IN (SELECT number FROM {source} "  # noqa: S608 - our own names
            f"AND number {after} ?2 ORDER BY number {order} LIMIT ?3) ORDER BY number {order}"
        )
        values = json.dumps(listed)
        while page := self._read(query, values, beyond, rows):
            yield from [SleepingEntry(*row) for row in page if row[0] not in self._outdated]
            beyond, rows = page[-1][0], PAGE_ROWS

    def timers_after(self, position: DuePosition, *, wall: bool, until: float, rows: int) -> list[Any]:
        """Return (deadline, number, ID) of the next rows in the index of a clock's timers, up to the time `until`."""
        if not self.count:
            return []
        due = "wall_due" if wall else "due"
        query = (
            f"SELECT {due}, number, id FROM sleeping INDEXED BY sleeping_by_{due} WHERE {due} > 0 "  # noqa: S608 - our own names
            f"AND ({due}, number) > (?, ?) AND {due} <= ? ORDER BY {due}, number LIMIT ?"
        )
        return self._read(query, *position, until, rows)

    def _read(self, query: str, *values: object) -> list[Any]:
        if self.reader is None:
            raise Unavailable("this node has just loaded a snapshot; try again")
        try:
            return self.reader(query, *values)
        except UnicodeEncodeError:
            return []  # A client has sent an ID that no row can have.
        except sqlite3.Error as error:
            raise self._damaged(str(error)) from error

    def _decode(self, number: int, id: str, row: bytes, decode: Callable[[bytes], Execution]) -> Execution:
        try:
            x = decode(row)
        except _DECODE_ERRORS as error:
            raise self._damaged(f"execution {id}: {error}") from error
        if (x.number, x.id) != (number, id):
            raise self._damaged(f"the row of execution {id} contains another execution")
        return x

    def _damaged(self, reason: str) -> StoreDamaged:
        self.damage = StoreCorrupt(self._path, f"a sleeping execution cannot be read ({reason})")
        return self.damage

    # ---- Waking and flushing -------------------------------------------------------------------------------

    def wake(self, x: Execution) -> None:
        """Record that a sleeping execution has returned to memory. Call this before it changes."""
        rows = self._read("SELECT sleep_group FROM sleeping WHERE number = ?", x.number)
        if not rows or rows[0][0] not in self._by_id:
            raise self._damaged(f"execution {x.id} has lost its row or its group")
        totals = self._by_id[rows[0][0]]
        del self._in_use[x.id]
        self._outlines.pop(x.id, None)
        self._outdated[x.number] = totals, x.held
        self._add(totals, -1, -x.held)

    def begin_flush(self) -> SleepingFlush:
        """Start a flush, which deletes the outdated rows."""
        flush = SleepingFlush()
        for number, (totals, held) in self._outdated.items():
            flush.removed.append(number)
            flush.totals[totals] = None
            totals.stored_executions -= 1
            totals.stored_bytes -= held
        return flush

    def add_row(
        self, flush: SleepingFlush, x: Execution, group: SleepGroup, due: Sequence[float], row: bytes
    ) -> None:
        """Add the row of an execution to a flush. It stays in memory until `end_flush`."""
        totals = self._by_group.get(group)
        if totals is None:
            self._last_id += 1
            totals = self._by_group[group] = self._by_id[self._last_id] = _Totals(self._last_id, group)
        totals.stored_executions += 1
        totals.stored_bytes += x.held
        self._outdated[x.number] = totals, x.held
        recording = 0 if x.recording == x.number else x.recording
        tags = str(tag_hashes(x)) if x.tags or x.business_key else ""
        flush.rows.append((x.number, x.id, totals.id, x.created_at, *due, recording, tags, row))
        flush.executions.append((x, totals, x.held))
        flush.totals[totals] = None

    def end_flush(self, flush: SleepingFlush, changed: dict[int, Execution]) -> list[Execution]:
        """Record that a flush is written. Return the executions that now sleep: those that have not `changed` since."""
        for number in flush.removed:
            del self._outdated[number]
        asleep = []
        for x, totals, held in flush.executions:
            if x.number in changed:
                self._outdated[x.number] = totals, held
                continue
            self._outdated.pop(x.number, None)
            self._in_use[x.id] = x
            self._add(totals, 1, held)
            asleep.append(x)
        if empty := [totals for totals in flush.totals if not totals.stored_executions]:
            for totals in empty:
                del self._by_group[totals.group], self._by_id[totals.id]
            self.held_by_tenant, self.by_trigger = +self.held_by_tenant, +self.by_trigger  # drops the zeros
        return asleep
