"""The rows of recordings in `history.db`, and their readers for time travel and for copying to a voter.

A recording has a *head* row, which also holds its first events if they are few. Most recordings have no other row.
Parts follow without overlap up to `kept`. *Loose* parts beyond that exist only if a snapshot left a hole. Heads and
parts belong to their execution, while the total size and the gap are local to this node.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from typing import Final

import msgspec
from msgspec import Raw, Struct

from node.coordinator.state.executions.recordings import RecordingPart, encode_recorded_events

SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS recordings (number INTEGER PRIMARY KEY, seen INTEGER NOT NULL, ended REAL NOT NULL,
  retried_as INTEGER, kept INTEGER NOT NULL, bytes INTEGER NOT NULL, beside INTEGER NOT NULL,
  count INTEGER NOT NULL DEFAULT 0, moves BLOB NOT NULL DEFAULT x'');
CREATE INDEX IF NOT EXISTS recordings_by_end ON recordings (ended);
CREATE INDEX IF NOT EXISTS recordings_retried ON recordings (retried_as) WHERE retried_as IS NOT NULL;
CREATE TABLE IF NOT EXISTS recording_parts (place INTEGER PRIMARY KEY, count INTEGER NOT NULL, moves BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS recordings_size (one INTEGER PRIMARY KEY CHECK (one = 1), bytes INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS recordings_gap (one INTEGER PRIMARY KEY CHECK (one = 1), log_index INTEGER NOT NULL,
  since REAL NOT NULL, below INTEGER NOT NULL, first INTEGER NOT NULL);
"""
HEAD: Final = "number, seen, ended, retried_as, kept, bytes, beside"
MOVES_MAX: Final = (1 << 24) - 1
"""The maximum events per recording, since a part's key has 24 bits for them. That is at least about 500 MiB."""
ROW_BYTES: Final = 48  # overhead of a row without its events, including indexes
REENCRYPTED: Final = 1 << 62
"""The value of `seen` that blocks a recording, because it had plaintext of values that are now encrypted."""

_split: Final = msgspec.msgpack.Decoder(list[Raw]).decode


class RecordingHead(Struct, array_like=True, gc=False):
    """The metadata of a recording.

    `ended` and `retried_as` are as of `seen` events. Of two heads, the one with the higher `seen` is current.
    """

    number: int
    seen: int = 0
    ended: float = 0.0  # cluster time; 0: the execution is live
    retried_as: int | None = None  # the number of its row in `executions`, if different
    kept: int = 0  # number of contiguous events stored from the start
    bytes: int = 0  # their size, encoded one by one, so that it is equal on all voters
    beside: int = 0  # bytes of its rows in `recording_parts`


class RecordingsGap(Struct, frozen=True):
    """The recorded events that may be missing.

    They are events up to log entry `log_index`, of executions that were live at cluster time `since` or later, in
    recordings with numbers less than `below`. In the highest of these, they start at event `first`. Copying advances
    `below` and `first`.
    """

    log_index: int
    since: float
    below: int
    first: int = 0


class RecordingsPage(Struct, array_like=True, frozen=True):
    """A page of recordings, highest number first. `next` is (below, first) of the next page, or None on the last.

    A release without recordings responds with an empty `HistoryPage`, which decodes as an empty page of this type.
    """

    heads: list[RecordingHead]
    parts: list[RecordingPart]
    next: tuple[int, int] | None


def part_key(recording: int, move: int = 0) -> int:
    """Return the key of the part that starts with this event."""
    return recording << 24 | move


def append_part(
    head: RecordingHead, part: RecordingPart, bytes_max: int
) -> tuple[RecordingPart | None, bool]:
    """Add to `head` the events of `part` that directly follow those already stored.

    Return these events, and whether a limit excluded any. A part that must be split but cannot be decoded adds nothing.
    """
    known = head.kept - part.first
    if not 0 <= known < part.count or head.seen == REENCRYPTED:
        return None, False
    size = len(part.moves) - (1 if part.count < 16 else 3 if part.count < 65_536 else 5)  # list header
    if not known and head.bytes + size <= bytes_max and head.kept + part.count <= MOVES_MAX:
        head.kept += part.count
        head.bytes += size
        return part, False
    try:
        events = _split(part.moves)[known:]
    except msgspec.MsgspecError, RecursionError:
        return None, False
    first = head.kept
    for event in events:
        if head.bytes + len(event) > bytes_max or head.kept == MOVES_MAX:
            break
        head.kept += 1
        head.bytes += len(event)
    count = head.kept - first
    return RecordingPart(
        head.number, first, count, encode_recorded_events(events[:count])
    ) if count else None, count < len(events)


def read(
    connection: sqlite3.Connection, number: int, unwritten: Iterable[RecordingPart], bytes_max: int
) -> list[RecordingPart]:
    """Return a recording as it will be once `unwritten` is written: in order, without holes or overlaps."""
    with _read_transaction(connection):
        row = connection.execute(f"SELECT {HEAD} FROM recordings WHERE number = ?", (number,)).fetchone()  # noqa: S608 - our own names
        head = RecordingHead(*row) if row else RecordingHead(number)
        parts = list(_parts(connection, head, 0))
    return parts + [more for part in unwritten if (more := append_part(head, part, bytes_max)[0]) is not None]


def has_first_event(connection: sqlite3.Connection, number: int, *, is_unwritten: bool) -> bool:
    """Return whether the first event is stored or will be. `is_unwritten` means that it waits for a flush."""
    row = connection.execute("SELECT kept, seen FROM recordings WHERE number = ?", (number,)).fetchone()
    kept, seen = row or (0, 0)
    return kept > 0 or (is_unwritten and seen != REENCRYPTED)


def page(
    connection: sqlite3.Connection, *, below: int, first: int, since: float, scan_max: int, bytes_max: int
) -> RecordingsPage:
    """Return a page for a `RecordingsGap`. It scans `scan_max` heads, and ends with the part that reaches
    `bytes_max`.
    """
    heads: list[RecordingHead] = []
    parts: list[RecordingPart] = []
    size = 0
    with _read_transaction(connection):
        rows = connection.execute(
            f"SELECT {HEAD} FROM recordings WHERE number < ? ORDER BY number DESC LIMIT ?",  # noqa: S608 - our own names
            (below, scan_max),
        ).fetchall()
        for head in [RecordingHead(*row) for row in rows if not 0 < row[2] < since]:
            heads.append(head)
            for part in _parts(connection, head, first if head.number == below - 1 else 0):
                parts.append(part)
                size += len(part.moves) + ROW_BYTES
                if size >= bytes_max:
                    end = part.first + part.count
                    after = (head.number + 1, end) if end < head.kept else (head.number, 0)
                    return RecordingsPage(heads, parts, after)
    return RecordingsPage(heads, parts, (rows[-1][0], 0) if len(rows) == scan_max else None)


def _parts(connection: sqlite3.Connection, head: RecordingHead, first: int) -> Iterator[RecordingPart]:
    """Yield the parts that contain the events from `first` up to `head.kept`."""
    if first >= head.kept:
        return
    number, low = head.number, part_key(head.number)
    count, events = connection.execute(
        "SELECT count, CAST(moves AS BLOB) FROM recordings WHERE number = ?", (number,)
    ).fetchone()
    if count > first:
        yield RecordingPart(number, 0, count, events)
    if count == head.kept:
        return
    found = connection.execute(
        "SELECT place, count, CAST(moves AS BLOB) FROM recording_parts WHERE place < ?3 AND place >= "
        "coalesce((SELECT max(place) FROM recording_parts WHERE place BETWEEN ?1 AND ?2), ?1)",
        (low, low + first, low + head.kept),
    )
    with closing(found):
        for key, count, events in found:
            if key - low + count > first:
                yield RecordingPart(number, key - low, count, events)


@contextmanager
def _read_transaction(connection: sqlite3.Connection) -> Iterator[None]:
    connection.execute("BEGIN")
    try:
        yield
    finally:
        if connection.in_transaction:
            connection.execute("ROLLBACK")
