"""The rows of recordings in `history.db`, and reading them: for a moment, and for a voter that copies them.

A recording has a **head**, which holds its first moves if they are few: most have no other row. Parts follow it without
overlap up to `kept`. Behind that there are **loose** parts only where a snapshot has left a hole. Heads and parts
belong to their execution; the sum of bytes and the gap belong to this node.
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
"""Of one recording: the place of a part has 24 bits for its first move. Some 500 MiB of the smallest moves."""
ROW_BYTES: Final = 48  # of a row without its moves, with what indexes have of it
REENCRYPTED: Final = 1 << 62
"""As `seen`: the recording had plain values that are sealed in the record. No move of it is taken any more."""

_split: Final = msgspec.msgpack.Decoder(list[Raw]).decode


class RecordingHead(Struct, array_like=True, gc=False):
    """`ended` and `retried_as` are as they were after `seen` moves: of two heads the one that has seen more is
    right."""

    number: int
    seen: int = 0
    ended: float = 0.0  # cluster time; 0: the execution is live
    retried_as: int | None = None  # the number of its row in `executions`, if that is another one
    kept: int = 0  # moves from the first one on, without a hole
    bytes: int = 0  # of these, each encoded by itself: alike on every voter, wherever its parts are cut
    beside: int = 0  # bytes of its rows in `recording_parts`


class RecordingsGap(Struct, frozen=True):
    """What may be missing: moves up to entry `log_index`, of executions that were live at cluster time `since` or
    later, in recordings below `below`; in the highest of them from move `first` on. Copying moves the last two."""

    log_index: int
    since: float
    below: int
    first: int = 0


class RecordingsPage(Struct, array_like=True, frozen=True):
    """Highest number first. `next`: (below, first) of the next page; None: this was the last. The empty page of
    executions with which a release without recordings answers reads as an empty one of these."""

    heads: list[RecordingHead]
    parts: list[RecordingPart]
    next: tuple[int, int] | None


def part_key(recording: int, move: int = 0) -> int:
    """The key of the part that begins with this move."""
    return recording << 24 | move


def append_part(
    head: RecordingHead, part: RecordingPart, bytes_max: int
) -> tuple[RecordingPart | None, bool]:
    """Count to `head` the moves of `part` that follow those it has: (these, whether the bound has left any out). A
    part that has to be cut and cannot be read has none."""
    known = head.kept - part.first
    if not 0 <= known < part.count or head.seen == REENCRYPTED:
        return None, False
    size = len(part.moves) - (1 if part.count < 16 else 3 if part.count < 65_536 else 5)  # the list's own
    if not known and head.bytes + size <= bytes_max and head.kept + part.count <= MOVES_MAX:
        head.kept += part.count
        head.bytes += size
        return part, False
    try:
        events = _split(part.moves)[known:]
    except (msgspec.MsgspecError, RecursionError):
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
    """A recording as it will be kept once `unwritten` is written: in order, without hole or overlap."""
    with _read_transaction(connection):
        row = connection.execute(f"SELECT {HEAD} FROM recordings WHERE number = ?", (number,)).fetchone()  # noqa: S608 - our own names
        head = RecordingHead(*row) if row else RecordingHead(number)
        parts = list(_parts(connection, head, 0))
    return parts + [more for part in unwritten if (more := append_part(head, part, bytes_max)[0]) is not None]


def has_first_event(connection: sqlite3.Connection, number: int, *, is_unwritten: bool) -> bool:
    """Is its first move kept, or will it be? `is_unwritten`: that waits for a flush."""
    row = connection.execute("SELECT kept, seen FROM recordings WHERE number = ?", (number,)).fetchone()
    kept, seen = row or (0, 0)
    return kept > 0 or (is_unwritten and seen != REENCRYPTED)


def page(
    connection: sqlite3.Connection, *, below: int, first: int, since: float, scan_max: int, bytes_max: int
) -> RecordingsPage:
    """Of a `RecordingsGap`. Looks at `scan_max` heads; ends once it has `bytes_max` bytes, with one part at least."""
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
    """Those that have the moves from `first` up to `head.kept`."""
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
