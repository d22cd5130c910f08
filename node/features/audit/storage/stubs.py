"""Stubs, which replace the records of a tenant that has moved to another partition.

A stub has a record's number and time, its digest for the hash chain, and its leaf for the Merkle tree. The segment's
seal therefore stays valid. Stubs exist only in finalized segments, and never in history.db.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from hashlib import sha256
from typing import Final

from msgspec.json import encode

from node.coordinator.state.audit.audit_chain import digest, extend_chain, link
from node.features.audit.storage.merkle import leaves_of

REMOVAL_ACTION: Final = "removeAuditRecords"
"""The action of the record that justifies the stubs of a segment."""

_PREFIX: Final = rb'\{"number":([1-9][0-9]{0,18}),"at":(0|[1-9][0-9]{0,18}),'
_STUB: Final = re.compile(_PREFIX + rb'"removed":"([0-9a-f]{64})","leaf":"([0-9a-f]{64})"\}').fullmatch
_STUB_MARK: Final = b'","leaf":"'  # A record has no such field, and escapes the quotes in its values.
_REMOVAL_MARK: Final = b'"action":"%b"' % REMOVAL_ACTION.encode()
_REMOVAL: Final = re.compile(
    rb'^%b"tenant":"","who":"[^"\n]*",%b,"target":"[^"\n]*","about":"stubs ([0-9a-f]{64})'
    % (_PREFIX, _REMOVAL_MARK),
    re.MULTILINE,
)


def may_have_stubs(lines: bytes) -> bool:
    """Return False if none of these lines is a stub. One search covers a whole block."""
    return _STUB_MARK in lines


def is_stub(text: bytes) -> bool:
    """Return whether a line is a stub."""
    return _STUB_MARK in text and _STUB(text) is not None


def without_stubs(texts: Sequence[bytes]) -> Sequence[bytes]:
    """Return the lines that are records."""
    return [text for text in texts if not is_stub(text)] if may_have_stubs(b"".join(texts)) else texts


def with_stubs(texts: Iterable[bytes], tenant: str, up_to: int) -> list[bytes]:
    """Return the lines, with a stub for each of the tenant's records up to a number."""
    match = re.compile(b'(%b)"tenant":%b,' % (_PREFIX, re.escape(encode(tenant)))).match
    return [
        b'%b"removed":"%b","leaf":"%b"}'
        % (found[1], digest(text).hex().encode(), leaves_of([text])[0].hex().encode())
        if (found := match(text)) and int(found[2]) <= up_to
        else text
        for text in texts
    ]


def parse_record_time(text: bytes) -> int:
    """Return the time of a record or stub, in milliseconds."""
    return int(text.split(b",", 2)[1][len(b'"at":') :])


def line_digest(text: bytes) -> bytes:
    """Return the digest of a record, or of the record that a stub replaces."""
    found = _STUB_MARK in text and _STUB(text)
    return bytes.fromhex(found[3].decode()) if found else digest(text)


def chain_of_lines(hash: bytes, texts: Sequence[bytes]) -> bytes:
    """Return the chain hash after these records and stubs."""
    if not may_have_stubs(b"".join(texts)):
        return extend_chain(hash, texts)
    for text in texts:
        hash = link(hash, line_digest(text))
    return hash


def leaves_of_lines(texts: Sequence[bytes]) -> list[bytes]:
    """Return the Merkle leaves of these records and stubs."""
    leaves = leaves_of(texts)
    for at, text in enumerate(texts if may_have_stubs(b"".join(texts)) else ()):
        if found := _STUB(text):
            leaves[at] = bytes.fromhex(found[4].decode())
    return leaves


def justified_digests(lines: bytes) -> list[str]:
    """Return the `StubTally.digest` that each removal record among these lines justifies."""
    return [found[3].decode() for found in _REMOVAL.finditer(lines)] if _REMOVAL_MARK in lines else []


class StubTally:
    """Counts and hashes the stubs of one segment."""

    def __init__(self) -> None:
        self.count = 0
        self._hash = sha256()

    def add(self, texts: Iterable[bytes]) -> None:
        """Add the stubs among the segment's next lines."""
        for text in filter(is_stub, texts):
            self.count += 1
            self._hash.update(text + b"\n")

    @property
    def digest(self) -> str:
        """The SHA-256 of the stubs, each with its line feed."""
        return self._hash.hexdigest()
