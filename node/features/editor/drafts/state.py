"""The replicated table of workflow drafts. Each draft belongs to one user of a tenant.

A write names its new revision and the revisions that it may replace. So two browser tabs do not overwrite each other,
and a write whose response was lost does not block the next one.

A discarded draft leaves a tombstone. A browser that still has a copy uses it to decide whether to drop the copy, or to
send it again after a restore.

Drafts are not audited, because they affect nothing that runs and are written constantly.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.limits import DraftLimits
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table

DraftKey = tuple[str, str]  # (tenant, id)


class DraftSummary(Struct, array_like=True, frozen=True, gc=False):
    """The fields of a draft that lists show.

    `workflow_id` and `version` identify the workflow that it is based on, or are "" and 0 for a new workflow.
    """

    workflow_id: str
    version: int
    name: str
    steps_total: int
    size: int  # bytes of JSON


class StoredDraft(Struct, array_like=True, frozen=True, gc=False):
    """A draft's row, which belongs to a tenant.

    `content` is an encoded value, encrypted if the tenant's values are. It is empty in a tombstone.
    """

    person: str
    revision: str
    changed_at: float
    about: DraftSummary
    content: bytes

    def is_expired(self, now: float, limits: DraftLimits) -> bool:
        """Return whether the draft has been unchanged for longer than the retention period."""
        return self.changed_at + limits.keep_s <= now


class DraftRows(Rows[DraftKey, StoredDraft]):
    """All drafts, with an index by tenant."""

    __slots__ = ("_by_tenant",)

    def __init__(self) -> None:
        super().__init__()
        self._by_tenant: dict[str, dict[str, StoredDraft]] = {}

    def __setitem__(self, key: DraftKey, draft: StoredDraft) -> None:
        super().__setitem__(key, draft)
        self._by_tenant.setdefault(key[0], {})[key[1]] = draft

    def __delitem__(self, key: DraftKey) -> None:
        super().__delitem__(key)
        del self._by_tenant[key[0]][key[1]]
        if not self._by_tenant[key[0]]:
            del self._by_tenant[key[0]]

    def load(self, rows: Iterable[tuple[DraftKey, StoredDraft]]) -> None:
        """Load stored rows and build the index."""
        for key, draft in rows:
            self[key] = draft
        self.changed = {}

    def of_tenant(self, tenant: str) -> Mapping[str, StoredDraft]:
        """Return a tenant's drafts by ID. The order may differ between replicas."""
        return self._by_tenant.get(tenant, {})

    def expired(self, now: float, limits: DraftLimits) -> list[DraftKey]:
        """Return the sorted keys of the expired drafts."""
        return sorted(key for key, draft in self.items() if draft.is_expired(now, limits))

    def check_invariants(self) -> None:
        """Assert that the index matches the rows."""
        assert all(self._by_tenant.values())
        indexed = {(tenant, id): row for tenant, rows in self._by_tenant.items() for id, row in rows.items()}
        assert indexed == dict(self)


DRAFTS: Final = Table("drafts", "tenant TEXT, id TEXT, row BLOB", DraftRows, home="tenant", is_big=True)


class PutDraft(InternalCommand, frozen=True, tag=163):
    """Saves a draft. If `replaces` is not None, an existing draft must have one of those revisions."""

    tenant: str
    id: str
    person: str
    revision: str
    replaces: list[str] | None
    about: DraftSummary
    content: bytes

    def apply(self, context: ApplyContext) -> StoredDraft:
        drafts, limits = DRAFTS.of(context.state), context.state.limits.drafts
        existing = drafts.get((self.tenant, self.id))
        if existing is not None and not existing.is_expired(context.now, limits):
            if existing.person != self.person:
                raise Refusal("conflict", f"another user already has a draft {self.id}: use a different id")
            if existing.revision == self.revision and existing.content:
                return existing
            _check_revision(self.id, existing, self.replaces)
        self._check_quota(drafts, context.now, limits)
        draft = StoredDraft(self.person, self.revision, context.now, self.about, self.content)
        drafts[self.tenant, self.id] = draft
        return draft

    def _check_quota(self, drafts: DraftRows, now: float, limits: DraftLimits) -> None:
        others = [
            draft
            for id, draft in drafts.of_tenant(self.tenant).items()
            if id != self.id and draft.content and not draft.is_expired(now, limits)
        ]
        own = sum(draft.person == self.person for draft in others)
        if own >= limits.per_person_max:
            text = f"you already have {own} drafts; save or discard one"
            raise Refusal("overloaded", text, limit="per_person_max")
        if len(others) >= limits.per_tenant_max:
            text = f"this tenant already has {len(others)} drafts; save or discard some"
            raise Refusal("overloaded", text, limit="per_tenant_max")
        size = len(self.content) + sum(len(draft.content) for draft in others)
        if size > limits.bytes_per_tenant_max:
            text = f"the drafts of this tenant would take {size} bytes; save or discard some"
            raise Refusal("overloaded", text, limit="bytes_per_tenant_max")


class DiscardDraft(InternalCommand, frozen=True, tag=164):
    """Replaces a draft with a tombstone. If `revisions` is not None, the draft must have one of them."""

    tenant: str
    id: str
    person: str
    revisions: list[str] | None

    def apply(self, context: ApplyContext) -> None:
        drafts, limits = DRAFTS.of(context.state), context.state.limits.drafts
        existing = drafts.get((self.tenant, self.id))
        if existing is None or existing.person != self.person:
            raise Refusal("not_found", f"you have no draft {self.id}")
        if not existing.content:
            return
        _check_revision(self.id, existing, self.revisions)
        drafts[self.tenant, self.id] = replace(
            existing,
            changed_at=context.now,
            about=DraftSummary(existing.about.workflow_id, 0, "", 0, 0),
            content=b"",
        )
        tombstones = [
            (row.changed_at, id) for id, row in drafts.of_tenant(self.tenant).items() if not row.content
        ]
        if len(tombstones) > limits.discarded_kept:
            del drafts[self.tenant, min(tombstones)[1]]


class ExpireDrafts(InternalCommand, frozen=True, tag=165):
    """Deletes a tenant's expired drafts."""

    tenant: str

    def apply(self, context: ApplyContext) -> None:
        drafts = DRAFTS.of(context.state)
        for id, draft in sorted(drafts.of_tenant(self.tenant).items()):
            if draft.is_expired(context.now, context.state.limits.drafts):
                del drafts[self.tenant, id]


def _check_revision(id: str, existing: StoredDraft, revisions: list[str] | None) -> None:
    if revisions is None:
        return
    if not existing.content:
        raise Refusal(
            "conflict", f"the draft {id} was saved or discarded in the meantime: use a different id"
        )
    if existing.revision not in revisions:
        raise Refusal(
            "conflict", f"the draft {id} was changed in the meantime: read it again before you retry"
        )
