"""The metadata documents of archives and proofs. `enclosed/FORMAT.md` is the public specification."""

from __future__ import annotations

from hashlib import sha256
from typing import Final

import msgspec
from msgspec import Struct

from node.features.audit.storage.segments import AuditSegment
from node.identity.chain_signatures import SignedHead

SEGMENT_FORMAT: Final = "thaiyyal-segment-1"
PROOF_FORMAT: Final = "thaiyyal-proof-1"

# The values of a seal's `chain` field.
CHAIN_COMPLETE: Final = "audit-segment"
CHAIN_MISSING: Final = "audit-missing"
CHAIN_ELSEWHERE: Final = "audit-elsewhere"
CHAIN_AUTHORITY: Final = "authority"

# The suffix of the segment file that exists only in archives, not on a voter's disk.
SEAL_SUFFIX: Final = ".seal.json"


class SegmentStatement(Struct, frozen=True):
    """The summary of a segment that is signed and timestamped. The field order is part of the format."""

    format: str
    number: int
    first: int
    last: int
    since: int
    until: int
    previous: str
    hash: str
    root: str

    def digest(self) -> bytes:
        """Return the SHA-256 of the statement's JSON."""
        return sha256(msgspec.json.encode(self)).digest()


def build_statement(segment: AuditSegment) -> SegmentStatement:
    """Return the segment's statement, which is identical on every voter and never changes."""
    hashes = (segment.previous.hex(), segment.hash.hex(), segment.root.hex())
    return SegmentStatement(
        SEGMENT_FORMAT, segment.number, segment.first, segment.last, segment.since, segment.until, *hashes
    )


class SignedSegment(Struct, frozen=True):
    """The content of a `.seal.json` file."""

    segment: SegmentStatement
    seal: SignedHead


class ArchivedAuthority(Struct, frozen=True):
    """A CA of the cluster, with an endorsement signed by a node of an earlier CA, if there is one."""

    certificate: str
    vouched: SignedHead | None


class InclusionProof(Struct, frozen=True):
    """A proof that one record is in the audit log."""

    format: str
    record: str
    path: list[str]
    segment: SegmentStatement
    seal: SignedHead
    stamp: bytes | None
    authorities: list[ArchivedAuthority]
