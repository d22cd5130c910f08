"""Tracks the executions in `history.db` that analytics has not ingested yet.

Retention exempts them up to twice its limits. Any that it deletes beyond that are recorded as lost. A *note* is a row
that lists the executions of one write.

This runs within the thread and the transactions of `HistoryStore`. The rows are local to this node, and are not in
backups or copies.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from math import inf
from typing import Final, NamedTuple

import msgspec

SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS untaken (note INTEGER PRIMARY KEY, since REAL NOT NULL, until REAL NOT NULL,
  low INTEGER NOT NULL, high INTEGER NOT NULL, count INTEGER NOT NULL, numbers BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS untaken_older (one INTEGER PRIMARY KEY CHECK (one = 1), noted_index INTEGER NOT NULL,
  below INTEGER NOT NULL, until REAL NOT NULL, lost_since REAL, lost_until REAL);
"""
_decode_numbers: Final = msgspec.msgpack.Decoder(list[int]).decode


class AnalyticsBacklog(NamedTuple):
    """A summary of the executions to ingest, as of the last transaction."""

    executions: int = 0  # listed in notes
    since: float = inf  # the earliest end among them
    low: float = inf  # the lowest number
    older_below: int = 0  # executions below this number may predate all notes
    older_until: float = 0.0  # they had ended by this time
    lost: tuple[float, float] | None = None  # range of end times of those that retention deleted

    def __bool__(self) -> bool:
        return bool(self.executions or self.older_below or self.lost)


class IngestionProgress(msgspec.Struct, frozen=True):
    """The data that analytics has stored durably.

    It covers the notes up to `note`, the older executions from `older_below` on, and the report of the loss `lost`.
    """

    note: int = 0
    older_below: int | None = None
    lost: tuple[float, float] | None = None
    executions: int = 0  # in these notes


class AnalyticsBacklogStore:
    """Writes the backlog tables. Nothing is tracked or exempt until `begin` is called."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._is_on = False
        self._pending = AnalyticsBacklog()  # includes the open transaction
        self._note = 0  # never reused within this process
        self.backlog = AnalyticsBacklog()
        """The committed backlog. Any thread may read it."""

    def begin(self, applied_index: int, *, is_new: bool) -> None:
        """Start tracking.

        The whole history enters the backlog if the analytics tables are new, or if the file was written without
        tracking.
        """
        execute = self._connection.execute
        noted = execute("SELECT noted_index FROM untaken_older").fetchone()
        if is_new or noted is None or noted[0] != applied_index:
            last = execute("SELECT max(number) FROM executions").fetchone()[0]
            until = execute("SELECT max(last_used) FROM plans").fetchone()[0]
            recent = "SELECT max(finished_at) FROM (SELECT * FROM executions ORDER BY number DESC LIMIT 1000)"
            until = max(until or 0.0, execute(recent).fetchone()[0] or 0.0)
            execute(
                "INSERT INTO untaken_older VALUES (1, ?1, ?2, ?3, NULL, NULL) "
                "ON CONFLICT (one) DO UPDATE SET noted_index = ?1, below = ?2, until = ?3",
                (applied_index, 0 if last is None else last + 1, until),
            )
        self._note = execute("SELECT coalesce(max(note), 0) FROM untaken").fetchone()[0]
        self._is_on = True
        self.reload()

    def note(self, numbers: list[int], ends: Sequence[float]) -> None:
        """Add newly written executions and their end times to the backlog."""
        if not self._is_on or not numbers:
            return
        self._note += 1
        since, low, known = min(ends), min(numbers), self._pending
        row = (self._note, since, max(ends), low, max(numbers), len(numbers), msgspec.msgpack.encode(numbers))
        self._connection.execute("INSERT INTO untaken VALUES (?, ?, ?, ?, ?, ?, ?)", row)
        self._pending = known._replace(
            executions=known.executions + len(numbers), since=min(known.since, since), low=min(known.low, low)
        )

    def noted_up_to(self, index: int) -> None:
        """Record that all writes up to this log entry were tracked."""
        if self._is_on:
            self._connection.execute("UPDATE untaken_older SET noted_index = ?", (index,))

    def retention_bounds(self, usual: tuple[float, int], doubled: tuple[float, int]) -> tuple[float, float]:
        """Return (end time, number) up to which retention may delete executions."""
        known = self._pending
        if known.older_below:
            return doubled
        return max(doubled[0], min(usual[0], known.since)), max(doubled[1], min(usual[1], known.low - 1))

    def removed(self, gone: Sequence[tuple[int, float]]) -> None:
        """Record as lost those of the deleted (number, end time) executions that were still in the backlog."""
        known = self._pending
        lost = [
            (number, end)
            for number, end in gone
            if number < known.older_below or (end >= known.since and number >= known.low)
        ]
        if not lost:
            return
        ends = [end for _, end in lost] + list(known.lost or ())
        execute = self._connection.execute
        execute("UPDATE untaken_older SET lost_since = ?, lost_until = ?", (min(ends), max(ends)))
        execute(  # keeps the notes bounded, like the history
            "DELETE FROM untaken WHERE note IN (SELECT note FROM untaken ORDER BY note LIMIT ?) "
            "AND high <= ? AND until <= ?",
            (len(lost), max(lost)[0], max(ends)),
        )
        self._pending = known._replace(lost=(min(ends), max(ends)))

    def release(self, ingested: IngestionProgress) -> None:
        """Remove ingested executions from the backlog. Call this in a transaction, and `reload` afterwards."""
        execute = self._connection.execute
        execute("DELETE FROM untaken WHERE note <= ?", (ingested.note,))
        if ingested.older_below is not None:
            execute("UPDATE untaken_older SET below = ?", (ingested.older_below,))
        if ingested.lost is not None and ingested.lost == self._pending.lost:
            execute("UPDATE untaken_older SET lost_since = NULL, lost_until = NULL")

    def committed(self) -> None:
        """Publish the backlog after a commit."""
        self.backlog = self._pending

    def reload(self) -> None:
        """Read the backlog from the file again."""
        if not self._is_on:
            return
        execute = self._connection.execute
        count, since, low = execute("SELECT total(count), min(since), min(low) FROM untaken").fetchone()
        below, until, *lost = execute(
            "SELECT below, until, lost_since, lost_until FROM untaken_older"
        ).fetchone()
        noted: tuple[int, float, float] = (int(count), since, low) if count else (0, inf, inf)
        self.backlog = self._pending = AnalyticsBacklog(
            *noted, below, until, None if lost[0] is None else tuple(lost)
        )


def oldest_notes(connection: sqlite3.Connection, count_max: int) -> list[tuple[int, list[int]]]:
    """Return the oldest notes as (note, execution numbers), for about `count_max` executions. Notes are not split."""
    found = connection.execute("SELECT note, numbers FROM untaken ORDER BY note")
    notes = []
    for note, encoded in found:
        notes.append((note, _decode_numbers(encoded)))
        if (count_max := count_max - len(notes[-1][1])) <= 0:
            break
    found.close()
    return notes
