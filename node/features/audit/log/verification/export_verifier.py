"""The line format of audit exports, and their offline verification.

    {"seal":{"head":{…,"number":811,"hash":"…"},"signature":"…","certificate":"…"}}     start
    {"hash":"…","record":{"number":812,"at":…,"tenant":"default","who":"…",…}}
    {"hash":"…","withheld":"…"}                                                         another tenant
    {"seal":{"head":{…,"number":813,…},…}}                                              end

Each line is one JSON value. `hash` is the chain hash up to that record (`node/coordinator/state/audit/audit_chain.py`).
`withheld` is the digest of a record that the reader may not see. Seals may also appear between records. Verification
needs no access to a cluster.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec
from cryptography import x509
from msgspec import Raw, Struct

from node.coordinator.state.audit.audit_chain import HASH_BYTES, START, digest, link
from node.identity.chain_signatures import (
    FORMAT,
    HashChainHead,
    SignedHead,
    SignedHeadInvalid,
    verify_signed_head,
)

LINE_BYTES_MAX: Final = 1024 * 1024
"""The size limit of a line. A record has a few hundred bytes, but an execution event may include an error message."""


class ChainBroken(Exception):
    """The export differs from what the cluster wrote.

    `line` counts from 1. `number` is the first wrong or missing record, or None if the problem is not in a record.
    """

    def __init__(self, message: str, *, line: int, number: int | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.line = line
        self.number = number


class VerifiedExport(Struct, frozen=True):
    """The summary of a valid export. It holds the records `first` to `last`, or none if `last` < `first`."""

    chain: str
    cluster: str
    first: int
    last: int
    withheld: int
    sealed_at: int
    """The time of the last seal, in Unix milliseconds. Later records are not in the export."""
    sealed_by: str
    signatures_checked: bool


class _Line(Struct):
    seal: SignedHead | None = None
    hash: str = ""
    record: Raw = Raw()
    withheld: str = ""


class _Numbered(Struct):
    number: int


_line_of: Final = msgspec.json.Decoder(_Line).decode
_number_of: Final = msgspec.json.Decoder(_Numbered).decode
_encode: Final = msgspec.json.Encoder().encode


def record_line(text: bytes, hash: bytes) -> bytes:
    """Return the export line for a record's canonical text."""
    return b'{"hash":"%b","record":%b}\n' % (hash.hex().encode(), text)


def withheld_line(record_digest: bytes, hash: bytes) -> bytes:
    """Return the export line for a record that the reader may not see."""
    return b'{"hash":"%b","withheld":"%b"}\n' % (hash.hex().encode(), record_digest.hex().encode())


def seal_line(seal: SignedHead) -> bytes:
    """Return the export line for a signed chain head."""
    return b'{"seal":%b}\n' % _encode(seal)


def read_authorities(pem: bytes) -> list[x509.Certificate]:
    """Parse the CA certificates in a PEM file. Raises `ValueError` if there are none."""
    return x509.load_pem_x509_certificates(pem)


def verify(lines: Iterable[bytes], authorities: Sequence[x509.Certificate] | None) -> VerifiedExport:
    """Verify a whole export. If `authorities` is None, check the chain but not the signatures.

    Raises `ChainBroken` at the first problem. Only one line is in memory at a time.
    """
    check = _ExportVerifier(authorities)
    line = 0
    for line, text in enumerate(lines, start=1):
        check.feed(line, text)
    return check.finish(line)


class _ExportVerifier:
    """Tracks the position in the chain while an export is read."""

    def __init__(self, authorities: Sequence[x509.Certificate] | None) -> None:
        self._authorities = authorities
        self._first_head: HashChainHead | None = None
        self._head: HashChainHead | None = None  # From the latest seal.
        self._number = 0
        self._hash = START
        self._withheld = 0

    def feed(self, line_number: int, text: bytes) -> None:
        """Verify the next line."""
        if len(text) > LINE_BYTES_MAX:
            raise ChainBroken(f"line {line_number} has more than {LINE_BYTES_MAX} bytes", line=line_number)
        try:
            line = _line_of(text)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise ChainBroken(
                f"line {line_number} is not a valid export line ({error}): it was changed or truncated",
                line=line_number,
                number=self._next(),
            ) from error
        if line.seal is not None:
            self._check_signed_head(line_number, line.seal)
        elif self._first_head is None:
            raise ChainBroken(
                "the export does not start with a seal: its start was removed", line=line_number
            )
        else:
            self._check_record(line_number, text, line)

    def _next(self) -> int | None:
        return self._number + 1 if self._first_head is not None else None

    def _check_record(self, line_number: int, text: bytes, line: _Line) -> None:
        expected = self._number + 1
        raw = bytes(line.record)
        if raw:
            try:
                found = _number_of(raw).number
            except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
                found = None
            if found != expected:
                raise ChainBroken(
                    _out_of_order(line_number, expected, found), line=line_number, number=expected
                )
            record_digest = digest(raw)
            canonical = b'{"hash":"%b","record":%b}' % (line.hash.encode(), raw)
        else:
            record_digest = _decode_hash(line.withheld)
            canonical = b'{"hash":"%b","withheld":"%b"}' % (line.hash.encode(), line.withheld.encode())
            self._withheld += 1
        if text.rstrip(b"\r\n") != canonical:
            raise ChainBroken(
                f"record {expected} (line {line_number}) contains more than its hash and its text: it was changed",
                line=line_number,
                number=expected,
            )
        self._hash = link(self._hash, record_digest)
        if line.hash != self._hash.hex():
            raise ChainBroken(
                f"record {expected} (line {line_number}) does not match its hash: it was changed or replaced",
                line=line_number,
                number=expected,
            )
        self._number = expected

    def _check_signed_head(self, line_number: int, seal: SignedHead) -> None:
        head = seal.head
        if head.format != FORMAT:
            raise ChainBroken(
                f"the seal in line {line_number} has the format {head.format!r}, not {FORMAT}",
                line=line_number,
            )
        if self._authorities is not None:
            try:
                verify_signed_head(seal, self._authorities)
            except SignedHeadInvalid as error:
                raise ChainBroken(
                    f"the seal in line {line_number} is invalid: {error}", line=line_number
                ) from error
        if self._first_head is None:
            self._first_head = head
            self._number, self._hash = head.number, _decode_hash(head.hash)
            if head.number == 0 and self._hash != START:
                raise ChainBroken("the chain does not start with the standard initial hash", line=line_number)
        elif (head.chain, head.cluster) != (self._first_head.chain, self._first_head.cluster):
            raise ChainBroken(
                f"the seal in line {line_number} belongs to another chain or cluster", line=line_number
            )
        elif head.number != self._number:
            missing = self._number + 1 if head.number > self._number else head.number + 1
            raise ChainBroken(
                f"the seal in line {line_number} is for record {head.number}, but the record before it is "
                f"{self._number}: "
                + ("records are missing" if head.number > self._number else "records were added"),
                line=line_number,
                number=missing,
            )
        elif head.hash != self._hash.hex():
            first = self._head.number + 1 if self._head is not None else self._number
            raise ChainBroken(
                f"records {first} to {self._number} do not match their seal (line {line_number}): one of "
                "them was changed, and the later hashes were recomputed",
                line=line_number,
                number=first,
            )
        self._head = head

    def finish(self, line: int) -> VerifiedExport:
        """Check that the export ended with a seal, and return its summary."""
        if self._first_head is None or self._head is None:
            raise ChainBroken("the export is empty", line=0)
        if self._head.number != self._number or line < 2:
            raise ChainBroken(
                f"the export ends after record {self._number} without a seal: it was truncated",
                line=line,
                number=self._number + 1,
            )
        return VerifiedExport(
            chain=self._first_head.chain,
            cluster=self._first_head.cluster,
            first=self._first_head.number + 1,
            last=self._number,
            withheld=self._withheld,
            sealed_at=self._head.at,
            sealed_by=self._head.node,
            signatures_checked=self._authorities is not None,
        )


def _decode_hash(text: str) -> bytes:
    """Decode a hex hash. Invalid input gives b"", which matches no hash."""
    try:
        found = bytes.fromhex(text)
    except ValueError:
        return b""
    return found if len(found) == HASH_BYTES else b""


def _out_of_order(line_number: int, expected: int, found: int | None) -> str:
    if found is None:
        return f"line {line_number} should contain record {expected}, but contains no record"
    if found > expected:
        return f"record {expected} is missing: line {line_number} has record {found}"
    return (
        f"line {line_number} should contain record {expected}, but contains record {found}: it was moved, "
        "repeated or added"
    )
