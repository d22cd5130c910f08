"""Merges, verifies and deletes parts, in short time slices."""

from __future__ import annotations

import contextlib
import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from node.api.shared.analytics_query import DataGap
from node.features.analytics.schema import DAY_S, day_of
from node.features.analytics.store.catalog import DROPPED_BEFORE
from node.features.analytics.store.jobs import IngesterLogMessage
from node.features.analytics.store.part_store import PartStore
from node.features.analytics.store.part_writer import rewrite_parts
from node.features.analytics.store.parts import QUARANTINE_FOLDER, TABLES_FOLDER, TablePart, day_text

PART_ROWS_MAX: Final = 1_000_000
"""The most rows of one table in a merged part. Rewriting a part of this size takes a few seconds."""
MERGE_THRESHOLD: Final = 8
"""The number of similarly sized parts that triggers a merge. Each row is written about five times in total."""
_SMALL_ROWS: Final = 4096  # All smaller parts are in one size tier.
_PARTS_PER_MERGE_MAX: Final = 64
_TIME_SLICE_S: Final = 2.0  # After this time, ingestion gets its turn.
CHECK_EVERY_S: Final = 7 * DAY_S
_QUARANTINE_S: Final = 7 * DAY_S


def maintain_parts(store: PartStore) -> bool:
    """Enforce the retention and size limits, then merge and verify parts. Return True if time ran out."""
    deadline = time.monotonic() + _TIME_SLICE_S
    _drop_old(store)
    _enforce_size_limit(store)
    catalog, now = store.catalog, store.context.now
    crowded = "SELECT tenant, day FROM parts WHERE log = '' GROUP BY tenant, day HAVING count(*) > 1"
    several = catalog.parts_where(f"log = '' AND (tenant, day) IN ({crowded})")
    for parts in plan_merges(several, today=day_of(now)):
        if store.verify(parts):  # Otherwise damaged data would get a valid new hash.
            store.replace_parts(parts, [rewrite_parts(store.connection, store.work, parts)])
        if time.monotonic() > deadline:
            return True
    for part in catalog.parts_where("checked_at < ?", now - CHECK_EVERY_S):
        store.verify([part])
        if time.monotonic() > deadline:
            return True
    return False


def plan_merges(parts: Iterable[TablePart], *, today: int) -> list[list[TablePart]]:
    """Return groups of parts to merge into one part each. A past day is merged into as few parts as fit."""
    alike: dict[tuple[str, int, int], list[TablePart]] = defaultdict(list)
    for part in parts:
        size = 0 if part.day < today else ((part.rows // _SMALL_ROWS).bit_length() + 2) // 3
        if part.rows <= PART_ROWS_MAX // 2:
            alike[part.tenant, part.day, size].append(part)
    return [
        group
        for (_, day, _), candidates in alike.items()
        if len(candidates) >= (2 if day < today else MERGE_THRESHOLD)
        for group in _pack_groups(candidates)
        if len(group) > 1
    ]


def _pack_groups(parts: Sequence[TablePart]) -> list[list[TablePart]]:
    groups: list[list[TablePart]] = [[]]
    rows = 0
    for part in parts:
        if rows + part.rows > PART_ROWS_MAX or len(groups[-1]) == _PARTS_PER_MERGE_MAX:
            groups.append([])
            rows = 0
        groups[-1].append(part)
        rows += part.rows
    return groups


def _drop_old(store: PartStore) -> None:
    first_day, now, execute = store.first_day, store.context.now, store.catalog.connection.execute
    for (day,) in execute(
        "SELECT DISTINCT day FROM parts WHERE day < ? AND log = ''", (first_day,)
    ).fetchall():
        _drop_day(store, day, "analytics_keep_s")
    with store.catalog.transaction():
        execute("DELETE FROM workflows WHERE day < ?", (first_day,))
        execute("DELETE FROM retried WHERE day < ?", (first_day,))
        execute("DELETE FROM gaps WHERE until < ?", (now - store.context.keep_s,))
        execute(
            "DELETE FROM damages WHERE day < ? OR (is_mended AND at < ?)", (first_day, now - _QUARANTINE_S)
        )
    for path in QUARANTINE_FOLDER.glob("*"):
        if path.stat().st_ctime < time.time() - _QUARANTINE_S:
            path.unlink()


def _enforce_size_limit(store: PartStore) -> None:
    """Delete whole days, oldest first, until the tables fit. From the last day, delete the oldest parts."""
    catalog = store.catalog
    while catalog.size() > store.context.bytes_max:
        select = "SELECT min(day), max(day) FROM parts WHERE log = ''"
        day, last = catalog.connection.execute(select).fetchone()
        if day is None:
            return
        is_whole = day < max(last, day_of(store.context.now))
        parts = catalog.parts_where("day = ? AND log = ''", day)[: None if is_whole else 1]
        with catalog.transaction():
            catalog.add_gap(DataGap(day * DAY_S, (day + 1) * DAY_S if is_whole else parts[0].until, "disk"))
            catalog.put(DROPPED_BEFORE, day + is_whole)
        _drop(store, parts, "analytics_bytes_max")


def _drop_day(store: PartStore, day: int, limit: str) -> None:
    _drop(store, store.catalog.parts_where("day = ? AND log = ''", day), limit)


def _drop(store: PartStore, parts: list[TablePart], limit: str) -> None:
    store.replace_parts(parts, [])
    executions = sum(part.executions for part in parts)
    about: dict[str, str | int] = {"day": day_text(parts[0].day), "executions": executions, "limit": limit}
    store.log_messages.append(
        IngesterLogMessage("analytics.dropped", "deleted old executions from the analytics tables", about)
    )


def delete_retired(store: PartStore, before: float) -> None:
    """Delete the files of the parts that were retired before the given time."""
    retired = store.catalog.retired(before)
    for _, part in retired:
        for file in part.files:
            part.path(file.table).unlink(missing_ok=True)
        with contextlib.suppress(OSError):  # The folder may contain other parts.
            part.path("executions").parent.rmdir()
    if retired:
        with store.catalog.transaction():
            store.catalog.connection.executemany(
                "DELETE FROM retired WHERE rowid = ?", [row[:1] for row in retired]
            )


def delete_orphan_files(store: PartStore) -> None:
    """Delete files that are not in the catalog because an ingester died before registering them."""
    parts = store.catalog.parts() + [part for _, part in store.catalog.retired()]
    known = {part.path(file.table) for part in parts for file in part.files}
    for path in TABLES_FOLDER.glob("*/*/*.parquet"):
        if path not in known:
            path.unlink()
