"""Stores step log lines in `logs.db`, by execution and in order of arrival.

Methods block, and only one thread may call them at a time. There are three limits:

- An execution can have `execution_bytes_max` of lines. A final line then says that the rest is dropped.
- All executions together can have `bytes_max`.
- An execution's lines expire `keep_s` after the last one was written.

An execution's lines are evicted together, and the least recently written execution goes first. An execution under legal
hold becomes **exempt** instead: its `newest` is set to 0, and its bytes no longer count.
"""

from __future__ import annotations

import sqlite3
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Final

import msgspec

from node.coordinator.state.store.sqlite import naming_damage, open_database
from node.coordinator.state.store.vacuum import empty_wal, rebuild
from node.features.executions.step_logs.lines import (
    REFUSALS_SUFFIX,
    STREAM_SUFFIX,
    MovedStepLogs,
    StepLine,
    StepLogCoverage,
    StepLogPage,
    StepLogReadRequest,
    StepLogReadResult,
    execution_of,
)
from node.values.classified_format import key_scopes_in_text
from thaiyyal.contract.emitted_values import EMIT

FILE_NAME: Final = "logs.db"
_FORMAT: Final = 1
_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS executions (id TEXT PRIMARY KEY, bytes INTEGER NOT NULL, newest REAL NOT NULL) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS by_age ON executions (newest);
CREATE TABLE IF NOT EXISTS lines (row INTEGER PRIMARY KEY, execution TEXT NOT NULL, node TEXT NOT NULL,
  number INTEGER NOT NULL, line BLOB NOT NULL, UNIQUE (node, number));
CREATE INDEX IF NOT EXISTS by_execution ON lines (execution, row);
CREATE TABLE IF NOT EXISTS to_overwrite (one INTEGER PRIMARY KEY);
CREATE TABLE IF NOT EXISTS coverage (one INTEGER PRIMARY KEY, row BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS reclassified (id TEXT PRIMARY KEY) WITHOUT ROWID
"""
LINE_BYTES: Final = 150
"""The storage overhead of a line beyond its text, including its index entries."""
_EVICTIONS_PER_WRITE_MAX: Final = 50
"""The most executions that one write evicts (about 10 ms). One write can add about as many."""

_ARRIVED_TENANTS_MAX: Final = 256
"""The most tenants in `StepLogCoverage.arrived`. The old logs of earlier ones are reported as possibly incomplete."""

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(StepLine).decode


@dataclass(frozen=True, slots=True, kw_only=True)
class StepLogSettings:
    """Limits of step logs. The limit for one attempt is the worker's `log_bytes_per_attempt_max`."""

    execution_bytes_max: int = 1024 * 1024
    """Maximum size of one execution's step logs, sized to fit one API response. Further lines are dropped."""
    refusal_bytes_max: int = 32 * 1024
    """Additional log space per execution for denied step actions, enough for a few hundred. Further entries are
    dropped."""
    bytes_max: int = 1024 * 1024 * 1024
    """Maximum size of all step logs on each voter's disk. The logs of the oldest executions are deleted first."""
    keep_s: float = 30 * 86_400.0
    """Time for which step logs are retained, or `history_keep_s` if that is longer."""
    outbox_bytes_max: int = 8 * 1024 * 1024
    """Maximum size of log lines waiting to be sent to the leader, for example during an election. Further lines are
    dropped and counted."""
    send_interval_s: float = 0.2
    """Interval at which log lines are sent in batches. Readers see lines promptly, and a verbose step costs five calls
    per second."""


class StepLogStore:
    """The SQLite database of step logs on one node."""

    def __init__(self, path: Path, settings: StepLogSettings) -> None:
        """Open or create the database. Raises `sqlite3.Error` or `StoreDamaged`."""
        self._settings = settings
        self._path = path
        is_new = not path.exists()
        self._connection = open_database(path, _SCHEMA, version=_FORMAT)
        self._connection.execute("PRAGMA synchronous=NORMAL")  # Step logs have no durability guarantee.
        self._exempt_cursor = ""  # Exempt executions are rechecked round-robin.
        with naming_damage(path):
            total = self._connection.execute("SELECT coalesce(sum(bytes), 0) FROM executions").fetchone()
        self.bytes: int = total[0]
        if is_new:
            self.set_coverage(StepLogCoverage(since=inf))

    def coverage(self) -> StepLogCoverage:
        """Return the period for which this store has all lines. A file from an earlier release counts as complete."""
        row = self._connection.execute("SELECT row FROM coverage").fetchone()
        return msgspec.msgpack.decode(row[0], type=StepLogCoverage) if row else StepLogCoverage()

    def set_coverage(self, coverage: StepLogCoverage) -> None:
        """Store the period for which this store has all lines."""
        self._connection.execute("INSERT OR REPLACE INTO coverage VALUES (1, ?)", (_encode(coverage),))

    def start_coverage(self, now: float) -> None:
        """Record that this store receives all lines from now on, unless it has received them before."""
        if self.coverage().since == inf:
            self.set_coverage(StepLogCoverage(since=now))

    def restore(self, lines: Sequence[StepLine]) -> None:
        """Add lines from a backup with their original age. Nothing is deleted, because legal holds may apply."""
        with self._transaction():
            for line in lines:
                self._add(line, line.time)

    def add_moved(self, moved: MovedStepLogs, now: float) -> None:
        """Add step logs from another partition, as if they came from a backup."""
        self.restore(moved.lines)
        self.restore_reclassified(moved.reclassified, now)
        if moved.covered is not None:
            coverage = self.coverage()
            others = [each for each in coverage.arrived.items() if each[0] != moved.tenant]
            arrived = dict([*others, (moved.tenant, moved.covered)][-_ARRIVED_TENANTS_MAX:])
            self.set_coverage(msgspec.structs.replace(coverage, arrived=arrived))

    def executions_after(self, after: str, limit: int) -> list[str]:
        """Return the next keys under which lines are stored."""
        query = "SELECT id FROM executions WHERE id > ? ORDER BY id LIMIT ?"
        return [id for (id,) in self._connection.execute(query, (after, limit))]

    def erase(self, ids: Sequence[str]) -> None:
        """Delete the lines of these executions. The next `overwrite` removes their bytes from the file."""
        with self._transaction():
            for id in ids:
                self._delete(id)
            self._connection.execute("INSERT OR IGNORE INTO to_overwrite VALUES (1)")

    def page(self, after: int, bytes_max: int) -> StepLogPage:
        """Return the next lines of all executions after a row, about `bytes_max` of them."""
        lines: list[StepLine] = []
        with closing(
            self._connection.execute("SELECT row, line FROM lines WHERE row > ? ORDER BY row", (after,))
        ) as rows:
            while bytes_max > 0 and (row := rows.fetchone()):
                after, bytes_max = row[0], bytes_max - len(row[1])
                lines.append(_decode(row[1]))
        (last_row,) = self._connection.execute("SELECT coalesce(max(row), 0) FROM lines").fetchone()
        return StepLogPage(lines, after, last_row, self.coverage())

    def missing_lines(self, lines: Sequence[StepLine]) -> list[StepLine]:
        """Return the lines that this store does not have, except for those that its scrub would have deleted."""
        find = "SELECT 1 FROM lines WHERE node = ? AND number = ?"
        return [
            line
            for line in lines
            if not self._connection.execute(find, (line.node, line.number)).fetchone()
            and (not self._is_reclassified(line.execution_id) or key_scopes_in_text(line.text))
        ]

    def reclassified(self, after: str, limit: int) -> list[str]:
        """Return the next IDs of the executions whose lines were deleted because their data was classified."""
        query = "SELECT id FROM reclassified WHERE id > ? ORDER BY id LIMIT ?"
        return [id for (id,) in self._connection.execute(query, (after, limit))]

    def restore_reclassified(self, ids: Sequence[str], now: float) -> None:
        """Add the result of `reclassified` from a backup. Retention removes each ID along with its execution."""
        with self._transaction():
            for id in ids:
                self._connection.execute("INSERT OR IGNORE INTO reclassified VALUES (?)", (id,))
                self._connection.execute("INSERT OR IGNORE INTO executions VALUES (?, 0, ?)", (id, now))

    def _is_reclassified(self, id: str) -> bool:
        return (
            self._connection.execute("SELECT 1 FROM reclassified WHERE id = ?", (id,)).fetchone() is not None
        )

    def close(self) -> None:
        self._connection.close()

    def add(self, lines: Sequence[StepLine], now: float) -> None:
        """Add the new lines and evict old executions, in one transaction. Raises `sqlite3.Error`."""
        with self._transaction():
            for line in lines:
                self._add(line, now)
            for execution_id in self._eviction_candidates(now, after=-1.0):
                self._evict(execution_id)

    def add_without_evicting(self, lines: Sequence[StepLine], now: float) -> list[str]:
        """Add the new lines, and return the candidates for `evict_except`, including some exempt ones to recheck."""
        with self._transaction():
            for line in lines:
                self._add(line, now)
        exempt_rows = self._connection.execute(
            "SELECT id FROM executions WHERE newest = 0 AND id > ? ORDER BY id LIMIT ?",
            (self._exempt_cursor, _EVICTIONS_PER_WRITE_MAX),
        ).fetchall()
        self._exempt_cursor = exempt_rows[-1][0] if len(exempt_rows) == _EVICTIONS_PER_WRITE_MAX else ""
        return [id for (id,) in exempt_rows] + self._eviction_candidates(now, after=0.0)

    def evict_except(self, candidates: Sequence[str], exempt: Collection[str]) -> None:
        """Evict the candidates in one transaction, but retain those in `exempt`. Raises `sqlite3.Error`."""
        with self._transaction():
            for id in candidates:
                if execution_of(id) in exempt:
                    self.bytes -= self._bytes_of(id)
                    self._connection.execute(
                        "UPDATE executions SET bytes = 0, newest = 0 WHERE id = ? AND newest > 0", (id,)
                    )
                else:
                    self._evict(id)

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        connection = self._connection
        before = self.bytes
        connection.execute("BEGIN IMMEDIATE")
        try:
            yield
            connection.execute("COMMIT")
        except BaseException:
            self.bytes = before
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            raise

    def _add(self, line: StepLine, now: float) -> None:
        connection, limit = self._connection, self._settings.execution_bytes_max
        if line.execution_id.endswith(REFUSALS_SUFFIX):
            limit = self._settings.refusal_bytes_max
        elif line.execution_id.endswith(STREAM_SUFFIX):
            limit = sys.maxsize  # The leader limits a stream, so that all voters agree on its end.
        used = self._bytes_of(line.execution_id)
        if used >= limit:
            return
        size = len(line.text) + LINE_BYTES
        if used + size >= limit:
            text = "… (this execution prints too much; the rest is dropped)"
            line, size = msgspec.structs.replace(line, text=text, stream="stderr", fields={}), limit - used
        added = connection.execute(
            "INSERT OR IGNORE INTO lines (execution, node, number, line) VALUES (?, ?, ?, ?)",
            (line.execution_id, line.node, line.number, _encode(line)),
        )
        if not added.rowcount:
            return
        self.bytes += size
        connection.execute(
            "INSERT INTO executions VALUES (?, ?, ?) ON CONFLICT (id) "
            "DO UPDATE SET bytes = bytes + excluded.bytes, newest = max(newest, excluded.newest)",
            (line.execution_id, size, now),
        )

    def _bytes_of(self, execution_id: str) -> int:
        row = self._connection.execute(
            "SELECT bytes FROM executions WHERE id = ?", (execution_id,)
        ).fetchone()
        return row[0] if row else 0

    def _eviction_candidates(self, now: float, *, after: float) -> list[str]:
        """Return the executions to evict because of age or total size, among those with `newest` above `after`."""
        settings, remaining = self._settings, self.bytes
        oldest = self._connection.execute(
            "SELECT id, bytes, newest FROM executions WHERE newest > ? ORDER BY newest LIMIT ?",
            (after, _EVICTIONS_PER_WRITE_MAX),
        ).fetchall()
        candidates = []
        for execution_id, size, newest in oldest:
            if remaining <= settings.bytes_max and newest >= now - settings.keep_s:
                break
            candidates.append(execution_id)
            remaining -= size
        return candidates

    def _evict(self, execution_id: str) -> None:
        newest = self._connection.execute(
            "SELECT line FROM lines WHERE execution = ? ORDER BY row DESC LIMIT 1", (execution_id,)
        ).fetchone()
        coverage = self.coverage()
        if newest and (at := _decode(newest[0]).time) > coverage.deleted_until:
            self.set_coverage(msgspec.structs.replace(coverage, deleted_until=at))
        self._delete(execution_id)

    def _delete(self, execution_id: str) -> None:
        self.bytes -= self._bytes_of(execution_id)
        self._connection.execute("DELETE FROM reclassified WHERE id = ?", (execution_id,))
        self._connection.execute("DELETE FROM lines WHERE execution = ?", (execution_id,))
        self._connection.execute("DELETE FROM executions WHERE id = ?", (execution_id,))

    def drop_unencrypted(self, reencrypted: Mapping[str, float]) -> None:
        """Delete the lines of executions that were re-encrypted at the given times.

        Only the lines that a retry has printed since then, encrypted with the execution's keys, remain.
        """
        with self._transaction():
            for id, at in reencrypted.items():
                for key in (id, id + REFUSALS_SUFFIX, id + STREAM_SUFFIX):
                    for line in self.read(StepLogReadRequest(key)).lines:
                        has_content = line.stream == EMIT or not key.endswith(STREAM_SUFFIX)
                        if has_content and (line.time <= at or not key_scopes_in_text(line.text)):
                            self._drop(line)

    def _drop(self, line: StepLine) -> None:
        connection, size = (
            self._connection,
            min(len(line.text) + LINE_BYTES, self._bytes_of(line.execution_id)),
        )
        connection.execute("DELETE FROM lines WHERE node = ? AND number = ?", (line.node, line.number))
        connection.execute("UPDATE executions SET bytes = bytes - ? WHERE id = ?", (size, line.execution_id))
        connection.execute("INSERT OR IGNORE INTO to_overwrite VALUES (1)")
        connection.execute("INSERT OR IGNORE INTO reclassified VALUES (?)", (line.execution_id,))
        self.bytes -= size

    def overwrite(self) -> None:
        """Rewrite the file, so that no byte of the lines that `drop_unencrypted` has deleted remains.

        Raises `StorageFull`, `OSError` or `sqlite3.Error`.
        """
        if self._connection.execute("SELECT 1 FROM to_overwrite").fetchone():
            rebuild(self._connection, self._path, lambda: False)
            if not empty_wal(self._connection, self._path):
                raise sqlite3.OperationalError("another program is reading it")
            self._connection.execute("DELETE FROM to_overwrite")

    def read(self, request: StepLogReadRequest) -> StepLogReadResult:
        """Return the requested lines in order of arrival."""
        rows = self._connection.execute(
            "SELECT row, line FROM lines WHERE execution = ? AND row > ? ORDER BY row",
            (request.execution_id, request.after),
        ).fetchall()
        lines, last_row = [_decode(line) for _, line in rows], rows[-1][0] if rows else request.after
        return StepLogReadResult(
            lines, last_row, self.coverage(), self._is_reclassified(request.execution_id)
        )
