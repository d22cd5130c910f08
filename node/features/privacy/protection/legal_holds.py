"""Legal holds, which protect data from erasure, retention and purging.

The commands that change holds are in node/features/privacy/erasure. All code that deletes data checks here first.

The key rows that are reachable from a data subject under hold are derived from the state and cached. The cache is
filled on demand, or in advance by `LegalHolds.advance_index`, and grows as rows are added. It shrinks only when a hold
is released, because a row under hold never loses its subjects.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.coordinator.state.row_movers import Arrival, RowMover
from node.coordinator.state.tables import Rows, Table, TableOwner, VersionedRows
from node.features.privacy.protection.key_rows import KeyRows, execution_of, key_rows_of
from node.values.classified_format import ROW_BYTES
from node.values.data_subjects import split_digests
from node.values.key_row_format import KeyRow

if TYPE_CHECKING:
    from node.coordinator.state.executions.execution import Execution
    from node.coordinator.state.state import State

HoldKey = tuple[str, str]  # (tenant, name)
PayloadKey = tuple[str, str, bytes]  # (tenant, hold name, payload hash)


class LegalHold(Struct, array_like=True, frozen=True):
    """A tenant's legal hold on exactly one of `subject`, `workflow` and `execution`."""

    why: str
    by: str
    at: float = 0.0
    subject: bytes = b""  # a digest
    workflow: str = ""
    execution: str = ""
    rows: tuple[bytes, ...] = ()  # the key rows that the execution needs
    knows_payloads: bool = False  # payloads of executions that ended before the hold are in `HELD_PAYLOADS`


def has_keys(row: KeyRow) -> bool:
    """Return whether the row still contains anything to erase."""
    return bool(row.seed or row.parts or row.subjects)


class HeldPayloads(Rows[PayloadKey, float]):
    """The payloads of ended executions under legal hold, each with the time that it was added. Rows belong
    to a tenant.
    """

    __slots__ = ("counts",)

    def __init__(self) -> None:
        super().__init__()
        self.counts: Counter[bytes] = Counter()

    def load(self, rows: Iterable[tuple[PayloadKey, float]]) -> None:
        """Load the rows and rebuild the reference counts."""
        super().load(rows)
        self.counts = Counter(name for _, _, name in self)

    def __setitem__(self, key: PayloadKey, since: float) -> None:
        self.counts[key[2]] += key not in self
        super().__setitem__(key, since)

    def __delitem__(self, key: PayloadKey) -> None:
        super().__delitem__(key)
        self.counts[key[2]] -= 1
        if not self.counts[key[2]]:
            del self.counts[key[2]]

    def add(self, hold: HoldKey, names: Iterable[bytes], now: float) -> None:
        """Retain these payloads for as long as the hold exists."""
        for name in names:
            if (*hold, name) not in self:
                self[(*hold, name)] = now

    def release(self, hold: HoldKey) -> None:
        """Remove the payload references of a hold that has ended."""
        for key in [key for key in self if key[:2] == hold]:
            del self[key]


class LegalHolds(VersionedRows[HoldKey, LegalHold]):
    """The legal holds of all tenants.

    `changes` increases when a hold changes. `revision` also increases when holds reach more executions. Neither is
    replicated.
    """

    __slots__ = (
        "_executions",
        "_followed",
        "_keys",
        "_names",
        "_new_rows",
        "_new_subjects",
        "_partial",
        "_reached",
        "changes",
        "payloads",
        "revision",
        "unsearched",
    )

    def __init__(self) -> None:
        super().__init__()
        self._names: dict[tuple[str, str, str | bytes], set[str]] = {}  # (tenant, kind, target) -> hold names
        self._reached: dict[bytes, tuple[bytes, ...]] = {}  # row -> the held subjects that reach it
        self._executions: dict[bytes, str] = {}  # reached row -> its execution
        self._followed: set[tuple[bytes, bytes]] = set()  # (subject, row) whose followers were read
        self._new_subjects: set[bytes] = set()  # not looked up yet
        self._new_rows: list[tuple[bytes, bytes]] = []  # (subject, row) not followed yet
        self.unsearched: dict[str, set[str]] = {}
        """The names of the holds whose payloads have not been collected yet, by tenant."""
        self.changes = self.revision = 0

    def link(self, state: TableOwner) -> None:
        self._keys: KeyRows = key_rows_of(state)
        self._partial = state.tenant_homes.fenced
        self.payloads: HeldPayloads = HELD_PAYLOADS.of(state)

    def target_version(self, tenant: str, name: str) -> object:
        row = self.get((tenant, name))
        return (row.at, row.why) if row is not None else None

    # ---- part of `apply` --------------------------------------------------------------------------------------

    def put(self, key: HoldKey, hold: LegalHold) -> None:
        """Add a hold, or replace one that has the same target."""
        tenant, name = key
        if hold.subject and (tenant, "subject", hold.subject) not in self._names:
            self._new_subjects.add(hold.subject)
            self._keys.on_row = self._on_row_stored
        for kind, target in _targets(hold):
            self._names.setdefault((tenant, kind, target), set()).add(name)
        self[key] = hold
        self._note_change(key, is_unsearched=not hold.knows_payloads)

    def release(self, key: HoldKey) -> None:
        """Remove a hold and its payload references."""
        self.remove(key)
        self.payloads.release(key)

    def remove(self, key: HoldKey) -> None:
        """Remove a hold, but not its payload references."""
        (tenant, name), hold = key, self[key]
        del self[key]
        for kind, target in _targets(hold):
            self._names[tenant, kind, target].discard(name)
            if not self._names[tenant, kind, target]:
                del self._names[tenant, kind, target]
        if hold.subject and (tenant, "subject", hold.subject) not in self._names:
            self._forget(hold.subject)
        self._note_change(key, is_unsearched=False)

    def follow_again(self, tenant: str) -> None:
        """Discard the cached rows that the tenant's subjects reach."""
        for subject in {hold.subject for key, hold in self.items() if key[0] == tenant and hold.subject}:
            self._forget(subject)
            self._new_subjects.add(subject)
            self.revision += 1

    def retain_payloads(self, x: Execution, now: float) -> None:
        """Retain the payloads of an execution that has just ended, for each hold that covers it."""
        for name in self.of_execution(x):
            self.payloads.add((x.tenant, name), x.payloads or (), now)

    def load(self, rows: Iterable[tuple[HoldKey, LegalHold]]) -> None:
        """Load the rows and rebuild the indexes."""
        for key, hold in rows:
            self.put(key, hold)
        self.changed = {}

    # ---- lookups -------------------------------------------------------------------------------------------

    def of_row(self, id: bytes, row: KeyRow) -> set[str]:
        """Return the names of the holds that cover this key row directly. Rows that feed it must be
        retained with it.
        """
        if not self:
            return set()
        found = self._for_subjects_of(row.tenant, id) if has_keys(row) else set()
        if len(id) == ROW_BYTES:
            for kind, target in (
                ("row", id),
                ("workflow", row.workflow),
                ("execution", execution_of(id, row)),
            ):
                found.update(self._names.get((row.tenant, kind, target), ()))
        return found

    def of_execution(self, x: Execution) -> list[str]:
        """Return the sorted names of the holds that cover the execution."""
        if not self:
            return []
        found = self._for_subjects_of(x.tenant, x.key_rows[0]) if x.key_rows else set()
        for kind, target in (("workflow", x.workflow_id), ("execution", x.id)):
            found.update(self._names.get((x.tenant, kind, target), ()))
        return sorted(found)

    def is_reached(self, id: bytes) -> bool:
        """Return whether the row is reachable from a data subject under hold, even if it has no keys left."""
        self.advance_index()
        return id in self._reached

    def may_retain_payload(self, tenant: str, name: bytes) -> bool:
        """Return whether an execution under hold might refer to the payload."""
        return name in self.payloads.counts or tenant in self.unsearched

    def executions(self) -> frozenset[str]:
        """Return the executions that are under hold by their id or through a data subject."""
        self.advance_index()
        return frozenset([*self._executions.values(), *(each.execution for each in self.values())]) - {""}

    def executions_about(self, subject: bytes) -> list[str]:
        """Return the executions that are reachable from a data subject under hold."""
        self.advance_index()
        return [execution for id, execution in self._executions.items() if subject in self._reached[id]]

    def advance_index(self, count: int = 1 << 62) -> bool:
        """Index up to `count` more rows that are reachable from subjects under hold. Return whether the index is
        complete.
        """
        for _ in range(count):
            if self._new_rows:
                self._follow(*self._new_rows.pop())
            elif self._new_subjects:
                subject = self._new_subjects.pop()
                self._new_rows = [(subject, id) for id in self._keys.ids_for_subject(subject)]
            else:
                return True
        return False

    def check_invariants(self) -> None:
        """Assert that the cached rows match a fresh search, and that every retained payload has a hold."""
        self.advance_index()
        for subject in {hold.subject for key, hold in self.items() if key[0] not in self._partial} - {b""}:
            known = {id for id, by in self._reached.items() if subject in by and self._keys.get(id)}
            assert known == set(self._keys.reachable_from(self._keys.ids_for_subject(subject)))
        assert all(key[:2] in self or key[0] in self._partial for key in self.payloads)

    def _for_subjects_of(self, tenant: str, id: bytes) -> set[str]:
        self.advance_index()
        subjects = self._reached.get(id, ())
        return {name for each in subjects for name in self._names.get((tenant, "subject", each), ())}

    def _follow(self, subject: bytes, id: bytes) -> None:
        known = self._reached.get(id, ())
        if subject not in known:
            self._reached[id] = (*known, subject)
        row = self._keys.get(id)
        if row is None:
            return
        feeds = row.feeds if (subject, id) in self._followed else self._keys.fed_by(id, row)
        if row.inner:
            self._followed.add((subject, id))
        self._new_rows += [(subject, fed) for fed in feeds if subject not in self._reached.get(fed, ())]
        if len(id) == ROW_BYTES and not row.kept and self._executions.get(id) != execution_of(id, row):
            self._executions[id] = execution_of(id, row)
            self.revision += 1

    def _on_row_stored(self, id: bytes, row: KeyRow) -> None:
        named = [each for each in split_digests(row.subjects) if (row.tenant, "subject", each) in self._names]
        self._new_rows += [(subject, id) for subject in {*named, *self._reached.get(id, ())}]
        for subject in self._reached.get(row.follows, ()):
            self._new_rows.append((subject, id if (subject, row.follows) in self._followed else row.follows))

    def _forget(self, subject: bytes) -> None:
        self._new_subjects.discard(subject)
        self._new_rows = [each for each in self._new_rows if each[0] != subject]
        for id in [id for id, by in self._reached.items() if subject in by]:
            self._followed.discard((subject, id))
            self._reached[id] = tuple([each for each in self._reached[id] if each != subject])
            if not self._reached[id]:
                del self._reached[id]
                self._executions.pop(id, None)

    def _note_change(self, key: HoldKey, *, is_unsearched: bool) -> None:
        tenant, name = key
        names = self.unsearched.setdefault(tenant, set())
        (names.add if is_unsearched else names.discard)(name)
        if not names:
            del self.unsearched[tenant]
        self.changes += 1
        self.revision += 1


def _targets(hold: LegalHold) -> set[tuple[str, str | bytes]]:
    named: list[tuple[str, str | bytes]] = [("row", id) for id in hold.rows]
    named += [("subject", hold.subject), ("workflow", hold.workflow), ("execution", hold.execution)]
    return {(kind, target) for kind, target in named if target}


class _HoldMover(RowMover[HoldKey, LegalHold]):
    def add(self, state: State, key: HoldKey, row: LegalHold) -> None:
        HOLDS.of(state).put(key, row)

    def delete(self, state: State, key: HoldKey) -> None:
        HOLDS.of(state).remove(key)

    def complete(self, state: State, arrival: Arrival) -> None:
        HOLDS.of(state).follow_again(arrival.tenant)  # The cache may have seen outdated key rows.


HOLDS: Final = Table(
    "data_holds", "tenant TEXT, name TEXT, row BLOB", LegalHolds, home="tenant", mover=_HoldMover()
)
HELD_PAYLOADS: Final = Table(
    "held_payloads", "tenant TEXT, hold TEXT, hash BLOB, since REAL", HeldPayloads, home="tenant"
)
