"""An execution's row and those of its items change in separate steps: a loop has up to a million, and one `apply` some
milliseconds. Part of `apply`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from msgspec.structs import replace

from node.coordinator.state.privacy.key_rows import LAST, KeyRow, KeyRows
from node.coordinator.state.privacy.legal_holds import has_keys
from node.values.classified_format import ROW_BYTES
from node.values.data_subjects import DIGEST_BYTES

ROWS_PER_BATCH: Final = 200
"""In one turn of the loop, and in one command: some milliseconds."""
ITEM_LOOKUP_COST: Final = 10
"""A look that finds items counts as so many rows."""


def may_have_items(id: bytes, row: KeyRow) -> bool:
    """Without a look at them."""
    return len(id) == ROW_BYTES and bool(row.inner)


def item_rows_of(keys: KeyRows, id: bytes, *, after: bytes = b"", limit: int) -> list[tuple[bytes, KeyRow]]:
    """Some rows of an execution's items, in order."""
    last = id + LAST[ROW_BYTES:]
    if keys.reader is not None and not keys._unflushed("items", id) and not keys.reader.rows(id, last, 1):
        return []  # most parents have none, and `page` goes through all that is not flushed
    return keys.page(after or id, up_to=last, limit=limit)


def give_own_keys(keys: KeyRows, id: bytes, *, after: bytes, limit: int) -> list[bytes]:
    """To some items of an execution, so that they open without it. The ids that it has come to."""
    owner, items = keys.get(id), item_rows_of(keys, id, after=after, limit=limit)
    assert owner is not None, "it has items"
    for each, item in items:
        if item.subjects:
            parts = {name: part for name in owner.classes if (part := keys.part(each, name))}
            keys.put(each, replace(item, parts=item.parts | parts))
    return [each for each, _ in items]


@contextmanager
def without_items(keys: KeyRows, id: bytes) -> Iterator[None]:
    """Within it `erase`, `expire` and `forget` of this row do not go through its items."""
    row = keys.get(id)
    if row is None or not row.inner:
        yield
        return
    keys.put(id, replace(row, inner=b""))
    yield
    if (after := keys.get(id)) is not None:
        keys.put(id, replace(after, inner=row.inner if has_keys(after) else bytes(DIGEST_BYTES)))
