"""Key rows: the replicated key material that classified values are encrypted with.

There can be millions of rows, so they are stored in `live.db` and not in memory. Changes since the last flush are
overlaid on what `KeyRowReader` reads. At a given log index, the combination is identical on every replica, no matter
when each one flushed. See docs/internals/adr/0043-per-execution-keys.md.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from node.coordinator.state.row_movers import PAGE_KEYS, Conversion, RowMover, Unwatch, watch_changes
from node.coordinator.state.state import State
from node.coordinator.state.tables import Columns, OnDiskRows, Rows, SqlReader, Table, TableOwner
from node.values.class_keys import derive_item_key_part, derive_key_part
from node.values.classified_format import ITEM_BYTES, ROW_BYTES, encode_classes
from node.values.data_subjects import DIGEST_BYTES, merge_digests, split_digests
from node.values.key_row_format import KEY_ROWS_TABLE, SUBJECTS_TABLE, KeyRow, decode_row, encode_row

_INNER_MAX: Final = 5  # one more than the kinds of subjects, which proves that there are several people


def execution_of(id: bytes, owner: KeyRow) -> str:
    """Return the execution id of a row, given its `KeyRows.owner`. Return "" for the row of a stored value."""
    return "" if owner.kept else owner.execution or id[:ROW_BYTES].hex()


class KeyRowReader:
    """Reads the key rows as of the last flush. Reading takes a few microseconds per row."""

    def __init__(self, read: SqlReader) -> None:
        self._read = read

    def row(self, id: bytes) -> bytes | None:
        """Return the encoded row, or None."""
        found = self._read("SELECT row FROM key_rows WHERE id = ?", id)
        return found[0][0] if found else None

    def rows(self, after: bytes, up_to: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return (id, encoded row) pairs, sorted by id."""
        return self._read(
            "SELECT id, row FROM key_rows WHERE id > ? AND id <= ? ORDER BY id LIMIT ?", after, up_to, limit
        )

    def about(self, subject: bytes, after: bytes = b"", limit: int = 1 << 62) -> list[bytes]:
        """Return the sorted ids of the rows that are indexed under this digest."""
        query = "SELECT id FROM key_subjects WHERE subject = ? AND id > ? ORDER BY id LIMIT ?"
        return [id for (id,) in self._read(query, subject, after, limit)]


LAST: Final = b"\xff" * (ROW_BYTES + ITEM_BYTES)


class KeyRows:
    """The key rows and their index by data subject. Without a `reader`, all rows stay in memory."""

    __slots__ = ("_added", "_added_before", "_changed", "_flushing", "_indexed", "on_row", "reader")

    def __init__(self) -> None:
        self.reader: KeyRowReader | None = None
        self._changed: dict[bytes, KeyRow | None] = {}
        self._flushing: dict[bytes, KeyRow | None] = {}
        # (subject, id) -> True if added, False if removed
        self._indexed: dict[tuple[bytes, bytes], bool] = {}
        self._added: dict[
            tuple[str, bytes], list[bytes]
        ] = {}  # "items" and "followers" of a row, in `_changed`
        self._added_before: dict[tuple[str, bytes], list[bytes]] = {}  # the same in `_flushing`
        self.on_row: Callable[[bytes, KeyRow], None] | None = None
        """A callback for each added or replaced row. legal_holds.py uses it to follow subjects and `feeds`."""

    # ---- reading ----------------------------------------------------------------------------------------------

    def get(self, id: bytes) -> KeyRow | None:
        """Return the row, or None if it never existed or was deleted."""
        if id in self._changed:
            return self._changed[id]
        if id in self._flushing:
            return self._flushing[id]
        found = self.reader.row(id) if self.reader is not None else None
        return None if found is None else decode_row(found)

    def owner(self, id: bytes) -> KeyRow | None:
        """Return the execution's row for a loop item, and otherwise the row itself."""
        return self.get(id[:ROW_BYTES])

    def page(
        self, after: bytes = b"", *, up_to: bytes = LAST, limit: int = 1000
    ) -> list[tuple[bytes, KeyRow]]:
        """Return a page of rows, sorted by id. Only the last page has fewer than `limit`."""
        newer = {id: row for id, row in (self._flushing | self._changed).items() if after < id <= up_to}
        gone = list(newer.values()).count(None)
        stored = self.reader.rows(after, up_to, limit + gone) if self.reader is not None else []
        rows = {id: decode_row(row) for id, row in stored if id not in newer} | newer
        return [(id, row) for id in sorted(rows) if (row := rows[id]) is not None][:limit]

    def items(self, id: bytes) -> Iterator[tuple[bytes, KeyRow]]:
        """Yield the rows of an execution's loop items."""
        owner = self.get(id)
        if owner is None or not owner.inner:
            return
        stored = self.reader.rows(id, id + LAST[ROW_BYTES:], 1 << 62) if self.reader is not None else []
        for each in sorted({*[each for each, _ in stored], *self._unflushed("items", id)}):
            if (row := self.get(each)) is not None:
                yield each, row

    def ids_for_subject(self, subject: bytes, *, after: bytes = b"", limit: int = 1 << 62) -> list[bytes]:
        """Return the sorted ids of the rows that name a data subject. Subject digests differ between tenants."""
        newer = self._flushing | self._changed
        stored = self.reader.about(subject, after, limit + len(newer)) if self.reader is not None else ()
        ids = [id for id, row in newer.items() if row is not None and subject in row.subjects and id > after]
        return sorted(ids + [id for id in stored if id not in newer])[:limit]

    def reachable_from(self, ids: Iterable[bytes]) -> dict[bytes, KeyRow]:
        """Return these rows and all rows that they feed, transitively. An erasure must cover all of them."""
        found: dict[bytes, KeyRow] = {}
        left = list(ids)
        while left:
            id = left.pop()
            if id not in found and (row := self.get(id)) is not None:
                found[id] = row
                left += self.fed_by(id, row)
        return found

    def fed_by(self, id: bytes, row: KeyRow) -> list[bytes]:
        """Return the ids of the rows that this row feeds.

        Its followers are included once it concerns more people than they name themselves.
        """
        if not row.inner:
            return list(row.feeds)
        stored = self.reader.about(id) if self.reader is not None else ()
        followers = {*stored, *self._unflushed("followers", id)}
        return [*row.feeds, *[each for each in sorted(followers) if self.get(each) is not None]]

    def _unflushed(self, kind: str, id: bytes) -> list[bytes]:
        return [*self._added_before.get((kind, id), ()), *self._added.get((kind, id), ())]

    def part(self, id: bytes, name: str) -> bytes:
        """Return the row's key material for a data class, or b"" if it has been erased."""
        row = self.get(id)
        if row is None or name in row.erased:
            return b""
        if row.seed:
            return derive_key_part(row.seed, name)
        if name in row.parts or len(id) == ROW_BYTES:
            return row.parts.get(name, b"")
        outer = self.part(id[:ROW_BYTES], name)
        return outer and derive_item_key_part(outer, id)

    # ---- part of `apply` --------------------------------------------------------------------------------------

    def add(self, id: bytes, row: KeyRow) -> None:
        """Add a new row, and propagate its subjects to the rows that it feeds."""
        self.add_unchanged(id, row)
        if row.follows:
            followed = self.get(row.follows)
            self._changed[id] = replace(row, inner=followed.inner) if followed is not None else row
        left = list(row.feeds) if row.subjects else []
        while left:
            each = left.pop()
            fed = self.get(each)
            if fed is None or not (fed.seed or fed.subjects) or len(fed.inner) >= _INNER_MAX * DIGEST_BYTES:
                continue
            inner = merge_digests(fed.inner, row.subjects)[: _INNER_MAX * DIGEST_BYTES]
            if inner != fed.inner:
                self.put(each, fed := replace(fed, inner=inner))
                left += self.fed_by(each, fed)

    def add_unchanged(self, id: bytes, row: KeyRow) -> None:
        """Add and index a row, without updating the rows that it is related to."""
        self.put(id, row)
        for subject in split_digests(row.subjects):
            self._indexed[subject, id] = True
        if len(id) > ROW_BYTES:
            self._added.setdefault(("items", id[:ROW_BYTES]), []).append(id)
        if row.follows:
            self._added.setdefault(("followers", row.follows), []).append(id)
            self._indexed[row.follows, id] = True

    def remove(self, id: bytes, row: KeyRow) -> None:
        """Delete one row and its index entries."""
        for subject in filter(None, (*split_digests(row.subjects), row.follows)):
            self._indexed[subject, id] = False
        self._changed[id] = None

    def put(self, id: bytes, row: KeyRow) -> None:
        """Replace a row with one that has the same subjects."""
        self._changed[id] = row
        if self.on_row is not None:
            self.on_row(id, row)

    def erase(self, id: bytes, now: float) -> None:
        """Erase a row's keys and subjects, leaving a record of when that happened.

        The caller must also erase the rows that it feeds (`reachable_from`). Loop items about other subjects keep their
        keys.
        """
        row = self.get(id)
        if row is None:
            return
        owner = self.owner(id) or row
        if len(id) == ROW_BYTES and row.classes:
            for each, item in list(self.items(id)):
                if item.subjects:
                    self._changed[each] = replace(
                        item, parts={name: self.part(each, name) for name in row.classes}
                    )
        erased = dict.fromkeys([*owner.classes, *owner.erased], int(now)) | row.erased
        self._put_anonymized(id, replace(row, names="", seed=b"", parts={}, erased=erased))

    def expire(self, id: bytes, names: Collection[str], now: float) -> None:
        """Erase the keys of data classes whose retention has ended, in a row and in its loop items.

        A row loses its subjects together with its last data class.
        """
        owner = self.get(id)
        if owner is None:
            return
        left = tuple([name for name in owner.classes if name not in names])
        for each, row in [*self.items(id), (id, owner)]:
            had = row.parts or owner.classes
            retained = [name for name in had if name not in names and name not in row.erased]
            parts = {name: self.part(each, name) for name in retained} if each == id or row.parts else {}
            erased = {name: int(now) for name in had if name in names} | row.erased
            after = replace(
                row, names=encode_classes(left) if each == id else "", seed=b"", parts=parts, erased=erased
            )
            if retained:
                self._changed[each] = after
            else:
                self._put_anonymized(each, after)

    def forget(self, id: bytes) -> None:
        """Delete a row and the rows of its loop items completely."""
        for each, row in [*self.items(id), (id, self.get(id))]:
            if row is not None:
                self.remove(each, row)

    def _put_anonymized(self, id: bytes, row: KeyRow) -> None:
        """Store the row without anything that identifies people. It still shows whether it has loop items."""
        for subject in split_digests(row.subjects):
            self._indexed[subject, id] = False
        inner = bytes(DIGEST_BYTES) if row.inner else b""
        self._changed[id] = replace(row, subjects=b"", inner=inner, uploads=(), is_barred=False)

    # ---- flushing ------------------------------------------------------------------------------------------

    def take_rows(self) -> tuple[list[Columns], list[Columns]]:
        """Return the rows to write and to delete in a flush. The previous flush must have completed."""
        changed = dict(self._changed)
        self._changed.clear()  # A move may be watching this object.
        self._flushing = changed if self.reader is not None else self._flushing | changed
        if self.reader is not None:
            self._added_before, self._added = self._added, {}
        put = [(id, encode_row(row)) for id, row in changed.items() if row is not None]
        return put, [(id,) for id, row in changed.items() if row is None]

    def flushed(self) -> None:
        """Record that the result of `take_rows` has been written."""
        if self.reader is not None:
            self._flushing = {}

    def take_subjects(self) -> tuple[list[Columns], list[Columns]]:
        """Return the subject index entries to write and to delete in a flush."""
        indexed, self._indexed = self._indexed, {}
        return [key for key, is_added in indexed.items() if is_added], [
            key for key, is_added in indexed.items() if not is_added
        ]


class _StoredKeyRows(OnDiskRows[bytes, KeyRow]):
    """Connects a state's `KeyRows` to its store."""

    __slots__ = ("key_rows",)

    def __init__(self) -> None:
        super().__init__()
        self.key_rows = KeyRows()

    def use_reader(self, read: SqlReader) -> None:
        self.key_rows.reader = KeyRowReader(read)

    def flushed(self) -> None:
        self.key_rows.flushed()

    def tenant_of_records(self, owner: str) -> str | None:
        try:
            row = self.key_rows.get(bytes.fromhex(owner.partition("/")[2]))
        except ValueError:
            return None
        return None if row is None else row.tenant


class _KeyRowTable(Table[_StoredKeyRows]):
    def pack(self, row: KeyRow) -> Columns:
        return (encode_row(row),)

    def unpack(self, columns: Columns) -> KeyRow:
        return decode_row(columns[0])

    def take(self, state: TableOwner) -> tuple[list[Columns], list[Columns]]:
        return key_rows_of(state).take_rows()

    def load(self, state: TableOwner, found: Iterable[Columns]) -> None:
        """Do nothing, because the rows stay on disk."""


class _SubjectTable(Table[Rows[tuple[bytes, bytes], None]]):
    def take(self, state: TableOwner) -> tuple[list[Columns], list[Columns]]:
        return key_rows_of(state).take_subjects()

    def load(self, state: TableOwner, found: Iterable[Columns]) -> None:
        """Do nothing, because the index stays on disk."""


class _KeyRowMover(RowMover[bytes, KeyRow]):
    """Moves key rows, and with them their entries in `SUBJECTS`."""

    def get(self, state: State, key: bytes) -> KeyRow | None:
        return key_rows_of(state).get(key)

    def pages(self, state: State, tenant: str) -> Iterator[list[bytes]]:
        after = b""
        while page := key_rows_of(state).page(after, limit=PAGE_KEYS):
            after = page[-1][0]
            yield [id for id, row in page if row.tenant == tenant]

    def watch(self, state: State, tenant: str, on_change: Callable[[bytes], None]) -> Unwatch:
        return watch_changes(key_rows_of(state), "_changed", lambda id, _: on_change(id))

    def convert(self, row: KeyRow, conversion: Conversion) -> KeyRow:
        return replace(row, ended=round(conversion.time(row.ended)))

    def add(self, state: State, key: bytes, row: KeyRow) -> None:
        key_rows_of(state).add_unchanged(key, row)

    def delete(self, state: State, key: bytes) -> None:
        if (row := self.get(state, key)) is not None:
            key_rows_of(state).remove(key, row)


KEY_ROWS: Final = _KeyRowTable(
    KEY_ROWS_TABLE,
    "id BLOB, row BLOB",
    _StoredKeyRows,
    home="slice",
    mover=_KeyRowMover(row_owner=lambda row: row.tenant),
)
SUBJECTS: Final = _SubjectTable(
    SUBJECTS_TABLE, "subject BLOB, id BLOB", Rows[tuple[bytes, bytes], None], home="slice"
)


def tenant_of_key_row(state: TableOwner, id: bytes) -> str | None:
    """Return the tenant of a key row, or None if there is no such row."""
    owner = key_rows_of(state).owner(id)
    return None if owner is None else owner.tenant


def key_rows_of(state: TableOwner) -> KeyRows:
    """Return the key rows of a state."""
    return KEY_ROWS.of(state).key_rows


def why_keys_unusable(state: TableOwner, ids: Iterable[bytes]) -> str:
    """Return why values encrypted with these rows may no longer be processed, or "" if they may."""
    # A failing step stores these texts in the replicated history, so they must be the same in every version.
    for id in ids:
        row = key_rows_of(state).get(id)
        if row is None or not row.seed:
            return "marked data of it is erased, or has had its time; start the workflow anew"
        if row.is_barred:
            return "its data is to be erased, and is kept only for a hold"
    return ""
