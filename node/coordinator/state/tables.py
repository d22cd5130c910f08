"""Replicated tables, each declared once: rows in memory, `live.db`, snapshots and backups follow from it.

    NOTES = Table("notes", "tenant TEXT, name TEXT, row BLOB", Rows[tuple[str, str], Note], home="tenant")

A table has a **home**: `cluster`, `tenant`, or `slice` (of the hash of an execution's id, or of a key). By it the state
can be split. Names of tables and columns, and how a row is encoded, are the format on disk and of snapshots. A version
refuses rows of a table that it does not know: one that is new stays empty until all members speak the feature level of
the commands that write to it.
"""

from __future__ import annotations

from collections.abc import Callable, ItemsView, Iterable, Iterator, Sequence, ValuesView
from operator import attrgetter
from sys import intern
from typing import TYPE_CHECKING, Any, ClassVar, Final, Generic, Literal, TypeVar, cast, get_args

import msgspec
from msgspec import Struct
from msgspec.structs import astuple

if TYPE_CHECKING:
    from node.coordinator.state.effects import TimerSet
    from node.coordinator.state.resources.packages import PackageCatalog
    from node.coordinator.state.state import State
    from node.language.packages.descriptions import PackageDescription
    from node.language.versions.calls import SubWorkflowCall

K = TypeVar("K")
R = TypeVar("R")
T = TypeVar("T", bound="Rows[Any, Any]")

Home = Literal["cluster", "tenant", "slice"]
Columns = tuple[Any, ...]

encode: Final = msgspec.msgpack.Encoder().encode


class Rows(dict[K, R]):
    """The rows of a table by key. `changed`: the keys that the store has not written yet."""

    __slots__ = ("changed",)

    def __init__(self) -> None:
        super().__init__()
        self.changed: dict[K, None] = {}

    def __setitem__(self, key: K, row: R) -> None:
        self.changed[key] = None
        super().__setitem__(key, row)

    def __delitem__(self, key: K) -> None:
        super().__delitem__(key)
        self.changed[key] = None

    def drop(self, key: K) -> R | None:
        """Take a row out; None: there was none."""
        row = self.get(key)
        if row is not None:
            del self[key]
        return row

    pop = popitem = clear = update = setdefault = __ior__ = None  # type: ignore[assignment]
    """Those of dict would tell the store nothing."""

    def load(self, rows: Iterable[tuple[K, R]]) -> None:
        """From the store, into an empty table; whoever keeps something beside the rows computes it here."""
        super().update(rows)

    def timers(self, now: float) -> Iterable[Sequence[TimerSet]]:
        """Moments that a new leader is to be told of, by `ROW_TIMER` (effects.py): those that come soon first. The
        table changes while they are taken: each part is found within a millisecond, and may be empty."""
        return ()

    def calls(self, tenant: str) -> Iterable[tuple[str, SubWorkflowCall]]:
        """The workflows that rows of this tenant start, each with what people call the row."""
        return ()

    def dependents_of(
        self, package: PackageDescription, others: PackageCatalog
    ) -> Iterable[tuple[str, str, str]]:
        """(tenant, what people call such a row, its name) of those that the other packages would not do for."""
        return ()

    def referred_payloads(self) -> Iterable[Iterable[bytes]]:
        """Of each row, those that it refers to, each once (payloads.py)."""
        return ()

    def reset_after_recovery(self) -> None:
        """Part of `apply`: the cluster goes on from a copy, or from one voter's log. What came after that is not known,
        and may have happened."""

    def workflow_deleted(self, key: str) -> None:
        """Part of `apply`, for tables of features: the workflow with this `tenants.key_of` is gone."""

    def voter_revoked(self) -> None:
        """Part of `apply`: what was on the disk of a node that may vote is in other hands."""

    def check_invariants(self) -> None:
        """Raise AssertionError where the table contradicts itself."""


class PackedRows(Rows[K, R]):
    """Very many rows, few of them in use: each is kept as msgpack, in a fifth of the memory, and decoded whenever
    somebody looks at it."""

    __slots__ = ()

    decoder: ClassVar[msgspec.msgpack.Decoder[Any]]
    """Of a row."""

    def __getitem__(self, key: K) -> R:
        row: R = self.decoder.decode(cast(bytes, super().__getitem__(key)))
        return row

    def __setitem__(self, key: K, row: R) -> None:
        super().__setitem__(key, cast(R, encode(row)))

    def __iter__(self) -> Iterator[K]:
        """With an own one, `dict(rows)` asks for each row, too."""
        return super().__iter__()

    def get(self, key: K) -> R | None:  # type: ignore[override]
        """See dict."""
        packed = super().get(key)
        return None if packed is None else self.decoder.decode(cast(bytes, packed))

    def items(self) -> ItemsView[K, R]:  # type: ignore[override]
        """See dict."""
        return ItemsView(self)

    def values(self) -> ValuesView[R]:  # type: ignore[override]
        """See dict."""
        return ValuesView(self)

    def load(self, rows: Iterable[tuple[K, R]]) -> None:
        """See Rows."""
        super().load((key, cast(R, encode(row))) for key, row in rows)


class SqliteTable:
    """A table as sqlite has it. The first `keys` columns are its key."""

    def __init__(
        self,
        name: str,
        columns: str,
        *,
        home: Home,
        keys: int = 1,
        is_copied: bool = True,
        is_big: bool = False,
        order: str = "",
    ) -> None:
        """`is_copied`: backups have it. `is_big`: rows of many KB, which sqlite keeps better beside the keys.
        `order`: of the rows in memory; without it, that of the keys."""
        named = [column.split(" ")[0] for column in columns.split(", ")]
        key = ", ".join(named[:keys])
        self.name = name
        self.home: Home = home
        self.keys = keys
        self.is_copied = is_copied
        is_number = keys == 1 and columns.startswith(f"{key} INTEGER")
        primary = f"{columns.replace(',', ' NOT NULL,')} NOT NULL, PRIMARY KEY ({key})"
        self.schema = f"CREATE TABLE IF NOT EXISTS {name} ({primary})" + (
            "" if is_number or is_big else " WITHOUT ROWID"
        )
        placeholders = ", ".join("?" * len(named))
        self.select = f"SELECT {', '.join(named)} FROM {name} ORDER BY {order or key}"  # noqa: S608 - our own names, here and below
        self.put = f"INSERT OR REPLACE INTO {name} VALUES ({placeholders})"  # noqa: S608
        self.put_many = f"INSERT OR REPLACE INTO {name} VALUES {{}}"  # noqa: S608
        self.delete = f"DELETE FROM {name} WHERE {' = ? AND '.join(named[:keys])} = ?"  # noqa: S608
        self.has_blob = named[-1] == "row"


class Table(SqliteTable, Generic[T]):
    """Rows by key. The column `row` has a row as msgpack; without one, the columns behind the key are its fields."""

    def __init__(
        self, name: str, columns: str, rows: type[T], *, home: Home, at: str = "", **options: Any
    ) -> None:
        """`at`: where the state has the rows, if a part of it owns them."""
        key, kind = _types(rows)
        super().__init__(name, columns, home=home, keys=len(get_args(key)) or 1, **options)
        self.rows = rows
        self.at = at
        self._get: Callable[[State], Any] = attrgetter(at) if at else self._feature_rows
        self._kind = kind
        self._decode = msgspec.msgpack.Decoder(kind).decode if self.has_blob else None

    def of(self, state: State) -> T:
        """The rows in a state."""
        return cast(T, self._get(state))

    def _feature_rows(self, state: State) -> Any:
        return state.more[self.name]

    def pack(self, row: Any) -> Columns:
        """The columns behind the key."""
        if self.has_blob:
            return (encode(row),)
        return astuple(row) if isinstance(row, Struct) else (row,)

    def unpack(self, columns: Columns) -> Any:
        """The row of such columns."""
        if self._decode is not None:
            return self._decode(columns[0])
        return self._kind(*columns)

    def take(self, state: State) -> tuple[list[Columns], list[Columns]]:
        """(rows to put, keys to delete) since the last call."""
        rows = self.of(state)
        if not rows.changed:
            return [], []
        changed, rows.changed = rows.changed, {}
        if self.keys == 1:
            put = [(key, *self.pack(rows[key])) for key in changed if key in rows]
            return put, [(key,) for key in changed if key not in rows]
        put = [(*key, *self.pack(rows[key])) for key in changed if key in rows]
        return put, [key for key in changed if key not in rows]

    def load(self, state: State, found: Iterable[Columns]) -> None:
        """Rows of `select`, into an empty state."""
        keys = self.keys
        if keys == 1:
            self.of(state).load((columns[0], self.unpack(columns[1:])) for columns in found)
        else:
            self.of(state).load(
                (_intern_key(columns[:keys]), self.unpack(columns[keys:])) for columns in found
            )


class SingleRowTable(SqliteTable):
    """A table of one row, for a part of the state that has no key. There is no row while it is the default."""

    def __init__(self, name: str, columns: str, kind: type, *, home: Home, at: str, **options: Any) -> None:
        super().__init__(name, f"one INTEGER, {columns}", home=home, **options)
        self._owner, _, self._name = at.rpartition(".")
        self._get: Callable[[State], Any] = attrgetter(at)
        self._kind = kind
        self._default = kind()
        self._decode: Callable[[bytes], object] = msgspec.msgpack.Decoder(kind).decode

    def take(self, state: State) -> tuple[list[Columns], list[Columns]]:
        """(the row, nothing)"""
        value = self._get(state)
        if value == self._default:
            return [], []
        if self.has_blob:
            return [(1, encode(value))], []
        return [(1, *(astuple(value) if isinstance(value, Struct) else (value,)))], []

    def load(self, state: State, found: Iterable[Columns]) -> None:
        """The row of `select`, if there is one."""
        for _, *columns in found:
            value = self._decode(columns[0]) if self.has_blob else self._kind(*columns)
            setattr(attrgetter(self._owner)(state) if self._owner else state, self._name, value)


def _intern_key(key: Columns) -> Columns:
    """The same key, of texts that are in memory once: tenants and names are in many keys."""
    return tuple([intern(part) if type(part) is str else part for part in key])


def _types(rows: Any) -> tuple[Any, Any]:
    """(key, row) of `Rows[key, row]`, or of a class made of it."""
    key, row = get_args(rows) or get_args(rows.__orig_bases__[0])
    return key, row
