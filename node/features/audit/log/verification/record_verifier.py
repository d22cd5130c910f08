"""Verifies a segment's records against its seal. This accounts for nearly all verification time.

Memory use is limited to one block of text and one line, whatever the decompressed size.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterator, Sequence
from typing import IO, Final, NamedTuple

from node.features.audit.log.archive_format import SegmentStatement
from node.features.audit.log.verification.common_checks import NUMBER_MAX, AuditVerificationError
from node.features.audit.storage import stubs
from node.features.audit.storage.merkle import root_of

TEXT_BYTES_MAX: Final = 1024 * 1024
# Less than `TEXT_BYTES_MAX`, so only the first line of a block can be too long.
_BLOCK_BYTES: Final = 256 * 1024
_READ_BYTES: Final = 64 * 1024
_LEAVES: Final = 1024  # Leaves per Merkle subtree. Only its root is retained.
_GZIP: Final = 16 + zlib.MAX_WBITS
_RECORD_PREFIX: Final = re.compile(rb'\{"number":(0|[1-9][0-9]{0,18}),"at":(0|[1-9][0-9]{0,18}),')
_NUMBERS: Final = re.compile(rb'\n\{"number":([1-9][0-9]{0,17}),"at":[1-9][0-9]{0,17},')
"""The fast path: matches the lines whose prefix needs no further validation."""


def parse_number_and_time(text: bytes) -> tuple[int, int] | None:
    """Return a record's number and time, or None if the text does not start like a record."""
    found = _RECORD_PREFIX.match(text)
    if found is None or max(map(int, found.groups())) > NUMBER_MAX:
        return None
    return int(found[1]), int(found[2])


class SegmentStubs(NamedTuple):
    """The number and digest of a segment's stubs, and the digests of earlier stubs that its records justify."""

    total: int = 0
    digest: str = ""
    justifies: frozenset[str] = frozenset()


def check_records(file: IO[bytes], segment: SegmentStatement) -> SegmentStubs:
    """Verify a `.jsonl.gz` file. Raises `AuditVerificationError`, and propagates read errors.

    The caller must check that a later segment justifies the stubs.
    """
    tally, justifies = stubs.StubTally(), set[str]()
    number, chain = segment.first, bytes.fromhex(segment.previous)
    first = last = b""
    leaves: list[bytes] = []
    roots: list[bytes] = []
    for block in _blocks(file):
        texts = block.split(b"\n")
        found = list(map(int, _NUMBERS.findall(b"\n" + block)))
        if len(found) != len(texts) or found != list(range(number, number + len(found))):
            _check_numbers(texts, number)
        number += len(texts)
        if number - 1 > segment.last:
            raise AuditVerificationError(
                "records", f"records were added after its last record, {segment.last}"
            )
        chain = stubs.chain_of_lines(chain, texts)
        leaves += stubs.leaves_of_lines(texts)
        tally.add(texts if stubs.may_have_stubs(block) else ())
        justifies.update(stubs.justified_digests(block))
        while len(leaves) >= _LEAVES:
            roots.append(root_of(leaves[:_LEAVES]))
            del leaves[:_LEAVES]
        first, last = first or texts[0], texts[-1]
    if number <= segment.last:
        raise AuditVerificationError(
            "records", f"its records {number} to {segment.last} are missing from the end"
        )
    if chain.hex() != segment.hash:
        raise AuditVerificationError(
            "records",
            f"records {segment.first} to {segment.last} do not match their seal: at least one was changed",
        )
    if root_of([*roots, root_of(leaves)] if leaves else roots).hex() != segment.root:
        raise AuditVerificationError("records", "its records do not match the Merkle root in its seal")
    ends = (parse_number_and_time(first), parse_number_and_time(last))
    if ends != ((segment.first, segment.since), (segment.last, segment.until)):
        raise AuditVerificationError(
            "records", "the time of its first or last record does not match its seal"
        )
    return SegmentStubs(tally.count, tally.digest, frozenset(justifies))


def _check_numbers(texts: Sequence[bytes], first: int) -> None:
    for expected, text in enumerate(texts, first):
        found = parse_number_and_time(text)
        if found is None:
            raise AuditVerificationError(
                "records", f"expected record {expected}, but found a line that is not a record"
            )
        if found[0] != expected:
            what = "was removed or moved" if found[0] > expected else "was added, repeated or moved"
            raise AuditVerificationError(
                "records", f"expected record {expected}, but found record {found[0]}: a record {what}"
            )


def _blocks(file: IO[bytes]) -> Iterator[bytes]:
    """Yield blocks of complete lines, without the final line feed."""
    partial_line = b""
    for part in _decompress(file):
        if len(partial_line) + len(part.partition(b"\n")[0]) > TEXT_BYTES_MAX:
            raise AuditVerificationError("records", "a line in its records file is larger than 1 MiB")
        block, ended, partial_line = (partial_line + part).rpartition(b"\n")
        if ended:
            yield block
    if partial_line:
        raise AuditVerificationError("records", "the last line of its records file is truncated")


def _decompress(file: IO[bytes]) -> Iterator[bytes]:
    """Yield decompressed data. The `gzip` module is not used because it ignores zero bytes after a member."""
    member = None
    while packed := file.read(_READ_BYTES):
        while packed:
            member = member or zlib.decompressobj(_GZIP)
            try:
                yield member.decompress(packed, _BLOCK_BYTES)
            except zlib.error as error:
                raise AuditVerificationError(
                    "records", f"its records file is damaged or not in gzip format ({error})"
                ) from None
            packed, member = (member.unused_data, None) if member.eof else (member.unconsumed_tail, member)
    if member is not None:
        raise AuditVerificationError("records", "its records file is truncated or has trailing data")
