"""Small values that programs and people keep under a name: feature flags, cursors, locks by version.

Each change gets a revision: one counter for all tenants and names, which never goes back. So a version that was seen
once is never that of another value, also when the name was deleted and made again, and "only if it is still this
version" is a safe compare-and-set.

Each change also has the name of the request that asked for it. Clients, proxies and nodes repeat a request whose answer
was lost; carried out twice, an old value would come back over what others have written since.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.privacy.key_rows import KeyRow
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from node.language.messages import NewDataKey
from node.values.classified_format import encode_classes, key_scope_of

CLASSIFICATION_LEVEL: Final = 8
KvName = tuple[str, str]  # (tenant, key)


class KvEntry(Struct, array_like=True, frozen=True, gc=False):
    """One value, encoded by the codec of the language."""

    value: bytes
    revision: int
    changed_at: float


class KvOperation(Struct, array_like=True, frozen=True, gc=False):
    """A change of late, under its revision: what it is answered if it is asked for again."""

    operation: str
    at: float


class KvTable(Rows[KvName, KvEntry]):
    """Every value; keys in order, and how much a tenant has."""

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
        """See Rows."""
        for name, entry in rows:
            self[name] = entry
        self.changed = {}

    def count(self, tenant: str) -> int:
        """How many values a tenant has."""
        return len(self._order.get(tenant, ()))

    def size_with(self, name: KvName, value: bytes) -> int:
        """Bytes of a tenant's keys and values, with this one."""
        known = self.get(name)
        before = _size(name[1], known.value) if known is not None else 0
        return self._sizes.get(name[0], 0) + _size(name[1], value) - before

    def page(self, tenant: str, *, prefix: str, after: str | None, limit: int) -> list[tuple[str, KvEntry]]:
        """Up to `limit` entries whose key begins with `prefix`, in order of keys, after the key `after`."""
        order = self._order.get(tenant, [])
        start = bisect_left(order, prefix) if after is None or after < prefix else bisect_right(order, after)
        found = []
        for key in order[start : start + limit]:
            if not key.startswith(prefix):
                break
            found.append((key, self[tenant, key]))
        return found

    def check_invariants(self) -> None:
        """See Rows."""
        tenants = {tenant for tenant, _ in self}
        assert tenants == set(self._order) == set(self._sizes)
        for tenant in tenants:
            entries = {key: entry for (owner, key), entry in self.items() if owner == tenant}
            assert self._order[tenant] == sorted(entries)
            assert self._sizes[tenant] == sum(_size(key, entry.value) for key, entry in entries.items())
        assert len({entry.revision for entry in self.values()}) == len(self)


class KvOperationLog(Rows[int, KvOperation]):
    """Changes by revision, the last so many."""

    __slots__ = ("_revisions",)

    def __init__(self) -> None:
        super().__init__()
        self._revisions: dict[str, int] = {}  # by operation

    @property
    def revision(self) -> int:
        """Of the last change; 0: there was none."""
        return next(reversed(self), 0)

    def revision_of(self, operation: str) -> int | None:
        """The revision that this operation has made; None: it was not carried out, or long ago."""
        return self._revisions.get(operation)

    def add(self, operation: str, now: float, kept_max: int) -> int:
        """The revision of a new change."""
        revision = self.revision + 1
        self[revision] = KvOperation(operation, now)
        self._revisions[operation] = revision
        if len(self) > kept_max:
            oldest = next(iter(self))
            del self._revisions[self[oldest].operation]
            del self[oldest]
        return revision

    def load(self, rows: Iterable[tuple[int, KvOperation]]) -> None:
        """See Rows."""
        super().load(rows)
        self._revisions = {done.operation: revision for revision, done in self.items()}


VALUES: Final = Table("kv", "tenant TEXT, key TEXT, row BLOB", KvTable, home="tenant")
CHANGES: Final = Table("kv_done", "revision INTEGER, operation TEXT, at REAL", KvOperationLog, home="cluster")


class KvClassification(Struct, array_like=True, frozen=True):
    """Of a value that says its class, from MARKS_LEVEL on. It is sealed under `row`, which belongs to its key and lives
    as long as the value; None: it has no class. `says_subjects`: if it has none, that is on purpose."""

    row: NewDataKey | None
    says_subjects: bool


class PutKv(Command, frozen=True, tag=90, omit_defaults=True):
    """Keep a small value under a name. `if_revision`: only in place of that one, 0: only where there is none."""

    tenant: str
    key: str
    value: bytes
    if_revision: int | None
    operation: str
    marks: KvClassification | None = None

    def apply(self, context: ApplyContext) -> KvEntry:
        values, changes, limits = VALUES.of(context.state), CHANGES.of(context.state), context.state.limits.kv
        earlier = changes.revision_of(self.operation)
        if earlier is not None:
            return KvEntry(self.value, earlier, changes[earlier].at)
        name = self.tenant, self.key
        known = values.get(name)
        _check_revision(self.key, known, self.if_revision)
        if not 0 < len(self.key) <= limits.key_chars_max:
            text = f"a key has 1 to {limits.key_chars_max} characters, not {len(self.key)}"
            raise Refusal("too_large", text, limit="key_chars_max")
        if len(self.value) > limits.value_bytes_max:
            text = f"the value has {len(self.value)} bytes (limit {limits.value_bytes_max}); larger ones are payloads"
            raise Refusal("too_large", text, limit="value_bytes_max")
        count = values.count(self.tenant)
        if known is None and count >= limits.keys_per_tenant_max:
            raise Refusal("overloaded", f"there are {count} keys; delete some", limit="keys_per_tenant_max")
        size = values.size_with(name, self.value)
        if size > limits.bytes_per_tenant_max:
            text = f"all values would have {size} bytes; delete some"
            raise Refusal("overloaded", text, limit="bytes_per_tenant_max")
        before = _row_to_forget(context.state, self.key, known)
        self._apply_classification(context, context.state.key_rows.get(before) if before else None)
        if before:
            context.state.key_rows.forget(before)
        entry = values[name] = KvEntry(
            self.value, changes.add(self.operation, context.now, limits.operations_kept), context.now
        )
        return entry

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putValue", self.key)

    def _apply_classification(self, context: ApplyContext, before: KeyRow | None) -> None:
        """Nothing refuses it after this. `before`: of the value that it takes the place of."""
        if self.marks is None and before is not None and before.classes:
            raise Refusal(
                "conflict",
                f"{self.key!r} has the class {', '.join(before.classes)}, and the new value would be readable for "
                "all: give its `class` and `subject` again, or the class `none`",
            )
        if self.marks is None or (new := self.marks.row) is None:
            return
        if before is not None and before.subjects and not self.marks.says_subjects:
            raise Refusal(
                "conflict",
                f"{self.key!r} is about somebody, and no erasure would find the new value: give its `subject` "
                "again, or an empty list of them",
            )
        if context.state.key_rows.get(new.id) is not None:
            raise Refusal("conflict", f"this value was kept under {self.key!r} already")
        row = KeyRow(self.tenant, encode_classes(new.classes), new.seed, new.subjects, users=1, kept=self.key)
        context.state.key_rows.add(new.id, row)


class DeleteKv(Command, frozen=True, tag=91):
    """Forget it."""

    tenant: str
    key: str
    if_revision: int | None
    operation: str

    def apply(self, context: ApplyContext) -> None:
        values, changes = VALUES.of(context.state), CHANGES.of(context.state)
        if changes.revision_of(self.operation) is not None:
            return
        known = values.get((self.tenant, self.key))
        if known is None:
            raise Refusal("not_found", f"there is no value under {self.key!r}")
        _check_revision(self.key, known, self.if_revision)
        if row := _row_to_forget(context.state, self.key, known):
            context.state.key_rows.forget(row)
        changes.add(self.operation, context.now, context.state.limits.kv.operations_kept)
        del values[self.tenant, self.key]

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteValue", self.key)


_ENTRY_BYTES: Final = (
    150  # counted for an entry beside its key and value, so that many tiny ones are bounded too
)


def _size(key: str, value: bytes) -> int:
    return len(key) + len(value) + _ENTRY_BYTES


def _row_to_forget(state: State, key: str, known: KvEntry | None) -> bytes:
    """The id of the row of keys of a value that is about to go; b"": it has none. Raises Refusal."""
    key_scope = key_scope_of(known.value) if known is not None else None
    row = state.key_rows.get(key_scope.row) if key_scope is not None else None
    if key_scope is None or row is None or row.kept != key:
        return b""
    if state.holds.of_row(key_scope.row, row):
        raise Refusal(
            "conflict", f"{key!r} is held, and stays as it is until the hold ends: take another key"
        )
    return key_scope.row


def _check_revision(key: str, known: KvEntry | None, if_revision: int | None) -> None:
    revision = known.revision if known is not None else 0
    if if_revision is None or if_revision == revision:
        return
    actual = f"has revision {revision}" if revision else "is not there"
    expected = f"revision {if_revision}" if if_revision else "no value"
    raise Refusal("conflict", f"{key!r} {actual}, and {expected} was expected: read it, and decide again")
