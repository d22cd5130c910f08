"""The hash chain of the audit log.

    hash(0) = 32 zero bytes
    hash(n) = SHA-256(hash(n-1) + SHA-256(text of record n))

Hashing twice lets a reader verify the chain from only the inner hashes of the records that they may not see.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256
from typing import Final

from msgspec import Struct

from node.coordinator.state.audit.audit_records import AuditRecord, text_of
from node.coordinator.state.tables import SingleRowTable

HASH_BYTES: Final = 32
START: Final = bytes(HASH_BYTES)


def digest(text: bytes) -> bytes:
    """Return a record's inner hash, which replaces the record when its text is withheld."""
    return sha256(text).digest()


def link(previous: bytes, record_digest: bytes) -> bytes:
    """Return the hash of the chain up to and including this record."""
    return sha256(previous + record_digest).digest()


def extend_chain(hash: bytes, texts: Iterable[bytes]) -> bytes:
    """Return the chain hash after these records. This inlines `link` to save a call per record."""
    for text in texts:
        hash = sha256(hash + sha256(text).digest()).digest()
    return hash


class AuditRow(Struct, array_like=True, frozen=True, gc=False):
    """A stored audit record, with the exact text that was hashed."""

    number: int
    at: int
    tenant: str
    record: bytes
    hash: bytes


class AuditChain(Struct):
    """The head of the audit log. It is part of the replicated state."""

    number: int = 0  # of the last record
    hash: bytes = START

    def append(self, record: AuditRecord) -> AuditRow:
        """Append a record, which already has its number, and return the row to store."""
        text = text_of(record)
        self.number = record.number
        self.hash = extend_chain(self.hash, (text,))
        return AuditRow(record.number, record.at, record.tenant, text, self.hash)


AUDIT_HEAD: Final = SingleRowTable(
    "audit_head", "number INTEGER, hash BLOB", AuditChain, home="cluster", shared=False, at="audit"
)
