"""How records are linked: hash(n) = SHA-256(hash(n-1) + SHA-256(text of record n)); hash(0) is 32 zero bytes.

Two steps, so that the chain can be followed by somebody who sees only the inner hash of records that are not his.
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
    """What stands for a record whose text is withheld."""
    return sha256(text).digest()


def link(previous: bytes, record_digest: bytes) -> bytes:
    """The hash of the chain up to this record."""
    return sha256(previous + record_digest).digest()


def extend_chain(hash: bytes, texts: Iterable[bytes]) -> bytes:
    """The chain behind these records: `link`, without a call for each."""
    for text in texts:
        hash = sha256(hash + sha256(text).digest()).digest()
    return hash


class AuditRow(Struct, array_like=True, frozen=True, gc=False):
    """A record as it is kept: its text is what was hashed."""

    number: int
    at: int
    tenant: str
    record: bytes
    hash: bytes


class AuditChain(Struct):
    """Where the audit log stands. Part of the replicated state."""

    number: int = 0  # of the last record
    hash: bytes = START

    def append(self, record: AuditRecord) -> AuditRow:
        """The next record, with the number that it says."""
        text = text_of(record)
        self.number = record.number
        self.hash = link(self.hash, digest(text))
        return AuditRow(record.number, record.at, record.tenant, text, self.hash)


AUDIT_HEAD: Final = SingleRowTable(
    "audit_head", "number INTEGER, hash BLOB", AuditChain, home="cluster", at="audit"
)
