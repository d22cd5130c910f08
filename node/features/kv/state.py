"""The tables and commands of the key-value store, which holds feature flags, cursors, locks and the like.

Each change gets a revision from one increasing counter for all tenants and keys. A revision is never reused, even if a
key is deleted and created again, so compare-and-set by revision is safe.

Each change also records the id of its request. Clients, proxies and nodes retry a request whose response was lost, and
applying it twice would overwrite newer values with an old one.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable
from typing import Final

from msgspec import Struct, field

from node.cluster.classified_data import classified_data
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.row_movers import Arrival, RowMover, Unwatch
from node.coordinator.state.state import State
from node.coordinator.state.tables import Columns, Rows, Table
from node.language.messages import NewDataKey
from node.values.classified_format import encode_classes, key_scope_of
from node.values.key_row_format import KeyRow

KvName = tuple[str, str]  # (tenant, key)


class KvEntry(Struct, array_like=True, frozen=True, gc=False):
    """A stored value, encoded with the language's codec."""

    value: bytes
    revision: int
    changed_at: float


class KvOperation(Struct, array_like=True, frozen=True, gc=False):
    """A recent change, stored by revision so that a retry gets the same response."""

    operation: str  # starts with the tenant and "/"; for a suffix, see `original`
    at: float

    def original(self, stored_under: int) -> tuple[str, int]:
        """Return the operation's id and revision. A change from another partition has its revision as a suffix."""
        operation, separator, suffix = self.operation.rpartition("\n")
        if separator and suffix.isascii() and suffix.isdigit():
            return operation, int(suffix)
        return self.operation, stored_under


class KvTable(Rows[KvName, KvEntry]):
    """All key-value entries, with the sorted keys and the total size of each tenant."""

    __slots__ = ("_order", "_sizes")

    def __init__(self) -> None:
        super().__init__()
        self._order: dict[str, list[str]] = {}  # keys by tenant, sorted
        self._sizes: dict[str, int] = {}

    def __setitem__(self, name: KvName, entry: KvEntry) -> None:
        tenant, key = name
        known = self.get(name)
        if known is None:
            order = self._order.setdefault(tenant, [])
            order.insert(bisect_left(order, key), key)
        self._sizes[tenant] = self.size_with(name, entry.value)
        super().__setitem__(name, entry)

    def __delitem__(self, name: KvName) -> None:
        tenant, key = name
        self._sizes[tenant] -= _size(key, self[name].value)
        super().__delitem__(name)
        order = self._order[tenant]
        del order[bisect_left(order, key)]
        if not order:
            del self._order[tenant], self._sizes[tenant]

    def load(self, rows: Iterable[tuple[KvName, KvEntry]]) -> None:
        """Load stored rows, and rebuild the sorted keys and the sizes."""
        for name, entry in rows:
            self[name] = entry
        self.changed = {}

    def count(self, tenant: str) -> int:
        """Return the number of entries that a tenant has."""
        return len(self._order.get(tenant, ()))

    def size_with(self, name: KvName, value: bytes) -> int:
        """Return the total size that the tenant's entries would have after storing this value."""
        known = self.get(name)
        before = _size(name[1], known.value) if known is not None else 0
        return self._sizes.get(name[0], 0) + _size(name[1], value) - before

    def page(self, tenant: str, *, prefix: str, after: str | None, limit: int) -> list[tuple[str, KvEntry]]:
        """Return up to `limit` entries whose key starts with `prefix` and follows `after`, sorted by key."""
        order = self._order.get(tenant, [])
        start = bisect_left(order, prefix) if after is None or after < prefix else bisect_right(order, after)
        found = []
        for key in order[start : start + limit]:
            if not key.startswith(prefix):
                break
            found.append((key, self[tenant, key]))
        return found

    def check_invariants(self) -> None:
        """Assert that the sorted keys and sizes match the entries, and that revisions are unique."""
        tenants = {tenant for tenant, _ in self}
        assert tenants == set(self._order) == set(self._sizes)
        for tenant in tenants:
            entries = {key: entry for (owner, key), entry in self.items() if owner == tenant}
            assert self._order[tenant] == sorted(entries)
            assert self._sizes[tenant] == sum(_size(key, entry.value) for key, entry in entries.items())
        assert len({(name[0], entry.revision) for name, entry in self.items()}) == len(self)


class KvOperationLog(Rows[int, KvOperation]):
    """The most recent changes, by revision."""

    __slots__ = ("_revisions", "watchers")

    def __init__(self) -> None:
        super().__init__()
        self._revisions: dict[str, int] = {}  # by operation
        self.watchers: list[Callable[[str], None]] = []  # called with each new operation

    @property
    def revision(self) -> int:
        """The revision of the last change, or 0 if there was none."""
        return next(reversed(self), 0)

    def operations(self) -> list[str]:
        """Return the ids of the operations, oldest first."""
        return list(self._revisions)

    def find(self, operation: str) -> tuple[int, float] | None:
        """Return the revision and the time of an operation, or None if it was never applied or is too old."""
        at = self._revisions.get(operation)
        return None if at is None else (self[at].original(at)[1], self[at].at)

    def add(self, operation: str, now: float, retained_max: int) -> int:
        """Record a change, and return its revision."""
        self.append(self.revision + 1, KvOperation(operation, now), retained_max)
        for watcher in self.watchers:
            watcher(operation)
        return self.revision

    def append(self, revision: int, done: KvOperation, retained_max: int) -> None:
        """Store a change under a new highest revision, and delete the oldest one if there are too many."""
        self[revision] = done
        self._revisions[done.original(revision)[0]] = revision
        if len(self) > retained_max:
            oldest = next(iter(self))
            self._revisions.pop(self[oldest].original(oldest)[0], None)
            del self[oldest]

    def forget(self, operation: str) -> None:
        """Delete an operation. The revision counter does not go back."""
        revision = self._revisions.pop(operation)
        del self[revision]
        self.skip_to(revision)

    def skip_to(self, revision: int) -> None:
        """Make the next revision higher than this one."""
        if revision > self.revision:
            self.append(revision, KvOperation(f"~{revision}", 0.0), len(self) + 1)

    def load(self, rows: Iterable[tuple[int, KvOperation]]) -> None:
        """Load stored rows, and rebuild the index by operation."""
        super().load(rows)
        self._revisions = {done.original(revision)[0]: revision for revision, done in self.items()}


class _OperationMover(RowMover[str, tuple[int, float]]):
    """Moves a tenant's operations by id, and the revision counter. The entries keep their revisions."""

    def get(self, state: State, key: str) -> tuple[int, float] | None:
        return CHANGES.of(state).find(key)

    def all_keys(self, state: State) -> list[str]:
        return CHANGES.of(state).operations()

    def watch(self, state: State, tenant: str, on_change: Callable[[str], None]) -> Unwatch:
        def report(operation: str) -> None:
            if self.key_owner(operation) == tenant:
                on_change(operation)

        CHANGES.of(state).watchers.append(report)
        return lambda: CHANGES.of(state).watchers.remove(report)

    def counter(self, state: State) -> int:
        return CHANGES.of(state).revision

    def encode(self, key: str, row: tuple[int, float]) -> Columns:
        return key, *row

    def decode(self, columns: Columns) -> tuple[str, tuple[int, float]]:
        return columns[0], (int(columns[1]), float(columns[2]))

    def add(self, state: State, key: str, row: tuple[int, float]) -> None:
        changes = CHANGES.of(state)
        retained_max = 2 * state.limits.kv.operations_kept  # The other tenants' operations are still needed.
        changes.append(changes.revision + 1, KvOperation(f"{key}\n{row[0]}", row[1]), retained_max)

    def delete(self, state: State, key: str) -> None:
        CHANGES.of(state).forget(key)

    def complete(self, state: State, arrival: Arrival) -> None:
        CHANGES.of(state).skip_to(arrival.counter)


VALUES: Final = Table("kv", "tenant TEXT, key TEXT, row BLOB", KvTable, home="tenant")
CHANGES: Final = Table(
    "kv_done",
    "revision INTEGER, operation TEXT, at REAL",
    KvOperationLog,
    home="cluster",
    shared=False,
    mover=_OperationMover(key_owner=lambda operation: operation.partition("/")[0]),
)


class KvClassification(Struct, array_like=True, frozen=True):
    """The classification of a key-value entry.

    The value is encrypted under `row`, which belongs to the entry and is deleted with the value. `row` is None if the
    value has no data class. `says_subjects` means that the request set `subject`, so an empty list is intentional.
    """

    row: NewDataKey | None
    sets_subjects: bool = field(name="says_subjects")


class PutKv(Command, frozen=True, tag=90, omit_defaults=True):
    """Stores a value. With `if_revision`, the entry must have that revision; 0 means that it must not exist."""

    tenant: str
    key: str
    value: bytes
    if_revision: int | None
    operation: str
    marks: KvClassification | None = None

    def apply(self, context: ApplyContext) -> KvEntry:
        values, changes, limits = VALUES.of(context.state), CHANGES.of(context.state), context.state.limits.kv
        earlier = changes.find(self.operation)
        if earlier is not None:
            return KvEntry(self.value, *earlier)
        name = self.tenant, self.key
        known = values.get(name)
        _check_revision(self.key, known, self.if_revision)
        if not 0 < len(self.key) <= limits.key_chars_max:
            text = f"a key must have 1 to {limits.key_chars_max} characters, got {len(self.key)}"
            raise Refusal("too_large", text, limit="key_chars_max")
        if len(self.value) > limits.value_bytes_max:
            text = (
                f"the value is {len(self.value)} bytes (limit {limits.value_bytes_max}); store larger "
                "values as payloads"
            )
            raise Refusal("too_large", text, limit="value_bytes_max")
        count = values.count(self.tenant)
        if known is None and count >= limits.keys_per_tenant_max:
            raise Refusal(
                "overloaded",
                f"the key-value store already has {count} keys; delete some",
                limit="keys_per_tenant_max",
            )
        size = values.size_with(name, self.value)
        if size > limits.bytes_per_tenant_max:
            text = f"the key-value store would grow to {size} bytes; delete some keys"
            raise Refusal("overloaded", text, limit="bytes_per_tenant_max")
        before = _row_to_forget(context.state, self.key, known)
        self._apply_classification(
            context, classified_data(context.state).key_row(context.state, before) if before else None
        )
        if before:
            classified_data(context.state).forget_key_row(context.state, before)
        entry = values[name] = KvEntry(
            self.value, changes.add(self.operation, context.now, limits.operations_kept), context.now
        )
        return entry

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putValue", self.key)

    def _apply_classification(self, context: ApplyContext, before: KeyRow | None) -> None:
        """Validate the classification, and add the key row. The command must not be rejected after this.

        `before` is the key row of the value being replaced.
        """
        if self.marks is None and before is not None and before.classes:
            raise Refusal(
                "conflict",
                f"{self.key!r} has the class {', '.join(before.classes)}, but the new value would be "
                "readable by everyone: provide its `class` and `subject` again, or use the class `none`",
            )
        if self.marks is None or (new := self.marks.row) is None:
            return
        if before is not None and before.subjects and not self.marks.sets_subjects:
            raise Refusal(
                "conflict",
                f"{self.key!r} has a data subject, but an erasure would not find the new value: provide its "
                "`subject` again, or an empty list of subjects",
            )
        if classified_data(context.state).key_row(context.state, new.id) is not None:
            raise Refusal("conflict", f"this value was already stored under {self.key!r}")
        row = KeyRow(self.tenant, encode_classes(new.classes), new.seed, new.subjects, users=1, kept=self.key)
        classified_data(context.state).add_key_row(context.state, new.id, row)


class DeleteKv(Command, frozen=True, tag=91):
    """Deletes an entry and its key row."""

    tenant: str
    key: str
    if_revision: int | None
    operation: str

    def apply(self, context: ApplyContext) -> None:
        values, changes = VALUES.of(context.state), CHANGES.of(context.state)
        if changes.find(self.operation) is not None:
            return
        known = values.get((self.tenant, self.key))
        if known is None:
            raise Refusal("not_found", f"key {self.key!r} not found")
        _check_revision(self.key, known, self.if_revision)
        if row := _row_to_forget(context.state, self.key, known):
            classified_data(context.state).forget_key_row(context.state, row)
        changes.add(self.operation, context.now, context.state.limits.kv.operations_kept)
        del values[self.tenant, self.key]

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteValue", self.key)


_ENTRY_BYTES: Final = 150  # overhead per entry, which also limits the number of tiny ones


def _size(key: str, value: bytes) -> int:
    return len(key) + len(value) + _ENTRY_BYTES


def _row_to_forget(state: State, key: str, known: KvEntry | None) -> bytes:
    """Return the key row id of a value about to be replaced or deleted, or b"" if it has none.

    Raises `Refusal` if the value is under legal hold.
    """
    key_scope = key_scope_of(known.value) if known is not None else None
    row = classified_data(state).key_row(state, key_scope.row) if key_scope is not None else None
    if key_scope is None or row is None or row.kept != key:
        return b""
    if classified_data(state).is_under_legal_hold(state, key_scope.row, row):
        raise Refusal(
            "conflict",
            f"{key!r} is under a legal hold and cannot be changed until the hold ends: use another key",
        )
    return key_scope.row


def _check_revision(key: str, known: KvEntry | None, if_revision: int | None) -> None:
    revision = known.revision if known is not None else 0
    if if_revision is None or if_revision == revision:
        return
    actual = f"has revision {revision}" if revision else "does not exist"
    expected = f"revision {if_revision}" if if_revision else "no value"
    raise Refusal(
        "conflict", f"{key!r} {actual}, but {expected} was expected: read it again before you retry"
    )
