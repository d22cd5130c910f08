"""What an archive and a proof say beside the records. `enclosed/FORMAT.md` is the description for others."""

from __future__ import annotations

from hashlib import sha256
from typing import Final

import msgspec
from msgspec import Struct

from node.coordinator.state.audit.audit_segments import AuditSegment
from node.identity.chain_signatures import SignedHead

SEGMENT_FORMAT: Final = "thaiyyal-segment-1"
PROOF_FORMAT: Final = "thaiyyal-proof-1"

# What a seal's `chain` says.
CHAIN_COMPLETE: Final = "audit-segment"
CHAIN_MISSING: Final = "audit-missing"
CHAIN_ELSEWHERE: Final = "audit-elsewhere"
CHAIN_AUTHORITY: Final = "authority"

# Ends of the names of a segment's files, beside those that a voter's disk has too.
SEAL_SUFFIX: Final = ".seal.json"


class SegmentStatement(Struct, frozen=True):
    """What is sealed and time-stamped of a segment, in this order."""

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
        """Of its text."""
        return sha256(msgspec.json.encode(self)).digest()


def build_statement(segment: AuditSegment) -> SegmentStatement:
    """The same on every voter, and at any time."""
    hashes = (segment.previous.hex(), segment.hash.hex(), segment.root.hex())
    return SegmentStatement(
        SEGMENT_FORMAT, segment.number, segment.first, segment.last, segment.since, segment.until, *hashes
    )


class SignedSegment(Struct, frozen=True):
    """The file of a seal."""

    segment: SegmentStatement
    seal: SignedHead


class ArchivedAuthority(Struct, frozen=True):
    """A CA of the cluster, and the word of a node of an earlier one for it."""

    certificate: str
    vouched: SignedHead | None


class InclusionProof(Struct, frozen=True):
    """That one record is in the log."""

    format: str
    record: str
    path: list[str]
    segment: SegmentStatement
    seal: SignedHead
    stamp: bytes | None
    authorities: list[ArchivedAuthority]
