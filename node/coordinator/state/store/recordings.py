"""Writes recordings to `history.db` and enforces their limits (docs/internals/adr/0054-recordings.md).

This runs within the thread and the transactions of `HistoryStore`. Events may arrive repeatedly and in any grouping,
from a flush, a log replay or a copy. What is stored depends only on the events themselves.

Events after a hole are useless, and are stored only while a copy may still fill it. So a recording that was truncated,
dropped or omitted from a backup stays that way without a marker. Exemptions protect an execution's record, but not its
recording.
"""

from __future__ import annotations

import json
import sqlite3
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final, NamedTuple

from msgspec import Struct
from msgspec.structs import astuple, replace

from node.coordinator.state.effects import FinishedExecution
from node.coordinator.state.executions.recordings import (
    NumberedEvent,
    RecordingPart,
    encode_recorded_events,
    parts_of,
)
from node.coordinator.state.number_set import NumberSet
from node.coordinator.state.store.recording_rows import (
    HEAD,
    MOVES_MAX,
    REENCRYPTED,
    ROW_BYTES,
    RecordingHead,
    RecordingsGap,
    RecordingsPage,
    append_part,
    part_key,
)
from node.coordinator.state.store.sqlite import insert_rows

_IN_HEAD_BYTES_MAX: Final = 2048  # a head is rewritten with each further part
_DELETE_ROWS: Final = 2000  # heads that are removed at once: some 5 ms
_DELETE_BYTES: Final = 8 * 1024 * 1024  # while over the limit, a flush deletes this much more than it adds
_LISTED: Final = "(SELECT value FROM json_each(?1))"
_SIZE: Final = f"number, beside, beside + length(moves) + {ROW_BYTES}"
_PUT_NEW: Final = (
    f"INSERT INTO recordings ({HEAD}, count, moves) SELECT column1, column2, column3, NULL, column2, "  # noqa: S608 - our own names
    "length(column4) - CASE WHEN column2 < 16 THEN 1 ELSE 3 END, 0, column2, column4 FROM (VALUES {})"
)
_PUT_HEADS: Final = (
    f"INSERT INTO recordings ({HEAD}) VALUES {{}} ON CONFLICT (number) DO UPDATE SET "  # noqa: S608 - our own names
    + ", ".join(f"{name} = excluded.{name}" for name in HEAD.split(", ")[1:])
)
_PUT_PARTS: Final = "INSERT OR REPLACE INTO recording_parts VALUES {}"


class RecordingLimits(NamedTuple):
    """The size and age limits of recordings, from the `recordings_…` settings."""

    execution_bytes_max: int
    bytes_max: int
    keep_s: float


class RecordingStats(Struct):
    """The stored bytes, and the recordings truncated (`cut`) or deleted for space (`dropped`) since startup."""

    bytes: int = 0
    cut: int = 0
    dropped: int = 0


class RecordingStore:
    """Writes the tables of recording_rows.py. Call `end_transaction` after each transaction that changes them."""

    def __init__(self, connection: sqlite3.Connection, limits: RecordingLimits) -> None:
        self._connection = connection
        self._limits = limits
        self.stats = RecordingStats()
        """The statistics as of the last transaction. Any thread may read this and `gap`."""
        self.gap: RecordingsGap | None = None
        self._pending = RecordingStats()
        self.end_transaction(is_committed=False)

    def end_transaction(self, *, is_committed: bool) -> None:
        """Refresh `stats` and `gap` after a commit or a rollback."""
        found = self._connection.execute("SELECT bytes FROM recordings_size").fetchone()
        self.stats = replace(self._pending if is_committed else self.stats, bytes=found[0] if found else 0)
        self._pending = replace(self.stats)
        found = self._connection.execute(
            "SELECT log_index, since, below, first FROM recordings_gap"
        ).fetchone()
        self.gap = RecordingsGap(*found) if found else None

    # ---- writing -------------------------------------------------------------------------------------------

    def write(self, numbered_events: Sequence[NumberedEvent], ended: Sequence[FinishedExecution]) -> None:
        """Write the events of a flush.

        For a typical execution, which starts and ends within one flush, this calls nothing but the encoder.
        """
        if not self._limits.bytes_max:
            return
        ends = {each.execution.recording: each.execution for each in ended}
        ends.pop(0, None)
        new: dict[int, list[Struct]] = {}
        later: list[NumberedEvent] = []
        for recording, number, event in numbered_events:
            if not number:
                new[recording] = [event]
            elif recording in new and len(new[recording]) == number:
                new[recording] += (event,)
            else:
                later += ((recording, number, event),)
        parts = parts_of(later)
        unusual = {part.recording for part in parts} | self._heads_from(min(new, default=None))
        small = min(_IN_HEAD_BYTES_MAX, self._limits.execution_bytes_max)
        encoded = list(map(encode_recorded_events, new.values()))
        rows: list[tuple[int, int, float, bytes]] = []
        first_parts: list[RecordingPart] = []
        added = 0
        for recording, count, events, size in zip(
            new, map(len, new.values()), encoded, map(len, encoded), strict=True
        ):
            x = ends[recording] if recording in ends else None  # noqa: SIM401 - avoids a call
            is_retried = x is not None and (x.moves != count or x.number != recording)
            if size > small or is_retried or recording in unusual:
                first_parts += (RecordingPart(recording, 0, count, events),)
                continue
            rows += ((recording, count, 0.0 if x is None else x.finished_at, events),)
            added += size
            if x is not None:
                del ends[recording]
        self._pending.bytes += added + ROW_BYTES * len(rows)
        insert_rows(self._connection, _PUT_NEW, rows, blob=None)
        parts = first_parts + parts
        updates = [RecordingHead(part.recording, part.first + part.count) for part in parts]
        updates += [
            RecordingHead(n, x.moves, x.finished_at, None if x.number == n else x.number)
            for n, x in ends.items()
        ]
        self._merge(updates, parts)

    def copy_in(self, page: RecordingsPage, *, flushed_at: float) -> None:
        """Write a copied page of the gap.

        The `executions` table has all that ended before `flushed_at`, unless retention has deleted them.
        """
        connection, numbers = self._connection, json.dumps([head.number for head in page.heads])
        self.block_after_reencryption(
            [head.number for head in page.heads if head.seen == REENCRYPTED], now=flushed_at
        )
        self._merge(page.heads, page.parts)
        self._remove(
            f"number IN {_LISTED} AND ended > 0 AND ended < ?2 AND seen <> {REENCRYPTED} AND NOT EXISTS "  # noqa: S608 - our own names
            "(SELECT 1 FROM executions WHERE executions.number = coalesce(retried_as, recordings.number))",
            (numbers, flushed_at),
        )
        if page.next is None:
            self.close_gap()
        else:
            connection.execute("UPDATE recordings_gap SET below = ?, first = ?", page.next)

    def add_imported(self, page: RecordingsPage, *, now: float) -> None:
        """Write recordings that arrive from another partition."""
        if self._limits.bytes_max:
            self.block_after_reencryption(
                [head.number for head in page.heads if head.seen == REENCRYPTED], now=now
            )
            self._merge(page.heads, page.parts)

    def _heads_from(self, number: int | None) -> set[int]:
        """Return the stored recordings from this number on. There are none unless the log is being replayed."""
        found = self._connection.execute("SELECT number FROM recordings WHERE number >= ?", (number,))
        return {number for (number,) in found}

    def _merge(self, updates: Sequence[RecordingHead], parts: Iterable[RecordingPart]) -> None:
        """Merge new heads and parts into the tables. `updates` must have a head for each recording in `parts`."""
        if not updates:
            return
        by_recording: defaultdict[int, list[RecordingPart]] = defaultdict(list)
        for part in parts:
            if 0 <= part.first < MOVES_MAX:
                by_recording[part.recording].append(part)
        found = self._connection.execute(
            f"SELECT {HEAD} FROM recordings WHERE number IN {_LISTED}",  # noqa: S608 - our own names
            (json.dumps([each.number for each in updates]),),
        )
        heads = {row[0]: RecordingHead(*row) for row in found}
        known = set(heads)
        for each in updates:
            head = heads.setdefault(each.number, RecordingHead(each.number))
            if (each.seen, each.ended) > (head.seen, head.ended):
                head.seen, head.ended, head.retried_as = each.seen, each.ended, each.retried_as
        taken: list[RecordingPart] = []
        changed: list[tuple[Any, ...]] = []
        for number, head in heads.items():
            before = head.beside
            taken += self._select_parts(head, by_recording[number])
            if number in known or head.beside or self._may_be_filled(number):
                self._pending.bytes += head.beside - before + (0 if number in known else ROW_BYTES)
                changed.append(astuple(head))
        rows = [(part_key(part.recording, part.first), part.count, part.moves) for part in taken]
        insert_rows(self._connection, _PUT_PARTS, rows, blob=2)
        insert_rows(self._connection, _PUT_HEADS, changed, blob=None)

    def _select_parts(self, head: RecordingHead, parts: list[RecordingPart]) -> list[RecordingPart]:
        """Return the parts to write, and count them in `head`."""
        if head.seen == REENCRYPTED or not parts:
            return []
        may_be_filled = self._may_be_filled(head.number)
        if may_be_filled and head.beside:
            parts = parts + self._take_out_loose(head, min(part.first for part in parts))
        taken: list[RecordingPart] = []
        for part in sorted(parts, key=lambda part: (part.first, -part.count)):
            following, is_cut = append_part(head, part, self._limits.execution_bytes_max)
            if following is not None:
                taken.append(following)
            elif may_be_filled and part.first > head.kept and not (taken and taken[-1].first == part.first):
                taken.append(part)
            if is_cut:
                self._pending.cut += 1
                break
        head.beside += sum([len(part.moves) + ROW_BYTES for part in taken])
        return taken

    def _take_out_loose(self, head: RecordingHead, first: int) -> list[RecordingPart]:
        """Remove and return the loose parts that new parts from event `first` on may connect to or replace."""
        low = part_key(head.number)
        where = "FROM recording_parts WHERE place BETWEEN ? AND ?"
        places = (low + max(first, head.kept), low + MOVES_MAX)
        rows = self._connection.execute(
            f"SELECT place, count, CAST(moves AS BLOB) {where}", places
        ).fetchall()
        if rows:
            self._connection.execute(f"DELETE {where}", places)
        head.beside -= sum([len(events) + ROW_BYTES for _, _, events in rows])
        return [RecordingPart(head.number, place - low, count, events) for place, count, events in rows]

    def _may_be_filled(self, number: int) -> bool:
        return self.gap is not None and number < self.gap.below

    # ---- deleting ------------------------------------------------------------------------------------------

    def enforce_limits(self, now: float, *, added: int) -> None:
        """Delete a bounded number of expired or excess recordings, and store the new total size.

        Call this last in each transaction that changes recordings. `added` is the number that it added.
        """
        pending, limits = self._pending, self._limits
        oldest = "ended > 0 AND ended < ? ORDER BY ended LIMIT ?"
        self._remove(oldest, (now - limits.keep_s, max(_DELETE_ROWS, 2 * added)))
        enough = max(limits.bytes_max, self.stats.bytes - _DELETE_BYTES)
        for order in ("ended > 0 ORDER BY ended", "ended = 0 ORDER BY number"):
            while pending.bytes > enough and (rows := self._sizes(f"{order} LIMIT ?", (_DELETE_ROWS,))):
                count, left = 0, pending.bytes
                while count < len(rows) and left > enough:
                    left -= rows[count][2]
                    count += 1
                self._delete(rows[:count])
                pending.dropped += count
        self.note_size()

    def forget(self, executions: Sequence[int]) -> None:
        """Delete the recordings of these deleted executions, except for those that were retried since."""
        numbers = (json.dumps(executions),)
        self._remove(f"number IN {_LISTED} AND +ended > 0 AND retried_as IS NULL", numbers)
        self._remove(f"retried_as IN {_LISTED} AND +ended > 0", numbers)

    def block_after_reencryption(self, recordings: Collection[int], *, now: float) -> None:
        """Delete these recordings, and reject their events for as long as the log or another node could
        resend them.
        """
        if numbers := sorted(set(recordings) - {0}):
            self._remove(f"number IN {_LISTED}", (json.dumps(numbers),))
            heads = [astuple(RecordingHead(number, REENCRYPTED, now)) for number in numbers]
            insert_rows(self._connection, _PUT_HEADS, heads, blob=None)
            self._pending.bytes += ROW_BYTES * len(numbers)

    def of_executions(self, rows: Sequence[tuple[int, str]]) -> list[int]:
        """Return the stored recordings of these (number, id) executions, even if they have another number here."""
        query = (
            "WITH theirs (number) AS (VALUES (?1) UNION SELECT number FROM executions WHERE id = ?2) "
            "SELECT number FROM recordings WHERE number IN theirs UNION "
            "SELECT number FROM recordings WHERE retried_as IN theirs"
        )
        return [number for row in rows for (number,) in self._connection.execute(query, row)]

    def _remove(self, condition: str, values: Sequence[Any]) -> None:
        self._delete(self._sizes(condition, values))

    def _sizes(self, condition: str, values: Sequence[Any]) -> list[list[int]]:
        """Return (number, size of parts, total size) for each matching recording, in a single SQLite step."""
        query = (
            f"SELECT json_group_array(json_array({_SIZE})) FROM (SELECT * FROM recordings WHERE {condition})"  # noqa: S608 - our own names
        )
        rows: list[list[int]] = json.loads(self._connection.execute(query, values).fetchone()[0])
        return rows

    def _delete(self, rows: Sequence[Sequence[int]]) -> None:
        if not rows:
            return
        connection = self._connection
        connection.execute(
            f"DELETE FROM recordings WHERE number IN {_LISTED}",  # noqa: S608 - our own names
            (json.dumps([row[0] for row in rows]),),
        )
        connection.executemany(
            "DELETE FROM recording_parts WHERE place BETWEEN ? AND ?",
            [(part_key(number), part_key(number, MOVES_MAX)) for number, beside, _ in rows if beside],
        )
        self._pending.bytes -= sum([row[2] for row in rows])
        connection.execute("PRAGMA incremental_vacuum(256)")

    def note_size(self) -> None:
        """Store the total size, in the transaction that has changed it."""
        if self._pending.bytes != self.stats.bytes:
            self._connection.execute(
                "INSERT OR REPLACE INTO recordings_size VALUES (1, ?)", (self._pending.bytes,)
            )

    # ---- the gap ----------------------------------------------------------------------------------------------

    def mark_gap(self, index: int, *, since: float, below: int) -> None:
        """Record that a snapshot leaves a gap in the recordings. See `HistoryStore.mark_gap`."""
        if self._limits.bytes_max:
            values = (index, since if self.gap is None else min(since, self.gap.since), below)
            self._connection.execute("INSERT OR REPLACE INTO recordings_gap VALUES (1, ?, ?, ?, 0)", values)

    def after_snapshot(self, *, accepted: int, live_recordings: NumberSet) -> None:
        """Delete the unfinished recordings that are not in `live_recordings`.

        Their executions ended in the skipped log entries, so nothing else would ever delete them. The copy restores
        them if another node still has them.
        """
        self.delete_dead(live_recordings)
        self.note_size()
        self._connection.execute("UPDATE recordings_gap SET below = ?1 WHERE below > ?1", (accepted + 1,))

    def delete_dead(self, live_recordings: NumberSet, *, up_to: float = float("inf")) -> None:
        """Delete the unfinished recordings, up to a number, that are not in `live_recordings`."""
        unfinished = self._connection.execute("SELECT number FROM recordings WHERE ended = 0")
        dead = [number for (number,) in unfinished if number <= up_to and number not in live_recordings]
        self._remove(f"number IN {_LISTED}", (json.dumps(dead),))

    def close_gap(self) -> None:
        """Remove the gap, because nothing is missing or no node has it any more."""
        self._connection.execute("DELETE FROM recordings_gap")
