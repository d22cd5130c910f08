"""The rows that marked values are sealed under (docs/adr/0043-a-key-is-a-row.md). Part of the replicated state.

There are millions, so they are in `live.db` and not in memory: what has changed since the last flush lies over what the
`Shelf` reads there. Both together are the same on every replica at one index, whenever it has flushed.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import TYPE_CHECKING, Final, Protocol

import msgspec
from msgspec import Struct
from msgspec.structs import astuple, replace

from node.caller import DEFAULT_TENANT
from node.coordinator.state.tables import Columns, Rows, Table, encode
from node.values.class_keys import derive_item_key_part, derive_key_part
from node.values.classified_format import ITEM_BYTES, ROW_BYTES, DataClasses, decode_classes, encode_classes
from node.values.data_subjects import DIGEST_BYTES, count_people, merge_digests, split_digests

if TYPE_CHECKING:
    from node.coordinator.state.state import State

_INNER_MAX: Final = 5  # one more than there are kinds of subjects: enough to tell that it is several people


class KeyRow(Struct, array_like=True, frozen=True, gc=False):
    """The keys of one execution, of the items of its loops that are about one person, or of one kept value. It belongs
    to the slice of that execution or key.

    An item has no keys of its own while its execution has them: they follow from those. Its classes, workflow, hosts
    and times are those of its execution, too (`KeyRows.owner`).
    """

    tenant: str
    names: str = ""  # see `classes`
    seed: bytes = b""  # b"": one class at least is erased; `parts` has the others
    subjects: bytes = b""  # digests, joined (node/values/subjects.py)
    workflow: str = ""
    ended: int = 0  # cluster time at which the last of its users has ended
    users: int = 0  # live executions that need it: its own and its forks; 1 while a kept value lives
    hosts: tuple[str, ...] = ()  # that marked values were sent to
    execution: str = ""  # where that is not its own id: see `execution_of`
    feeds: tuple[bytes, ...] = ()  # rows whose values may tell of its own: they are erased with it
    inner: bytes = b""  # some subjects of the rows that feed it
    uploads: tuple[bytes, ...] = ()  # payloads that its marked values came as
    steps: dict[str, DataClasses] = {}  # classes of steps, by marks that are kept beside the workflow
    kept: str = ""  # the name of the kept value that it is of
    parts: dict[str, bytes] = {}
    erased: dict[str, int] = {}  # class -> since when
    is_barred: bool = False  # it would be erased but for a hold: it opens with `data:held` only
    follows: bytes = (
        b""  # a row that feeds it and has no room to say so: a parent's, or that of a fork's origin
    )

    @property
    def classes(self) -> DataClasses:
        """Those that values were sealed with, and that still open."""
        return decode_classes(self.names)

    @property
    def is_shared(self) -> bool:
        """Is it about several people?"""
        return count_people(self.subjects + self.inner) > 1


def execution_of(id: bytes, owner: KeyRow) -> str:
    """The execution of a row, given `KeyRows.owner` of it; "": it is of a kept value."""
    return "" if owner.kept else owner.execution or id[:ROW_BYTES].hex()


class KeyRowReader(Protocol):
    """The rows as the last flush has left them. Each call takes some microseconds for a row."""

    def row(self, id: bytes) -> bytes | None:
        """Encoded."""
        ...

    def rows(self, after: bytes, up_to: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """(id, encoded row), in order."""
        ...

    def about(self, subject: bytes, after: bytes = b"", limit: int = 1 << 62) -> list[bytes]:
        """Ids of the rows that have this digest, in order."""
        ...


LAST: Final = b"\xff" * (ROW_BYTES + ITEM_BYTES)

_decode: Final = msgspec.msgpack.Decoder(KeyRow).decode
_IDLE_FIELD_COUNT: Final = KeyRow.__struct_fields__.index("users")
_COMMON_FIELD_COUNT: Final = KeyRow.__struct_fields__.index("hosts") + 1
_UNUSED: Final = astuple(KeyRow(""))


def encode_row(row: KeyRow) -> bytes:
    """Without the default tenant's name, and without the fields at its end that most rows do not use."""
    fields = astuple(row)
    if fields[_COMMON_FIELD_COUNT:] == _UNUSED[_COMMON_FIELD_COUNT:]:
        fields = fields[: _COMMON_FIELD_COUNT if row.users or row.hosts else _IDLE_FIELD_COUNT]
    return encode(("", *fields[1:]) if row.tenant == DEFAULT_TENANT else fields)


def decode_row(encoded: bytes) -> KeyRow:
    """Raises msgspec.DecodeError."""
    row = _decode(encoded)
    return row if row.tenant else replace(row, tenant=DEFAULT_TENANT)


class KeyRows:
    """Owner of both tables. Without a shelf all rows stay in memory."""

    __slots__ = ("_added", "_added_before", "_changed", "_flushing", "_indexed", "none", "on_row", "reader")

    def __init__(self) -> None:
        self.reader: KeyRowReader | None = None
        self._changed: dict[bytes, KeyRow | None] = {}
        self._flushing: dict[bytes, KeyRow | None] = {}
        self._indexed: dict[tuple[bytes, bytes], bool] = {}  # (subject, id) -> whether it comes or goes
        self._added: dict[
            tuple[str, bytes], list[bytes]
        ] = {}  # "items" and "followers" of a row, in `_changed`
        self._added_before: dict[tuple[str, bytes], list[bytes]] = {}  # the same in `_flushing`
        self.none: Rows[bytes, KeyRow] = Rows()
        """What the tables have in memory."""
        self.on_row: Callable[[bytes, KeyRow], None] | None = None
        """Hears of each row that is added or put: holds.py follows subjects and `feeds` by it."""

    # ---- reading ----------------------------------------------------------------------------------------------

    def get(self, id: bytes) -> KeyRow | None:
        """None: there never was one, or it is forgotten."""
        if id in self._changed:
            return self._changed[id]
        if id in self._flushing:
            return self._flushing[id]
        found = self.reader.row(id) if self.reader is not None else None
        return None if found is None else decode_row(found)

    def owner(self, id: bytes) -> KeyRow | None:
        """Of an item the row of its execution; of any other row itself."""
        return self.get(id[:ROW_BYTES])

    def page(
        self, after: bytes = b"", *, up_to: bytes = LAST, limit: int = 1000
    ) -> list[tuple[bytes, KeyRow]]:
        """Rows in the order of ids; fewer than `limit` only at the end."""
        newer = {id: row for id, row in (self._flushing | self._changed).items() if after < id <= up_to}
        gone = list(newer.values()).count(None)
        stored = self.reader.rows(after, up_to, limit + gone) if self.reader is not None else []
        rows = {id: decode_row(row) for id, row in stored if id not in newer} | newer
        return [(id, row) for id in sorted(rows) if (row := rows[id]) is not None][:limit]

    def items(self, id: bytes) -> Iterator[tuple[bytes, KeyRow]]:
        """The rows of an execution's items."""
        owner = self.get(id)
        if owner is None or not owner.inner:
            return
        stored = self.reader.rows(id, id + LAST[ROW_BYTES:], 1 << 62) if self.reader is not None else []
        for each in sorted({*[each for each, _ in stored], *self._unflushed("items", id)}):
            if (row := self.get(each)) is not None:
                yield each, row

    def ids_for_subject(self, subject: bytes, *, after: bytes = b"", limit: int = 1 << 62) -> list[bytes]:
        """Ids of the rows that name the subject with this digest, in order. Digests of two tenants differ."""
        newer = self._flushing | self._changed
        stored = self.reader.about(subject, after, limit + len(newer)) if self.reader is not None else ()
        ids = [id for id, row in newer.items() if row is not None and subject in row.subjects and id > after]
        return sorted(ids + [id for id in stored if id not in newer])[:limit]

    def reachable_from(self, ids: Iterable[bytes]) -> dict[bytes, KeyRow]:
        """These rows, and all that they feed: what has to go for them to be gone."""
        found: dict[bytes, KeyRow] = {}
        left = list(ids)
        while left:
            id = left.pop()
            if id not in found and (row := self.get(id)) is not None:
                found[id] = row
                left += self.fed_by(id, row)
        return found

    def fed_by(self, id: bytes, row: KeyRow) -> list[bytes]:
        """The rows that it feeds. Those that follow it count once it is about more people than they name."""
        if not row.inner:
            return list(row.feeds)
        stored = self.reader.about(id) if self.reader is not None else ()
        followers = {*stored, *self._unflushed("followers", id)}
        return [*row.feeds, *[each for each in sorted(followers) if self.get(each) is not None]]

    def _unflushed(self, kind: str, id: bytes) -> list[bytes]:
        return [*self._added_before.get((kind, id), ()), *self._added.get((kind, id), ())]

    def part(self, id: bytes, name: str) -> bytes:
        """What a row gives to the keys of a class; b"": it is gone."""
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
        """A new one. The rows that it feeds learn of its subjects."""
        self.put(id, row)
        for subject in split_digests(row.subjects):
            self._indexed[subject, id] = True
        if len(id) > ROW_BYTES:
            self._added.setdefault(("items", id[:ROW_BYTES]), []).append(id)
        if row.follows:
            self._added.setdefault(("followers", row.follows), []).append(id)
            self._indexed[row.follows, id] = True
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

    def put(self, id: bytes, row: KeyRow) -> None:
        """In the place of one with the same subjects."""
        self._changed[id] = row
        if self.on_row is not None:
            self.on_row(id, row)

    def erase(self, id: bytes, now: float) -> None:
        """Its keys and subjects are gone; that and when they went stays. Whoever erases a row erases what it feeds
        (`reached`). Items about others keep their keys."""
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
        """These classes of an execution or kept value have had their time, in its items too. With its last class a
        row loses its subjects."""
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
        """Nothing is left of a row and of those of its items."""
        for each, row in [*self.items(id), (id, self.get(id))]:
            if row is not None:
                self._put_anonymized(each, row)
                if row.follows:
                    self._indexed[row.follows, each] = False
                self._changed[each] = None

    def _put_anonymized(self, id: bytes, row: KeyRow) -> None:
        """Kept without what tells of people. That there are items is still to be seen."""
        for subject in split_digests(row.subjects):
            self._indexed[subject, id] = False
        inner = bytes(DIGEST_BYTES) if row.inner else b""
        self._changed[id] = replace(row, subjects=b"", inner=inner, uploads=(), is_barred=False)

    # ---- the store --------------------------------------------------------------------------------------------

    def take_rows(self) -> tuple[list[Columns], list[Columns]]:
        """For a flush. The one before is on the shelf by then."""
        changed, self._changed = self._changed, {}
        self._flushing = changed if self.reader is not None else self._flushing | changed
        if self.reader is not None:
            self._added_before, self._added = self._added, {}
        put = [(id, encode_row(row)) for id, row in changed.items() if row is not None]
        return put, [(id,) for id, row in changed.items() if row is None]

    def flushed(self) -> None:
        """What `take_rows` gave is on the shelf."""
        if self.reader is not None:
            self._flushing = {}

    def take_subjects(self) -> tuple[list[Columns], list[Columns]]:
        """The same of the index."""
        indexed, self._indexed = self._indexed, {}
        return [key for key, is_added in indexed.items() if is_added], [
            key for key, is_added in indexed.items() if not is_added
        ]


class _KeyRowTable(Table[Rows[bytes, KeyRow]]):
    def take(self, state: State) -> tuple[list[Columns], list[Columns]]:
        return state.key_rows.take_rows()

    def load(self, state: State, found: Iterable[Columns]) -> None:
        """They stay where they are."""


class _SubjectTable(Table[Rows[tuple[bytes, bytes], None]]):
    def take(self, state: State) -> tuple[list[Columns], list[Columns]]:
        return state.key_rows.take_subjects()

    def load(self, state: State, found: Iterable[Columns]) -> None:
        """They stay where they are."""


KEY_ROWS: Final = _KeyRowTable(
    "key_rows", "id BLOB, row BLOB", Rows[bytes, KeyRow], home="slice", at="key_rows.none"
)
SUBJECTS: Final = _SubjectTable(
    "key_subjects", "subject BLOB, id BLOB", Rows[tuple[bytes, bytes], None], home="slice", at="key_rows.none"
)
