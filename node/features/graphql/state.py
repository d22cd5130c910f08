"""Trusted GraphQL documents, stored by tenant and hash. When a limit is reached, new ones are rejected."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table

PREFIX: Final = "sha256:"
documents_max: Final = 1000
"""The limit per tenant. `apply` enforces this and the next limit, so changing either changes the state machine."""
documents_bytes_max: Final = 8 * 1024 * 1024

Key = tuple[str, str]  # (tenant, id)


class TrustedDocument(Struct, array_like=True, frozen=True, gc=False):
    """A document that belongs to a tenant. `name` is a display name, such as its file name."""

    text: str
    name: str
    created_at: float
    created_by: str

    @property
    def size(self) -> int:
        """The size of the text in bytes."""
        return len(self.text.encode())


class TrustedDocumentRows(Rows[Key, TrustedDocument]):
    """The rows of trusted documents, with an index of their sizes by tenant and id."""

    __slots__ = ("sizes",)

    def __init__(self) -> None:
        super().__init__()
        self.sizes: dict[str, dict[str, int]] = {}

    def __setitem__(self, key: Key, row: TrustedDocument) -> None:
        super().__setitem__(key, row)
        self.sizes.setdefault(key[0], {})[key[1]] = row.size

    def __delitem__(self, key: Key) -> None:
        super().__delitem__(key)
        del self.sizes[key[0]][key[1]]
        if not self.sizes[key[0]]:
            del self.sizes[key[0]]

    def load(self, rows: Iterable[tuple[Key, TrustedDocument]]) -> None:
        """Load the rows, and build the size index."""
        for key, row in rows:
            self[key] = row
        self.changed = {}

    def check_invariants(self) -> None:
        """Assert that the size index matches the rows."""
        indexed_sizes = {
            (tenant, id): size for tenant, sizes in self.sizes.items() for id, size in sizes.items()
        }
        assert indexed_sizes == {key: row.size for key, row in self.items()}


DOCUMENTS: Final = Table(
    "documents", "tenant TEXT, id TEXT, row BLOB", TrustedDocumentRows, home="tenant", is_big=True
)


def id_of(text: str) -> str:
    """Return a document's id, which is the hash of its exact text."""
    return PREFIX + hashlib.sha256(text.encode()).hexdigest()


class PutDocument(Command, frozen=True, tag=355):
    """Adds a trusted document. If it already exists, only its name is updated, provided that one is given."""

    tenant: str
    text: str
    name: str
    by: str

    def apply(self, context: ApplyContext) -> TrustedDocument:
        rows, key = DOCUMENTS.of(context.state), (self.tenant, id_of(self.text))
        if (known := rows.get(key)) is not None:
            rows[key] = TrustedDocument(
                known.text, self.name or known.name, known.created_at, known.created_by
            )
            return rows[key]
        document, sizes = (
            TrustedDocument(self.text, self.name, context.now, self.by),
            rows.sizes.get(self.tenant, {}),
        )
        advice = "delete some with `thaiyyal-node access documents delete`"
        if len(sizes) >= documents_max:
            text = f"there are {len(sizes)} trusted documents (limit: documents_max); {advice}"
            raise Refusal("overloaded", text, limit="documents_max")
        if (size := sum(sizes.values()) + document.size) > documents_bytes_max:
            text = f"the trusted documents would have {size} bytes (limit: documents_bytes_max); {advice}"
            raise Refusal("overloaded", text, limit="documents_bytes_max")
        rows[key] = document
        return document

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putDocument", id_of(self.text))


class DeleteDocument(Command, frozen=True, tag=356):
    """Deletes a trusted document."""

    tenant: str
    id: str

    def apply(self, context: ApplyContext) -> None:
        if DOCUMENTS.of(context.state).drop((self.tenant, self.id)) is None:
            raise Refusal("not_found", unknown_document_message(self.id))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteDocument", self.id)


def unknown_document_message(id: str) -> str:
    """Return the error message for an unknown document id."""
    return f"no trusted document has the id {id[:100]!r}; `thaiyyal-node access documents list` shows them"
