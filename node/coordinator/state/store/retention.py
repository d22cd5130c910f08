"""Deletes executions and feature records from `history.db` when they are too old or too many.

Executions in `RetentionExemptions` or in the analytics backlog (analytics_backlog.py) are exempt. Each flush deletes a
bounded number, in the same transaction as its writes.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable, Sequence
from math import inf
from typing import Any, Final

from node.coordinator.state.cluster.moved_history import UnusedNumbers
from node.coordinator.state.store import records
from node.coordinator.state.store.analytics_backlog import AnalyticsBacklogStore
from node.coordinator.state.store.recordings import RecordingStore
from node.coordinator.state.store.retention_exemptions import RetentionExemptions

PLAN_REFRESH_S: Final = 3600.0
"""The interval at which the `last_used` time of a plan in use is rewritten."""
_READS: Final = "read/"
_QUIET_ROWS: Final = 500  # rows rechecked per flush while none is deleted: about 1 ms

Row = tuple[Any, ...]


class CountLimit:
    """Limits the history to a range of execution numbers, without counting the `unused` ones."""

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self.unused: Sequence[UnusedNumbers] = ()

    def up_to(self, newest: int) -> int:
        """Return the highest number that is beyond the limit."""
        up_to = newest - self._count_max
        for each in sorted(self.unused, key=lambda each: -each.last):
            if each.last > up_to and each.first <= newest:
                up_to -= min(each.count, newest - each.first + 1)
        return up_to


class HistoryRetention:
    """Applies retention to one `history.db`. `tags_of` returns the index terms of a row."""

    def __init__(
        self,
        connection: sqlite3.Connection,
        tags_of: Callable[[dict[str, str], str], list[str]],
        analytics_backlog: AnalyticsBacklogStore,
        recordings: RecordingStore,
        *,
        keep_s: float,
        count_limit: CountLimit,
    ) -> None:
        self._connection = connection
        self._tags_of = tags_of
        self._analytics_backlog = analytics_backlog
        self._recordings = recordings
        self._keep_s = keep_s
        self._count_limit = count_limit
        self.reset()

    def reset(self) -> None:
        """Restart the sweeps, after a rollback or when there are no more exemptions."""
        more = "finished_at, workflow_id, tags, id, plan, created_at"
        self._executions = _Sweep(self._connection, "executions", "number", (-1,), more)
        self._records = _Sweep(self._connection, "records", "number, at, owner, line", (-1, 0.0, "", 0))
        self._round_began = -inf
        self._plans_marked = -inf  # the plans of all swept rows have at least this `last_used`
        self._has_exemptions = False

    def delete_expired(
        self, now: float, count_max: int, exemptions: RetentionExemptions, *, is_complete: bool
    ) -> None:
        """Check about `count_max` executions and twice as many records. `is_complete` means that history
        has no gap.
        """
        if exemptions.is_unknown:
            return
        last = self._connection.execute("SELECT max(number) FROM executions").fetchone()[0] or 0
        before, up_to = now - self._keep_s, self._count_limit.up_to(last)
        doubled = (before - self._keep_s, self._count_limit.up_to(up_to))
        ingested_before, ingested_up_to = self._analytics_backlog.retention_bounds((before, up_to), doubled)

        def is_old(row: Row) -> bool:
            return bool(row[0] <= up_to or row[1] < before)

        def may_delete(row: Row) -> bool:
            return bool(row[0] <= ingested_up_to or row[1] < ingested_before)

        if exemptions:
            self._has_exemptions = True
            self._delete_records(exemptions, is_old, 2 * count_max, is_complete)
            self._delete_executions(exemptions, may_delete, ingested_before, count_max)
            return
        if self._has_exemptions:
            self.reset()
        records.forget(self._connection, before=before, up_to=up_to, count_max=count_max)
        if to_delete := list(filter(may_delete, self._executions.next_if_expired(may_delete, count_max))):
            self._delete(to_delete, plans_before=ingested_before)

    def _delete_records(
        self,
        exemptions: RetentionExemptions,
        is_old: Callable[[Row], bool],
        count_max: int,
        is_complete: bool,
    ) -> None:
        """Delete expired records, except for the read log of an execution that is exempt, or may be once it
        is copied.
        """
        connection = self._connection

        def is_exempt(row: Row) -> bool:
            if not row[2].startswith(_READS):
                return False
            id = row[2].split("/")[1]
            if id in exemptions.executions or not exemptions.workflows:
                return id in exemptions.executions
            found = connection.execute("SELECT workflow_id FROM executions WHERE id = ?", (id,)).fetchone()
            workflow = found[0] if found else exemptions.sleeping_workflow(id)
            return not is_complete if workflow is None else workflow in exemptions.workflows

        to_delete, _ = self._records.take(is_old, is_exempt, count_max)
        connection.executemany(
            "DELETE FROM records WHERE owner = ? AND line = ?", [row[2:] for row in to_delete]
        )

    def _delete_executions(
        self, exemptions: RetentionExemptions, is_old: Callable[[Row], bool], before: float, count_max: int
    ) -> None:
        sweep = self._executions
        if sweep.is_between_rounds:
            self._round_began = before
        to_delete, retained = sweep.take(is_old, lambda row: exemptions.has(row[4], row[2]), count_max)
        self._connection.executemany(
            "UPDATE plans SET last_used = ? WHERE hash = ? AND last_used < ?",
            [(before, plan, before - PLAN_REFRESH_S) for plan in {row[5] for row in retained}],
        )
        if sweep.is_between_rounds:
            self._plans_marked = self._round_began
        if to_delete:
            # No execution that the sweep has not reached ended before the first of them was accepted.
            unseen = [row[6] for row in sweep.first()]
            self._delete(to_delete, plans_before=min([self._plans_marked, *unseen]))

    def _delete(self, to_delete: Sequence[Row], *, plans_before: float) -> None:
        self._analytics_backlog.removed([row[:2] for row in to_delete])
        self.delete(to_delete, is_oldest=not self._has_exemptions)
        self._connection.execute(
            "DELETE FROM plans WHERE last_used < ?", (plans_before - 2 * PLAN_REFRESH_S,)
        )
        self._connection.execute("PRAGMA incremental_vacuum(256)")

    def delete(self, to_delete: Sequence[Sequence[Any]], *, is_oldest: bool = False) -> None:
        """Delete executions, given as (number, end time, workflow, tags), with their tags and recordings."""
        connection = self._connection
        connection.executemany("DELETE FROM executions WHERE number = ?", [row[:1] for row in to_delete])
        self._recordings.forget([row[0] for row in to_delete])
        tags = [
            (tag, row[0]) for row in to_delete for tag in self._tags_of(json.loads(row[3] or "{}"), row[2])
        ]
        if not is_oldest:  # any number of older executions may be retained
            connection.executemany("DELETE FROM tags WHERE tag = ? AND number = ?", tags)
        else:
            # Delete up to the newest, because a retried execution also left tags under its earlier number.
            connection.executemany(
                "DELETE FROM tags WHERE tag = ? AND number <= ? "
                "AND NOT EXISTS (SELECT 1 FROM executions WHERE executions.number = tags.number)",
                dict(tags).items(),
            )


class _Sweep:
    """Scans a table from its oldest row.

    The *front* passes each expired row once, so exempt rows do not block it. Rows that it has passed are rechecked in
    *rounds*, because they may lose their exemption or may have been written later.
    """

    def __init__(
        self, connection: sqlite3.Connection, table: str, key: str, start: Row, more: str = ""
    ) -> None:
        """Create a sweep whose rows have the columns of `key` and then of `more`. `start` sorts before every key."""
        placeholders = ", ".join("?" * len(start))
        select = f"SELECT {key}{more and ', '}{more} FROM {table} WHERE ({key}) > ({placeholders})"  # noqa: S608 - our own names
        self._after = f"{select} ORDER BY {key} LIMIT ?"
        self._between = f"{select} AND ({key}) <= ({placeholders}) ORDER BY {key} LIMIT ?"
        self._connection = connection
        self._start = self._front = self._round = start
        self._is_quiet = False

    @property
    def is_between_rounds(self) -> bool:
        return self._round == self._start

    def first(self, count: int = 1) -> list[Row]:
        """Return the next rows after the front."""
        return self._connection.execute(self._after, (*self._front, count)).fetchall()

    def next_if_expired(self, is_old: Callable[[Row], bool], count_max: int) -> list[Row]:
        """Return the next rows after the front, or none if the first of them has not expired."""
        return self.first(count_max) if any(map(is_old, self.first())) else []

    def take(
        self, is_old: Callable[[Row], bool], is_exempt: Callable[[Row], bool], count_max: int
    ) -> tuple[list[Row], list[Row]]:
        """Advance the round and the front, and return (rows to delete, rows to retain)."""
        width = len(self._start)
        count = min(_QUIET_ROWS, count_max) if self._is_quiet else count_max
        behind = self._connection.execute(self._between, (*self._round, *self._front, count)).fetchall()
        self._round = behind[-1][:width] if len(behind) == count else self._start
        to_delete: list[Row] = []
        retained: list[Row] = []
        ahead = self.next_if_expired(is_old, count_max)
        for row in behind + ahead:
            (to_delete if is_old(row) and not is_exempt(row) else retained).append(row)
        self._is_quiet = not to_delete or to_delete[0][:width] > self._front
        for row in ahead:
            if not is_old(row):
                break
            self._front = row[:width]
        return to_delete, retained
