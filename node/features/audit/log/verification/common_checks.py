"""What the checks of an archive and of a proof have in common: seals, the CAs to trust, and stamps.

`enclosed/FORMAT.md` has the rules, and the order in which they apply. No I/O.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, Final, Literal, NoReturn, TypeVar

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.hashes import SHA256

from node.features.audit.log import archive_format
from node.features.audit.log.archive_format import ArchivedAuthority, SegmentStatement, SignedSegment
from node.features.audit.log.timestamps.rfc3161 import TimestampInvalid
from node.features.audit.log.verification.timestamp_verifier import verify_timestamp
from node.identity.authority import read_certificate
from node.identity.chain_signatures import FORMAT, SignedHead, SignedHeadInvalid, verify_signed_head

VerificationErrorKind = Literal[
    "missing", "doubled", "seal", "moved", "signature", "chain", "records", "stamp", "late"
]

DOCUMENT_BYTES_MAX: Final = 1024 * 1024
NUMBER_MAX: Final = 2**63 - 1
LATE_HOURS: Final = 24.0
HASH: Final = re.compile("[0-9a-f]{64}")
NO_TSA_CA: Final = "who made the time stamps: give the time stamp authority's CA certificate with --tsa-ca"
_EARLY_MS_MAX: Final = 5 * 60_000  # clocks differ
_HOUR_MS: Final = 3_600_000
_Document = TypeVar("_Document")


class AuditVerificationError(Exception):
    """An archive or a proof is not what a cluster has written. Who knows `cluster` and `segment` sets them."""

    def __init__(
        self,
        kind: VerificationErrorKind,
        problem: str,
        cluster: str | None = None,
        segment: int | None = None,
    ) -> None:
        super().__init__(kind, problem)  # with these it goes from process to process
        self.kind = kind
        self.problem = problem
        self.cluster = cluster
        self.segment = segment


def parse_json(text: str) -> Any:
    """Raises ValueError. Python's own reader, as in `verify.py`: readers differ in what they make of odd JSON."""
    try:
        return json.loads(text, parse_constant=_no_constant)
    except json.JSONDecodeError as error:
        raise ValueError(f"it is no JSON ({error})") from None
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def _no_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


def parse_document(content: bytes) -> Any:
    """The JSON of a file of an archive. Raises ValueError."""
    if len(content) > DOCUMENT_BYTES_MAX:
        raise ValueError("it has more than 1 MiB")
    return parse_json(content.decode())


def convert_json(value: Any, kind: type[_Document]) -> _Document:
    """JSON as one of our types. Raises ValueError."""
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from None


def from_base64(text: str) -> bytes:
    """Raises ValueError for all but the one way to write them."""
    content = base64.b64decode(text)
    if base64.b64encode(content).decode() != text:
        raise ValueError("it is not base64")
    return content


def parse_signed_segment(value: Any) -> SignedSegment:
    """Of JSON with `segment` and `seal`, if the one is of the other. Raises ValueError."""
    signed = convert_json(value, SignedSegment)
    segment, head = signed.segment, signed.seal.head
    if segment.format != archive_format.SEGMENT_FORMAT:
        raise ValueError(f"it has the format {segment.format[:40]!r}, which this version does not know")
    numbers = (segment.number, segment.first, segment.last, segment.since, segment.until)
    _check_field_formats(signed.seal, numbers, (segment.previous, segment.hash, segment.root))
    if head.chain not in (
        archive_format.CHAIN_COMPLETE,
        archive_format.CHAIN_MISSING,
        archive_format.CHAIN_ELSEWHERE,
    ):
        raise ValueError(f"it is of {head.chain[:40]!r}, not of a segment")
    if (head.number, head.hash) != (segment.number, segment.digest().hex()):
        raise ValueError("what it says of the segment is not what was sealed: it was changed")
    return signed


def _check_field_formats(seal: SignedHead, numbers: Iterable[int] = (), hashes: Iterable[str] = ()) -> None:
    msgspec.json.encode(seal)  # half a surrogate pair is no text
    head = seal.head
    if head.format != FORMAT:
        raise ValueError(f"its head has the format {head.format[:40]!r}, which this version does not know")
    if not all(0 <= each <= NUMBER_MAX for each in (head.number, head.at, *numbers)):
        raise ValueError("a number in it is below 0 or beyond 63 bits")
    if not all(HASH.fullmatch(each) for each in (head.hash, *hashes)):
        raise ValueError("a hash in it is not 64 lower-case hexadecimal digits")


def check_signed(seal: SignedHead, trusted: Sequence[x509.Certificate]) -> None:
    """Raises Fault."""
    if not trusted:
        raise AuditVerificationError(
            "signature", "no CA is known by which to check its seal: give the cluster's with --ca"
        )
    try:
        from_base64(seal.signature)
        verify_signed_head(seal, trusted)
    except SignedHeadInvalid as error:
        raise AuditVerificationError("signature", f"its seal does not hold: {error}") from None
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        raise AuditVerificationError(
            "signature", "its seal does not hold: its signature or certificate cannot be read"
        ) from None


def fingerprint_of(certificate: x509.Certificate) -> str:
    """As in the name of its file."""
    return certificate.fingerprint(SHA256()).hex()


def parse_authority(value: Any) -> tuple[x509.Certificate, SignedHead | None] | None:
    """A CA and the word for it; None for JSON that is no such thing, which is no fault."""
    try:
        authority = convert_json(value, ArchivedAuthority)
        certificate = read_certificate(authority.certificate.encode())
        if authority.vouched is None:
            certificate.verify_directly_issued_by(certificate)  # nothing else shows it to be undamaged
        else:
            _check_field_formats(authority.vouched)
        return certificate, authority.vouched
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm, x509.InvalidVersion):
        return None


def resolve_trusted_authorities(
    cluster: str,
    given: Sequence[x509.Certificate],
    found: Sequence[tuple[x509.Certificate, SignedHead | None]],
) -> list[x509.Certificate]:
    """The given CAs, or else those found that nobody vouches for; and all for which these vouch, step by step."""
    trusted = list(given) or [certificate for certificate, vouched in found if vouched is None]
    waiting = {
        index: (certificate, vouched)
        for index, (certificate, vouched) in enumerate(found)
        if vouched is not None
        and (vouched.head.cluster, vouched.head.chain, vouched.head.number, vouched.head.hash)
        == (cluster, archive_format.CHAIN_AUTHORITY, 0, fingerprint_of(certificate))
    }
    for voucher in trusted:  # grows meanwhile
        for index, (certificate, vouched) in list(waiting.items()):
            try:
                check_signed(vouched, [voucher])
            except AuditVerificationError:
                continue
            trusted.append(certificate)
            del waiting[index]
    return trusted


def describe_assumed_trust(cluster: str, found: Sequence[tuple[x509.Certificate, SignedHead | None]]) -> str:
    """What to say where no CA was given."""
    names = ", ".join(fingerprint_of(certificate) for certificate, vouched in found if vouched is None)
    return f"who signed for cluster {cluster}: give its CA certificate with --ca. Taken on trust: SHA-256 {names}"


def verify_segment_timestamp(
    stamp: bytes, segment: SegmentStatement, authorities: Sequence[x509.Certificate]
) -> int:
    """The time of a segment's stamp, cut to whole seconds. Raises Fault."""
    try:
        token = verify_timestamp(stamp, segment.digest(), authorities, check_issuer=not authorities)
        at = token.at_ms // 1000 * 1000
    except TimestampInvalid as error:
        raise AuditVerificationError("stamp", f"its time stamp does not hold: {error}") from None
    if segment.until - at > _EARLY_MS_MAX:
        raise AuditVerificationError(
            "stamp",
            f"its time stamp is of {format_time(at)}, before its last record, of {format_time(segment.until)}: "
            "the cluster's clock or the authority's was wrong",
        )
    return at


def late_timestamp_error(until: int, outside_time: int, late_hours: float) -> AuditVerificationError | None:
    """Of a segment that ends at `until`."""
    if outside_time - until <= late_hours * _HOUR_MS:
        return None
    return AuditVerificationError(
        "late",
        f"it ends at {format_time(until)} and has no time stamp before "
        f"{format_time(outside_time)}: it was written anew, "
        f"or the authority was away. If that is known, --late {-((until - outside_time) // _HOUR_MS)} allows it",
    )


def format_time(at: int) -> str:
    """`2026-03-31 23:00:04 UTC` of milliseconds."""
    try:
        return f"{datetime.fromtimestamp(at // 1000, UTC):%F %T} UTC"
    except (ValueError, OverflowError, OSError):
        return f"{at} ms after 1970"
