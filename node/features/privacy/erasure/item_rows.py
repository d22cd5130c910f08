"""Helpers for `apply` that change the key rows of loop items separately from that of their execution.

A loop can have a million items, but one `apply` must finish within a few milliseconds.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from msgspec.structs import replace

from node.features.privacy.protection.key_rows import LAST, KeyRows
from node.features.privacy.protection.legal_holds import has_keys
from node.values.classified_format import ROW_BYTES
from node.values.data_subjects import DIGEST_BYTES
from node.values.key_row_format import KeyRow

ROWS_PER_BATCH: Final = 200
"""The rows handled in one command or one event loop iteration, which takes a few milliseconds."""
ITEM_LOOKUP_COST: Final = 10
"""The cost of a lookup that finds items, measured in rows."""


def may_have_items(id: bytes, row: KeyRow) -> bool:
    """Return whether a key row may have item rows, without looking them up."""
    return len(id) == ROW_BYTES and bool(row.inner)


def item_rows_of(keys: KeyRows, id: bytes, *, after: bytes = b"", limit: int) -> list[tuple[bytes, KeyRow]]:
    """Return one page of an execution's item rows, in order."""
    last = id + LAST[ROW_BYTES:]
    if keys.reader is not None and not keys._unflushed("items", id) and not keys.reader.rows(id, last, 1):
        return []  # most parents have no items, and `page` scans all unflushed rows
    return keys.page(after or id, up_to=last, limit=limit)


def give_own_keys(keys: KeyRows, id: bytes, *, after: bytes, limit: int) -> list[bytes]:
    """Give one page of items their own key parts, so that they no longer need the execution's keys.

    Returns the ids of the rows in the page.
    """
    owner, items = keys.get(id), item_rows_of(keys, id, after=after, limit=limit)
    assert owner is not None, "it has items"
    for each, item in items:
        if item.subjects:
            parts = {name: part for name in owner.classes if (part := keys.part(each, name))}
            keys.put(each, replace(item, parts=item.parts | parts))
    return [each for each, _ in items]


@contextmanager
def without_items(keys: KeyRows, id: bytes) -> Iterator[None]:
    """Make `erase`, `expire` and `forget` of this key row skip its items, for the duration of the block."""
    row = keys.get(id)
    if row is None or not row.inner:
        yield
        return
    keys.put(id, replace(row, inner=b""))
    yield
    if (after := keys.get(id)) is not None:
        keys.put(id, replace(after, inner=row.inner if has_keys(after) else bytes(DIGEST_BYTES)))
