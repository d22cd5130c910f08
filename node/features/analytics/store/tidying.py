"""Parts are merged, checked and dropped, a bounded piece at a time."""

from __future__ import annotations

import contextlib
import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from node.features.analytics.schema import DAY_S, day_of
from node.features.analytics.store.catalog import DROPPED_BEFORE
from node.features.analytics.store.chores import Said
from node.features.analytics.store.parts import DAMAGED, TABLES_FOLDER, Part, day_text
from node.features.analytics.store.shelf import Shelf
from node.features.analytics.store.writing import write_again
from node.inquiry import Gap

PART_ROWS_MAX: Final = 1_000_000
"""Of a table in a merged part: some seconds to write it again."""
MERGED_AT: Final = 8
"""So many parts of about one size become one: a row is written some five times in all."""
_SMALL_ROWS: Final = 4096  # all below are of one size
_PARTS_AT_ONCE: Final = 64
_CHORE_S: Final = 2.0  # then what has ended meanwhile has its turn
CHECK_EVERY_S: Final = 7 * DAY_S
_ASIDE_S: Final = 7 * DAY_S


def tidy(shelf: Shelf) -> bool:
    """See Tidy."""
    deadline = time.monotonic() + _CHORE_S
    _drop_old(shelf)
    _make_room(shelf)
    catalog, now = shelf.catalog, shelf.bounds.now
    crowded = "SELECT tenant, day FROM parts WHERE log = '' GROUP BY tenant, day HAVING count(*) > 1"
    several = catalog.parts_where(f"log = '' AND (tenant, day) IN ({crowded})")
    for parts in to_merge(several, today=day_of(now)):
        if shelf.check(parts):  # else a damage would get a new hash
            shelf.exchange(parts, [write_again(shelf.connection, shelf.work, parts)])
        if time.monotonic() > deadline:
            return True
    for part in catalog.parts_where("checked_at < ?", now - CHECK_EVERY_S):
        shelf.check([part])
        if time.monotonic() > deadline:
            return True
    return False


def to_merge(parts: Iterable[Part], *, today: int) -> list[list[Part]]:
    """Groups that are each to become one part. A day that is over gets as few as fit."""
    alike: dict[tuple[str, int, int], list[Part]] = defaultdict(list)
    for part in parts:
        size = 0 if part.day < today else ((part.rows // _SMALL_ROWS).bit_length() + 2) // 3
        if part.rows <= PART_ROWS_MAX // 2:
            alike[part.tenant, part.day, size].append(part)
    return [
        group
        for (_, day, _), some in alike.items()
        if len(some) >= (2 if day < today else MERGED_AT)
        for group in _filled(some)
        if len(group) > 1
    ]


def _filled(parts: Sequence[Part]) -> list[list[Part]]:
    groups: list[list[Part]] = [[]]
    rows = 0
    for part in parts:
        if rows + part.rows > PART_ROWS_MAX or len(groups[-1]) == _PARTS_AT_ONCE:
            groups.append([])
            rows = 0
        groups[-1].append(part)
        rows += part.rows
    return groups


def _drop_old(shelf: Shelf) -> None:
    first_day, now, execute = shelf.first_day, shelf.bounds.now, shelf.catalog.connection.execute
    for (day,) in execute(
        "SELECT DISTINCT day FROM parts WHERE day < ? AND log = ''", (first_day,)
    ).fetchall():
        _drop_day(shelf, day, "analytics_keep_s")
    with shelf.catalog.changing():
        execute("DELETE FROM workflows WHERE day < ?", (first_day,))
        execute("DELETE FROM retried WHERE day < ?", (first_day,))
        execute("DELETE FROM gaps WHERE until < ?", (now - shelf.bounds.keep_s,))
        execute("DELETE FROM damages WHERE day < ? OR (is_mended AND at < ?)", (first_day, now - _ASIDE_S))
    for path in DAMAGED.glob("*"):
        if path.stat().st_ctime < time.time() - _ASIDE_S:
            path.unlink()


def _make_room(shelf: Shelf) -> None:
    """Whole days, oldest first; of the last one that is left, its oldest parts."""
    catalog = shelf.catalog
    while catalog.size() > shelf.bounds.bytes_max:
        select = "SELECT min(day), max(day) FROM parts WHERE log = ''"
        day, last = catalog.connection.execute(select).fetchone()
        if day is None:
            return
        is_whole = day < max(last, day_of(shelf.bounds.now))
        parts = catalog.parts_where("day = ? AND log = ''", day)[: None if is_whole else 1]
        with catalog.changing():
            catalog.add_gap(Gap(day * DAY_S, (day + 1) * DAY_S if is_whole else parts[0].until, "disk"))
            catalog.put(DROPPED_BEFORE, day + is_whole)
        _drop(shelf, parts, "analytics_bytes_max")


def _drop_day(shelf: Shelf, day: int, limit: str) -> None:
    _drop(shelf, shelf.catalog.parts_where("day = ? AND log = ''", day), limit)


def _drop(shelf: Shelf, parts: list[Part], limit: str) -> None:
    shelf.exchange(parts, [])
    executions = sum(part.executions for part in parts)
    about: dict[str, str | int] = {"day": day_text(parts[0].day), "executions": executions, "limit": limit}
    shelf.said.append(Said("analytics.dropped", "old executions leave the tables of analytics", about))


def delete_retired(shelf: Shelf, before: float) -> None:
    """The files of parts that have counted no more since before then."""
    retired = shelf.catalog.retired(before)
    for _, part in retired:
        for file in part.files:
            part.path(file.table).unlink(missing_ok=True)
        with contextlib.suppress(OSError):  # others are in it
            part.path("executions").parent.rmdir()
    if retired:
        with shelf.catalog.changing():
            shelf.catalog.connection.executemany(
                "DELETE FROM retired WHERE rowid = ?", [row[:1] for row in retired]
            )


def delete_strays(shelf: Shelf) -> None:
    """Files that the catalog does not know: a keeper has died before it named them."""
    parts = shelf.catalog.parts() + [part for _, part in shelf.catalog.retired()]
    known = {part.path(file.table) for part in parts for file in part.files}
    for path in TABLES_FOLDER.glob("*/*/*.parquet"):
        if path not in known:
            path.unlink()
