"""The checks that archives and proofs share: seals, trusted CAs and timestamps. Does no I/O.

`../enclosed/FORMAT.md` specifies the rules and their order.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, Final, Literal, NoReturn

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256

from node.features.audit.log import archive_format
from node.features.audit.log.archive_format import ArchivedAuthority, SegmentStatement, SignedSegment
from node.features.audit.log.timestamps.rfc3161 import TimestampInvalid
from node.features.audit.log.verification.timestamp_verifier import verify_timestamp
from node.identity.chain_signatures import (
    FORMAT,
    SignedHead,
    SignedHeadInvalid,
    is_signed_by,
    read_enclosed_certificate,
    verify_signed_head,
)

VerificationErrorKind = Literal[
    "missing", "doubled", "seal", "moved", "signature", "chain", "records", "stamp", "late"
]

DOCUMENT_BYTES_MAX: Final = 1024 * 1024
NUMBER_MAX: Final = 2**63 - 1
LATE_HOURS: Final = 24.0
HASH: Final = re.compile("[0-9a-f]{64}")
NO_TSA_CA: Final = "who issued the timestamps: pass the timestamp authority's CA certificate with --tsa-ca"
_EARLY_MS_MAX: Final = 5 * 60_000  # Allows for clock skew.
_HOUR_MS: Final = 3_600_000


class AuditVerificationError(Exception):
    """An archive or proof differs from what the cluster wrote. Callers that know `cluster` and `segment` set them."""

    def __init__(
        self,
        kind: VerificationErrorKind,
        problem: str,
        cluster: str | None = None,
        segment: int | None = None,
    ) -> None:
        super().__init__(kind, problem)  # These arguments let it be pickled between processes.
        self.kind = kind
        self.problem = problem
        self.cluster = cluster
        self.segment = segment


def parse_json(text: str) -> Any:
    """Parse JSON, or raise `ValueError`.

    This uses the standard library, like `../enclosed/verify.py`, because parsers disagree about unusual JSON.
    """
    try:
        return json.loads(text, parse_constant=_no_constant)
    except json.JSONDecodeError as error:
        raise ValueError(f"it is not valid JSON ({error})") from None
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def _no_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


def parse_document(content: bytes) -> Any:
    """Parse a JSON metadata file of an archive. Raises `ValueError`."""
    if len(content) > DOCUMENT_BYTES_MAX:
        raise ValueError("it is larger than 1 MiB")
    return parse_json(content.decode())


def convert_json[Document](value: Any, kind: type[Document]) -> Document:
    """Convert parsed JSON to the given type. Raises `ValueError`."""
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from None


def from_base64(text: str) -> bytes:
    """Decode base64. Raises `ValueError` unless the encoding is canonical."""
    content = base64.b64decode(text)
    if base64.b64encode(content).decode() != text:
        raise ValueError("it is not base64")
    return content


def parse_signed_segment(value: Any) -> SignedSegment:
    """Parse an object with `segment` and `seal`, and check that the two match. Raises `ValueError`."""
    signed = convert_json(value, SignedSegment)
    segment, head = signed.segment, signed.seal.head
    if segment.format != archive_format.SEGMENT_FORMAT:
        raise ValueError(f"it has the format {segment.format[:40]!r}, which this version does not support")
    numbers = (segment.number, segment.first, segment.last, segment.since, segment.until)
    _check_field_formats(signed.seal, numbers, (segment.previous, segment.hash, segment.root))
    if head.chain not in (
        archive_format.CHAIN_COMPLETE,
        archive_format.CHAIN_MISSING,
        archive_format.CHAIN_ELSEWHERE,
    ):
        raise ValueError(f"it is for the chain {head.chain[:40]!r}, not for a segment")
    if (head.number, head.hash) != (segment.number, segment.digest().hex()):
        raise ValueError("its description of the segment was changed after it was signed")
    return signed


def _check_field_formats(seal: SignedHead, numbers: Iterable[int] = (), hashes: Iterable[str] = ()) -> None:
    msgspec.json.encode(seal)  # Rejects lone surrogates.
    head = seal.head
    if head.format != FORMAT:
        raise ValueError(f"its head has the format {head.format[:40]!r}, which this version does not support")
    if not all(0 <= each <= NUMBER_MAX for each in (head.number, head.at, *numbers)):
        raise ValueError("it contains a number that is negative or larger than 63 bits")
    if not all(HASH.fullmatch(each) for each in (head.hash, *hashes)):
        raise ValueError("it contains a hash that is not 64 lowercase hexadecimal digits")


def check_signed(seal: SignedHead, trusted: Sequence[x509.Certificate]) -> None:
    """Raise `AuditVerificationError` unless the seal's signature is valid under a trusted CA."""
    if not trusted:
        raise AuditVerificationError(
            "signature", "there is no CA to verify its seal: pass the cluster's CA certificate with --ca"
        )
    try:
        from_base64(seal.signature)
        verify_signed_head(seal, trusted)
    except SignedHeadInvalid as error:
        raise AuditVerificationError("signature", f"its seal is invalid: {error}") from None
    except ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        raise AuditVerificationError(
            "signature", "its seal is invalid: its signature or certificate cannot be read"
        ) from None


def fingerprint_of(certificate: x509.Certificate) -> str:
    """Return the certificate's SHA-256 fingerprint, as used in its file name."""
    return certificate.fingerprint(SHA256()).hex()


def parse_authority(value: Any) -> tuple[x509.Certificate, SignedHead | None] | None:
    """Return a CA certificate and its endorsement. Invalid input gives None and does not fail the verification."""
    try:
        authority = convert_json(value, ArchivedAuthority)
        certificate = read_enclosed_certificate(authority.certificate)
        if authority.vouched is not None:
            _check_field_formats(authority.vouched)
        elif not is_signed_by(certificate, certificate):  # Only the self-signature shows that it is intact.
            return None
        return certificate, authority.vouched
    except ValueError, TypeError, x509.InvalidVersion:
        return None


def resolve_trusted_authorities(
    cluster: str,
    given: Sequence[x509.Certificate],
    found: Sequence[tuple[x509.Certificate, SignedHead | None]],
) -> list[x509.Certificate]:
    """Return the trust roots and every CA that they endorse, directly or transitively.

    The roots are the `given` CAs or, if there are none, the CAs in `found` that have no endorsement.
    """
    trusted = list(given) or [certificate for certificate, vouched in found if vouched is None]
    waiting = {
        index: (certificate, vouched)
        for index, (certificate, vouched) in enumerate(found)
        if vouched is not None
        and (vouched.head.cluster, vouched.head.chain, vouched.head.number, vouched.head.hash)
        == (cluster, archive_format.CHAIN_AUTHORITY, 0, fingerprint_of(certificate))
    }
    for voucher in trusted:  # The list grows during the loop.
        for index, (certificate, vouched) in list(waiting.items()):
            try:
                check_signed(vouched, [voucher])
            except AuditVerificationError:
                continue
            trusted.append(certificate)
            del waiting[index]
    return trusted


def describe_assumed_trust(cluster: str, found: Sequence[tuple[x509.Certificate, SignedHead | None]]) -> str:
    """Return the notice to show when the user supplied no CA."""
    names = ", ".join(fingerprint_of(certificate) for certificate, vouched in found if vouched is None)
    return (
        f"who signed for cluster {cluster}: pass its CA certificate with --ca. Trusted without "
        f"verification: SHA-256 {names}"
    )


def verify_segment_timestamp(
    stamp: bytes, segment: SegmentStatement, authorities: Sequence[x509.Certificate]
) -> int:
    """Verify a segment's timestamp and return its time in milliseconds, truncated to whole seconds.

    Raises `AuditVerificationError`.
    """
    try:
        token = verify_timestamp(stamp, segment.digest(), authorities, check_issuer=not authorities)
        at = token.at_ms // 1000 * 1000
    except TimestampInvalid as error:
        raise AuditVerificationError("stamp", f"its timestamp is invalid: {error}") from None
    if segment.until - at > _EARLY_MS_MAX:
        raise AuditVerificationError(
            "stamp",
            f"its timestamp ({format_time(at)}) is earlier than its last record "
            f"({format_time(segment.until)}): the cluster's clock or the authority's clock was wrong",
        )
    return at


def late_timestamp_error(until: int, outside_time: int, late_hours: float) -> AuditVerificationError | None:
    """Return an error if a segment that ends at `until` was timestamped too late, otherwise None."""
    if outside_time - until <= late_hours * _HOUR_MS:
        return None
    return AuditVerificationError(
        "late",
        f"it ends at {format_time(until)} and has no timestamp before {format_time(outside_time)}: "
        "it was rewritten, or the authority was unavailable. If you know of such an outage, "
        f"use --late {-((until - outside_time) // _HOUR_MS)} to allow the delay",
    )


def format_time(at: int) -> str:
    """Format Unix milliseconds as `2026-03-31 23:00:04 UTC`."""
    try:
        return f"{datetime.fromtimestamp(at // 1000, UTC):%F %T} UTC"
    except ValueError, OverflowError, OSError:
        return f"{at} ms after 1970"
