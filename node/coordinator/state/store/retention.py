"""What leaves `history.db`: executions and records that are too old or too many, unless they are spared, or
still to be taken over (untaken.py).

A bounded piece with each flush, within its transaction.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable, Sequence
from math import inf
from typing import Any, Final

from node.coordinator.state.store import records
from node.coordinator.state.store.recordings import RecordingStore
from node.coordinator.state.store.spared import Spared
from node.coordinator.state.store.untaken import Untaken

PLAN_REFRESH_S: Final = 3600.0
"""How exactly the last use of a plan is known: a plan in use is written again so often."""
_READS: Final = "read/"
_QUIET_ROWS: Final = 500  # looked at again with a flush while none of them goes: about 1 ms

Row = tuple[Any, ...]


class Retention:
    """Of one file. `tags_of`: what a row is found by."""

    def __init__(
        self,
        connection: sqlite3.Connection,
        tags_of: Callable[[dict[str, str], str], list[str]],
        untaken: Untaken,
        recordings: RecordingStore,
        *,
        keep_s: float,
        keep_count_max: int,
    ) -> None:
        self._connection = connection
        self._tags_of = tags_of
        self._untaken = untaken
        self._recordings = recordings
        self._keep_s = keep_s
        self._keep_count_max = keep_count_max
        self.begin_again()

    def begin_again(self) -> None:
        """Forget how far it has come: a transaction was rolled back, or nothing is spared any more."""
        more = "finished_at, workflow_id, tags, id, plan, created_at"
        self._executions = _Sweep(self._connection, "executions", "number", (-1,), more)
        self._records = _Sweep(self._connection, "records", "number, at, owner, line", (-1, 0.0, "", 0))
        self._round_began = -inf
        self._plans_marked = -inf  # the plans of all rows that were passed have this `last_used` at least
        self._has_spared = False

    def forget_old(self, now: float, count_max: int, spared: Spared, *, is_whole: bool) -> None:
        """Looks at some `count_max` executions, and twice as many records. `is_whole`: the history has no gap."""
        if spared.is_unknown:
            return
        last = self._connection.execute("SELECT max(number) FROM executions").fetchone()[0] or 0
        before, up_to = now - self._keep_s, last - self._keep_count_max
        doubled = (before - self._keep_s, up_to - self._keep_count_max)
        taken_before, taken_up_to = self._untaken.bounds((before, up_to), doubled)

        def is_old(row: Row) -> bool:
            return bool(row[0] <= up_to or row[1] < before)

        def may_go(row: Row) -> bool:
            return bool(row[0] <= taken_up_to or row[1] < taken_before)

        if spared:
            self._has_spared = True
            self._forget_records(spared, is_old, 2 * count_max, is_whole)
            self._forget_executions(spared, may_go, taken_before, count_max)
            return
        if self._has_spared:
            self.begin_again()
        records.forget(self._connection, before=before, up_to=up_to, count_max=count_max)
        if gone := list(filter(may_go, self._executions.ahead(may_go, count_max))):
            self._delete(gone, plans_before=taken_before)

    def _forget_records(
        self, spared: Spared, is_old: Callable[[Row], bool], count_max: int, is_whole: bool
    ) -> None:
        """But those that tell who has read an execution that is spared, or may be: one that is still to be copied."""
        connection = self._connection

        def is_spared(row: Row) -> bool:
            if not row[2].startswith(_READS):
                return False
            id = row[2].split("/")[1]
            if id in spared.executions or not spared.workflows:
                return id in spared.executions
            found = connection.execute("SELECT workflow_id FROM executions WHERE id = ?", (id,)).fetchone()
            return found[0] in spared.workflows if found else not is_whole

        gone, _ = self._records.take(is_old, is_spared, count_max)
        connection.executemany("DELETE FROM records WHERE owner = ? AND line = ?", [row[2:] for row in gone])

    def _forget_executions(
        self, spared: Spared, is_old: Callable[[Row], bool], before: float, count_max: int
    ) -> None:
        sweep = self._executions
        if sweep.is_between_rounds:
            self._round_began = before
        gone, kept = sweep.take(is_old, lambda row: spared.has(row[4], row[2]), count_max)
        self._connection.executemany(
            "UPDATE plans SET last_used = ? WHERE hash = ? AND last_used < ?",
            [(before, plan, before - PLAN_REFRESH_S) for plan in {row[5] for row in kept}],
        )
        if sweep.is_between_rounds:
            self._plans_marked = self._round_began
        if gone:
            # Of those that it has not come to, none has ended before the first of them was accepted.
            unseen = [row[6] for row in sweep.first()]
            self._delete(gone, plans_before=min([self._plans_marked, *unseen]))

    def _delete(self, gone: Sequence[Row], *, plans_before: float) -> None:
        connection = self._connection
        connection.executemany("DELETE FROM executions WHERE number = ?", [row[:1] for row in gone])
        self._recordings.forget([row[0] for row in gone])
        self._untaken.removed([row[:2] for row in gone])
        tags = [(tag, row[0]) for row in gone for tag in self._tags_of(json.loads(row[3] or "{}"), row[2])]
        if self._has_spared:  # below them there may be any number that stay
            connection.executemany("DELETE FROM tags WHERE tag = ? AND number = ?", tags)
        else:
            # up to the newest of them: an execution that was retried has left its tags under an earlier number, too
            connection.executemany(
                "DELETE FROM tags WHERE tag = ? AND number <= ? "
                "AND NOT EXISTS (SELECT 1 FROM executions WHERE executions.number = tags.number)",
                dict(tags).items(),
            )
        connection.execute("DELETE FROM plans WHERE last_used < ?", (plans_before - 2 * PLAN_REFRESH_S,))
        connection.execute("PRAGMA incremental_vacuum(256)")


class _Sweep:
    """Goes through a table from its old end. The **front** passes each old row once, so those that stay do not hold it
    up. What lies behind it is looked at in **rounds**: it may be let go, or have been written there later."""

    def __init__(
        self, connection: sqlite3.Connection, table: str, key: str, start: Row, more: str = ""
    ) -> None:
        """A row is the columns of `key`, then those of `more`. `start` is below every key."""
        marks = ", ".join("?" * len(start))
        select = f"SELECT {key}{more and ', '}{more} FROM {table} WHERE ({key}) > ({marks})"  # noqa: S608 - our own names
        self._after = f"{select} ORDER BY {key} LIMIT ?"
        self._between = f"{select} AND ({key}) <= ({marks}) ORDER BY {key} LIMIT ?"
        self._connection = connection
        self._start = self._front = self._round = start
        self._is_quiet = False

    @property
    def is_between_rounds(self) -> bool:
        return self._round == self._start

    def first(self, count: int = 1) -> list[Row]:
        """The next rows that the front comes to."""
        return self._connection.execute(self._after, (*self._front, count)).fetchall()

    def ahead(self, is_old: Callable[[Row], bool], count_max: int) -> list[Row]:
        """The same, if it is worth it: one look at the oldest decides."""
        return self.first(count_max) if any(map(is_old, self.first())) else []

    def take(
        self, is_old: Callable[[Row], bool], is_spared: Callable[[Row], bool], count_max: int
    ) -> tuple[list[Row], list[Row]]:
        """(rows to delete, rows that stay) of the next piece of the round, and of the front."""
        width = len(self._start)
        count = min(_QUIET_ROWS, count_max) if self._is_quiet else count_max
        behind = self._connection.execute(self._between, (*self._round, *self._front, count)).fetchall()
        self._round = behind[-1][:width] if len(behind) == count else self._start
        gone: list[Row] = []
        kept: list[Row] = []
        ahead = self.ahead(is_old, count_max)
        for row in behind + ahead:
            (gone if is_old(row) and not is_spared(row) else kept).append(row)
        self._is_quiet = not gone or gone[0][:width] > self._front
        for row in ahead:
            if not is_old(row):
                break
            self._front = row[:width]
        return gone, kept
