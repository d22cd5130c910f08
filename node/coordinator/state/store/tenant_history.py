"""Reads and deletes one tenant's rows in `history.db`, when the tenant moves to another partition.

Each function takes the connection of the reader or the writer, and does a bounded amount of work.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Collection, Sequence
from typing import Any, Final

from node.authorization.caller import DEFAULT_TENANT
from node.authorization.tenants import name_of
from node.coordinator.state.effects import FeatureRecord
from node.coordinator.state.executions.recordings import RecordingPart
from node.coordinator.state.store import records
from node.coordinator.state.store.history import IS_DEFAULT_TENANT, NUMBER_MAX, HistoryStore, tenant_tag
from node.coordinator.state.store.history_pages import HistoryPage, HistoryPlan, HistoryRow
from node.coordinator.state.store.recording_rows import (
    HEAD,
    MOVES_MAX,
    REENCRYPTED,
    ROW_BYTES,
    RecordingHead,
    RecordingsPage,
    part_key,
)
from node.coordinator.state.store.rewritten import AMENDED_AT_SQL, REWRITTEN_AT_SQL, TABLES

ROWS_MAX: Final = 2000
"""The most rows that one call scans or deletes."""
_ROW_BYTES: Final = 200  # of an execution's row without its record and tags
_LISTED: Final = "(SELECT value FROM json_each(?1))"


def _select(connection: sqlite3.Connection, columns: str, source: str, *values: object) -> list[list[Any]]:
    """Return rows in a single SQLite step, because the thread waits for the GIL after each step."""
    query = f"SELECT json_group_array(json(row)) FROM (SELECT json_array({columns}) AS row FROM {source})"  # noqa: S608 - our own names
    rows: list[list[Any]] = json.loads(connection.execute(query, values).fetchone()[0])
    return rows


def _exact(column: str) -> str:
    """Return SQL for a float as text, because JSON functions round it to 15 digits."""
    return f"printf('%!.20g', {column})"


def numbers_after(connection: sqlite3.Connection, tenant: str, after: int) -> list[int]:
    """Return the next numbers of the tenant's ended executions, in order. The list is empty at the end."""
    if tenant == DEFAULT_TENANT:
        source, values = f"executions WHERE {IS_DEFAULT_TENANT}", []
    else:
        source, values = "tags CROSS JOIN executions USING (number) WHERE tag = ?", [tenant_tag(tenant)]
    source += " AND number > ? ORDER BY number LIMIT ?"
    return sorted(row[0] for row in _select(connection, "number", source, *values, after, ROWS_MAX))


def tenants_of(connection: sqlite3.Connection, ids: Sequence[str]) -> dict[str, str]:
    """Return the tenant of each of these executions that is stored."""
    found = _select(connection, "id, workflow_id", f"executions WHERE id IN {_LISTED}", json.dumps(ids))
    return {id: name_of(workflow)[0] for id, workflow in found}


def read_executions(connection: sqlite3.Connection, numbers: Sequence[int], bytes_max: int) -> HistoryPage:
    """Return those of the executions that exist, lowest number first, up to the one that reaches `bytes_max`.

    The page's `below` is the lowest number that did not fit, or None. Every page has its plans, because a replica may
    skip the earlier pages. The first plan does not count, or a large one would leave room for only one execution.
    """
    listed, below, size = f"executions WHERE number IN {_LISTED}", None, 0
    sizes = "number, length(record) + coalesce(length(tags), 0) + coalesce(length(error), 0), hex(plan)"
    plans: dict[bytes, HistoryPlan] = {}
    for number, length, plan in sorted(_select(connection, sizes, listed, json.dumps(numbers))):
        if size >= bytes_max:
            below = number
            break
        size += length + _ROW_BYTES
        if (name := bytes.fromhex(plan)) not in plans:
            for row in connection.execute("SELECT hash, control, payload FROM plans WHERE hash = ?", (name,)):
                plans[name] = HistoryPlan(*row)
                size += len(row[1]) + len(row[2]) if len(plans) > 1 else 0
    times = ", ".join(map(_exact, ("created_at", "started_at", "finished_at")))
    columns = (
        f"number, id, status, workflow_id, {times}, tags, error, steps_total, steps_done, hex(plan), hex(record), "
        f"{REWRITTEN_AT_SQL}, {AMENDED_AT_SQL}"
    )
    rows, rewritten, amended = [], {}, {}
    found = _select(
        connection, columns, f"{listed} AND number < ?2", json.dumps(numbers), below or NUMBER_MAX
    )
    for row in sorted(found):
        row[4:7], row[11:13] = map(float, row[4:7]), map(bytes.fromhex, row[11:13])
        rows.append(HistoryRow(*row[:13]))
        if row[13]:
            rewritten[row[0]] = row[13]
        if row[14]:
            amended[row[0]] = row[14]
    return HistoryPage(rows, list(plans.values()), below, rewritten=rewritten, amended=amended)


def read_recordings(connection: sqlite3.Connection, firsts: dict[int, int], bytes_max: int) -> RecordingsPage:
    """Return the recordings in `firsts`, each from the given event on, up to the part that reaches `bytes_max`.

    The page's `next` is the recording and event to continue with, or None.
    """
    columns = f"{HEAD.replace('ended', _exact('ended'))}, count, hex(moves)"
    source = f"recordings WHERE number IN {_LISTED}"
    stored = sorted(_select(connection, columns, source, json.dumps(list(firsts))))
    ranges = [
        (part_key(row[0]), part_key(row[0], min(firsts[row[0]], MOVES_MAX)), part_key(row[0], row[4]))
        for row in stored
        if row[6]
    ]
    low, first, end = (f"json_extract(value, '$[{index}]')" for index in range(3))
    source = (
        f"json_each(?) CROSS JOIN recording_parts WHERE place < {end} AND place >= coalesce("  # noqa: S608 - our own names
        f"(SELECT max(place) FROM recording_parts WHERE place BETWEEN {low} AND {first}), {low})"
    )
    sizes: dict[int, list[list[int]]] = {}
    for row in sorted(_select(connection, "place, length(CAST(moves AS BLOB))", source, json.dumps(ranges))):
        sizes.setdefault(row[0] >> 24, []).append(row)
    heads, parts, places, following = [], [], [], None
    for number, seen, ended, retried_as, *_, count, events in stored:
        if bytes_max <= 0:
            following = number, firsts[number]
            break
        heads.append(RecordingHead(number, seen, float(ended), retried_as))
        bytes_max -= ROW_BYTES + len(events) // 2
        if count > firsts[number]:
            parts.append(RecordingPart(number, 0, count, bytes.fromhex(events)))
        for index, (place, size) in enumerate(sizes.get(number, ())):
            if bytes_max <= 0 and index:
                following = number, place & MOVES_MAX
                break
            places.append(place)
            bytes_max -= ROW_BYTES + size
        if following is not None:
            break
    source = f"recording_parts WHERE place IN {_LISTED}"
    for place, count, events in _select(connection, "place, count, hex(moves)", source, json.dumps(places)):
        parts.append(RecordingPart(place >> 24, place & MOVES_MAX, count, bytes.fromhex(events)))
    return RecordingsPage(heads, parts, following)


def records_after(connection: sqlite3.Connection, after: tuple[str, int]) -> list[FeatureRecord]:
    """Return the next feature records of all tenants, in order of (owner, line)."""
    return [FeatureRecord(*row) for row in records.page(connection, after, up_to=NUMBER_MAX, limit=500)]


def ended_before(
    connection: sqlite3.Connection, after: int, up_to: int, before: float
) -> list[tuple[int, str, str]]:
    """Return (number, ID, workflow key) of the next executions in a range of numbers that ended before a time."""
    source = "executions WHERE number > ? AND number <= ? AND finished_at < ? ORDER BY number LIMIT ?"
    found = _select(connection, "number, id, workflow_id", source, after, up_to, before, ROWS_MAX)
    return sorted((number, id, workflow) for number, id, workflow in found)


def plans_after(connection: sqlite3.Connection, after: int) -> tuple[int, set[bytes]]:
    """Return the last number of the next executions of all tenants, or 0 at the end, and the plans that they use."""
    source = "(SELECT number, plan FROM executions WHERE number > ? ORDER BY number LIMIT ?) GROUP BY plan"
    found = _select(connection, "max(number), hex(plan)", source, after, ROWS_MAX)
    return max([0, *(row[0] for row in found)]), {bytes.fromhex(row[1]) for row in found}


# ---- deleting, in a transaction of the writer ------------------------------------------------------------------


def delete_executions(history: HistoryStore, numbers: Sequence[int]) -> None:
    """Delete executions with their tags and recordings."""
    source = f"executions WHERE number IN {_LISTED}"
    rows = _select(history._connection, "number, finished_at, workflow_id, tags", source, json.dumps(numbers))
    history._retention.delete(rows)
    for table in TABLES:
        history._connection.execute(f"DELETE FROM {table} WHERE number IN {_LISTED}", (json.dumps(numbers),))  # noqa: S608 - our own names


def delete_records(history: HistoryStore, keys: Sequence[tuple[str, int]]) -> None:
    """Delete the feature records with these (owner, line) keys."""
    history._connection.executemany("DELETE FROM records WHERE owner = ? AND line = ?", keys)


def delete_old_records(history: HistoryStore, number: int, before: float) -> bool:
    """Delete some of the feature records with this number that were written before a time. Return whether any were."""
    query = "SELECT owner, line FROM records WHERE number = ? AND at < ? LIMIT ?"
    keys = history._connection.execute(query, (number, before, ROWS_MAX)).fetchall()
    delete_records(history, keys)
    return bool(keys)


def delete_plans(history: HistoryStore, used: Collection[bytes], before: float, after: bytes) -> bytes:
    """Delete the next plans that are not in `used` and were last written before a time.

    Return the hash to continue after, or b"" at the end.
    """
    source = "plans WHERE hash > ? AND last_used < ? ORDER BY hash LIMIT ?"
    names = [
        bytes.fromhex(row[0])
        for row in _select(history._connection, "hex(hash)", source, after, before, ROWS_MAX)
    ]
    history._connection.executemany(
        "DELETE FROM plans WHERE hash = ?", [(each,) for each in names if each not in used]
    )
    return max(names, default=b"")


def delete_unused_tags(history: HistoryStore, after: tuple[str, int] | None) -> tuple[str, int] | None:
    """Delete the next tags that a retry has left under an earlier number. Return the next `after`, or None."""
    connection, start = history._connection, after or ("", -1)
    following = "FROM tags WHERE (tag, number) > (?, ?)"
    query = f"SELECT tag, number {following} ORDER BY tag, number LIMIT 1 OFFSET {ROWS_MAX}"
    end: tuple[str, int] | None = connection.execute(query, start).fetchone()
    connection.execute(
        f"DELETE {following} {'AND (tag, number) <= (?, ?)' if end else ''} "  # noqa: S608 - our own names
        "AND NOT EXISTS (SELECT 1 FROM executions WHERE executions.number = tags.number)",
        (*start, *(end or ())),
    )
    return end


def delete_unused_recordings(history: HistoryStore, after: int, up_to: int) -> int:
    """Delete the next finished recordings that have no execution. Return the next `after`, or 0 at the end."""
    following = "SELECT number FROM recordings WHERE number > ? AND number <= ? ORDER BY number LIMIT ?"
    query = f"SELECT max(number) FROM ({following})"  # noqa: S608 - our own SQL
    end: int = history._connection.execute(query, (after, up_to, ROWS_MAX)).fetchone()[0] or 0
    history.recordings._remove(
        f"number > ? AND number <= ? AND +ended > 0 AND seen <> {REENCRYPTED} AND NOT EXISTS "  # noqa: S608 - our own names
        "(SELECT 1 FROM executions WHERE executions.number = coalesce(retried_as, recordings.number))",
        (after, end),
    )
    return end
