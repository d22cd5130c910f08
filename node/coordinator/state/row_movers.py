"""Defines how the rows of a table move with their tenant to another partition.

A table whose first key column is `tenant` needs no declaration, and a table of the `cluster` never moves. Any other
table names its mover:

    Table("timers", "id TEXT, row BLOB", Rows[str, Timer], home="slice", mover=RowMover("due", row_owner=...))

A table also needs its own mover if its rows have deadlines in cluster time, or if `Rows.__setitem__` and
`Rows.__delitem__` do not maintain all of its indexes. node/features/partitions/tenant_state uses the movers.

The movers of the core tables are in core_movers.py, because `State` imports the modules of those tables.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from node.authorization.tenants import name_of
from node.coordinator.state.state import State
from node.coordinator.state.tables import Columns, TableMover

PAGE_KEYS: Final = 1000
"""The number of keys that a scan examines before it lets the event loop run."""
Unwatch = Callable[[], None]


class Conversion(NamedTuple):
    """Converts the times and execution numbers of the source partition to those of the target."""

    clock_offset_s: float
    number: Callable[[int], int]
    """Returns the target's number for the tenant's newest execution up to a number of the source, or 0."""

    def time(self, at: float) -> float:
        """Convert a cluster time. The value 0 means "none", and does not change."""
        return at and at + self.clock_offset_s

    def times(self, row: Any, *fields: str) -> Any:
        """Return a copy of a struct, with these cluster times converted."""
        return replace(row, **{name: self.time(getattr(row, name)) for name in fields})


class Arrival(NamedTuple):
    """Describes a tenant whose last row has arrived. `counter` is the source's `RowMover.counter`."""

    tenant: str
    partition_number: int
    counter: int


class RowLimit(NamedTuple):
    """A limit on the rows of all tenants in a partition."""

    name: str
    value: Callable[[State], int]


def first_column(key: Any) -> str:
    """Return the tenant of a key that is, or starts with, the tenant."""
    return key[0] if type(key) is tuple else key  # type: ignore[no-any-return]


def tenant_in_name(key: Any) -> str:
    """Return the tenant of a key that is, or starts with, a `tenants.key_of`."""
    return name_of(first_column(key))[0]


class RowMover[K, R](TableMover):
    """Finds, converts, stores and deletes the rows of a tenant in one table."""

    def __init__(
        self,
        *times: str,
        key_owner: Callable[[K], str] = first_column,
        row_owner: Callable[[R], str] | None = None,
        limit: RowLimit | None = None,
    ) -> None:
        """Declare how rows move.

        - `times`: The fields with a cluster time from which a deadline or an expiry follows.
        - `key_owner`, `row_owner`: Return the tenant of a row. Use the second only if the key does not show it.
        - `limit`: A move is refused if the tenant's rows would exceed it.
        """
        self._times = times
        self.key_owner = key_owner
        self.row_owner = row_owner
        self.limit = limit

    # ---- Reading, on a leader ------------------------------------------------------------------------------

    def get(self, state: State, key: K) -> R | None:
        """Return a row of any tenant, or None."""
        return self.table.of(state).get(key)  # type: ignore[no-any-return]

    def owner(self, key: K, row: R) -> str:
        """Return the tenant of a row."""
        return self.key_owner(key) if self.row_owner is None else self.row_owner(row)

    def has(self, state: State, key: K, tenant: str) -> bool:
        """Return whether a row exists and belongs to the tenant."""
        if self.row_owner is None and self.key_owner(key) != tenant:
            return False
        return (row := self.get(state, key)) is not None and self.owner(key, row) == tenant

    def all_keys(self, state: State) -> list[K]:
        """Return the keys of all tenants."""
        return list(self.table.of(state))

    def pages(self, state: State, tenant: str) -> Iterator[list[K]]:
        """Yield the keys of the tenant's rows in pages, which may be empty. The state may change between pages."""
        keys = self.all_keys(state)
        for first in range(0, len(keys), PAGE_KEYS):
            yield [key for key in keys[first : first + PAGE_KEYS] if self.has(state, key, tenant)]

    def watch(self, state: State, tenant: str, on_change: Callable[[K], None]) -> Unwatch:
        """Report the keys of the tenant's rows as `apply` changes them. With a `row_owner`, report all keys."""

        def report(key: K, _: None) -> None:
            if self.row_owner is not None or self.key_owner(key) == tenant:
                on_change(key)

        return watch_changes(self.table.of(state), "changed", report)

    def convert(self, row: R, conversion: Conversion) -> R:
        """Return the row as the target must store it. The given row must not change."""
        return conversion.times(row, *self._times) if self._times else row

    def encode(self, key: K, row: R) -> Columns:
        """Return the columns of a row."""
        return (*(key if isinstance(key, tuple) else (key,)), *self.table.pack(row))

    def numbers_of(self, row: R) -> Iterable[int]:
        """Return the execution numbers that `convert` must map exactly."""
        return ()

    def plans_of(self, row: R) -> Iterable[bytes]:
        """Return a definition's hash for each reference that the row holds."""
        return ()

    def payloads_of(self, state: State, row: R) -> Iterable[bytes]:
        """Return the payloads that the row refers to, without duplicates."""
        return self.table.of(state).payloads_of(row)  # type: ignore[no-any-return]

    def counter(self, state: State) -> int:
        """Return a partition-wide counter that the target must continue from, or 0."""
        return 0

    # ---- Writing, inside `apply` ---------------------------------------------------------------------------

    def decode(self, columns: Columns) -> tuple[K, R]:
        """Return the key and the row that `encode` was given."""
        count = self.table.keys
        return columns[:count] if count > 1 else columns[0], self.table.unpack(columns[count:])  # type: ignore[return-value]

    def store(self, state: State, key: K, row: R | None) -> None:
        """Add, replace or delete a row, and update the reference counts of definitions and payloads."""
        if (old := self.get(state, key)) is not None:
            for plan in self.plans_of(old):
                state.definitions[plan].references -= 1
            state.payloads.release(self.payloads_of(state, old), 0.0)
            self.delete(state, key)
        if row is not None:
            for plan in self.plans_of(row):
                state.definitions[plan].references += 1
            state.payloads.load_references(self.payloads_of(state, row))
            self.add(state, key, row)

    def add(self, state: State, key: K, row: R) -> None:
        """Add a row whose key is not in the table, and index it."""
        self.table.of(state)[key] = row

    def delete(self, state: State, key: K) -> None:
        """Delete an existing row and its index entries, and nothing else."""
        del self.table.of(state)[key]

    def after_changes(self, state: State) -> None:
        """Update derived values after one command has stored or deleted rows."""

    def complete(self, state: State, arrival: Arrival) -> None:
        """Finish the import of a tenant. This runs while the tenant is paused, so it must be fast."""


class _WatchedChanges(dict[Any, Any]):
    """A dictionary of unflushed changes that reports each assignment. It exists only during a move."""

    __slots__ = ("listeners",)
    listeners: list[Callable[[Any, Any], None]]

    def __setitem__(self, key: Any, value: Any) -> None:
        super().__setitem__(key, value)
        for listener in self.listeners:
            listener(key, value)


def watch_changes(owner: object, attribute: str, listener: Callable[[Any, Any], None]) -> Unwatch:
    """Report each assignment to a dictionary of unflushed changes. A flush must clear it, and not replace it."""
    changes = getattr(owner, attribute)
    if not isinstance(changes, _WatchedChanges):
        changes = _WatchedChanges(changes)
        changes.listeners = []
        setattr(owner, attribute, changes)
    changes.listeners.append(listener)

    def unwatch() -> None:
        changes.listeners.remove(listener)
        if not changes.listeners:
            setattr(owner, attribute, dict(getattr(owner, attribute)))

    return unwatch
