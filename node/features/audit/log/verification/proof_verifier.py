"""Verifies a record's inclusion proof as specified in `../enclosed/FORMAT.md`. Does no I/O."""

from __future__ import annotations

import codecs
from collections.abc import Sequence
from typing import Any, Final

from cryptography import x509
from msgspec import Struct

from node.features.audit.log import archive_format
from node.features.audit.log.archive_format import SegmentStatement, SignedSegment
from node.features.audit.log.verification import common_checks as common
from node.features.audit.log.verification.common_checks import AuditVerificationError
from node.features.audit.log.verification.record_verifier import TEXT_BYTES_MAX, parse_number_and_time
from node.features.audit.storage.merkle import leaves_of, verify_inclusion

PROOF_BYTES_MAX: Final = 16 * 1024 * 1024
_UTF16_BOMS: Final = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


class VerifiedProof(Struct, frozen=True):
    """The facts that a valid proof establishes. `segment` is 0 if the record's segment was still open."""

    cluster: str
    segment: int
    record: dict[str, Any]
    outside_time: int | None
    unchecked: list[str]


class _ProofFields(Struct, frozen=True):
    """The fields of `InclusionProof` that are not in `SignedSegment`.

    They are loosely typed, because an invalid timestamp or CA does not count as a format error.
    """

    format: str
    record: str
    path: list[str]
    stamp: str | None
    authorities: list[Any]


def detect_encoding(content: bytes) -> str:
    """Return the file's encoding. PowerShell redirects output as UTF-16, and Windows editors may add a UTF-8 BOM."""
    return "utf-16" if content.startswith(_UTF16_BOMS) else "utf-8-sig"


def verify_proof(
    content: bytes,
    *,
    authorities: Sequence[x509.Certificate] = (),
    time_authorities: Sequence[x509.Certificate] = (),
    late_hours: float = common.LATE_HOURS,
) -> VerifiedProof:
    """Verify the content of a proof file. Raises `AuditVerificationError`."""
    proof, signed = _read(content)
    segment, cluster = signed.segment, signed.seal.head.cluster
    found = [each for each in map(common.parse_authority, proof.authorities) if each is not None]
    try:
        common.check_signed(signed.seal, common.resolve_trusted_authorities(cluster, authorities, found))
        record = _verify_inclusion(proof, segment, is_recoded=content.startswith(_UTF16_BOMS))
        at = (
            None
            if proof.stamp is None
            else common.verify_segment_timestamp(_decode_timestamp(proof.stamp), segment, time_authorities)
        )
        if (
            at is not None
            and (late := common.late_timestamp_error(segment.until, at, late_hours)) is not None
        ):
            raise late
    except AuditVerificationError as fault:
        fault.cluster, fault.segment = cluster, segment.number
        raise
    unchecked = [] if authorities else [common.describe_assumed_trust(cluster, found)]
    if at is None:
        advice = "" if segment.number else ". Its segment was still open: request the proof again in an hour"
        unchecked.append(
            f"when the record was written: no timestamp confirms the time that the cluster recorded{advice}"
        )
    elif not time_authorities:
        unchecked.append(common.NO_TSA_CA)
    return VerifiedProof(cluster, segment.number, record, at, unchecked)


def _read(content: bytes) -> tuple[_ProofFields, SignedSegment]:
    try:
        if len(content) > PROOF_BYTES_MAX:
            raise ValueError("it is larger than 16 MiB")
        text = content.decode(detect_encoding(content))
        if not text.strip():
            raise ValueError("it is empty")
        value = common.parse_json(text)
        proof = common.convert_json(value, _ProofFields)
        if proof.format != archive_format.PROOF_FORMAT:
            raise ValueError(f"it has the format {proof.format[:40]!r}, which this version does not support")
        f"{proof.record}{proof.stamp}".encode()  # Rejects lone surrogates.
        if not all(map(common.HASH.fullmatch, proof.path)):
            raise ValueError("a hash in its path is not 64 lowercase hexadecimal digits")
        signed = common.parse_signed_segment(value)
        if signed.seal.head.chain != archive_format.CHAIN_COMPLETE:
            raise ValueError("its seal is for a segment without records")
    except UnicodeError:
        raise AuditVerificationError(
            "seal", "it cannot be read as a proof: it is not UTF-8 or UTF-16 text"
        ) from None
    except ValueError as error:
        raise AuditVerificationError("seal", f"it cannot be read as a proof: {error}") from None
    return proof, signed


def _verify_inclusion(proof: _ProofFields, segment: SegmentStatement, *, is_recoded: bool) -> dict[str, Any]:
    try:
        text = proof.record.encode()
        begin = parse_number_and_time(text)
        if begin is None or len(text) > TEXT_BYTES_MAX or b"\n" in text:
            raise ValueError("it does not have the structure of a proof")
        record: dict[str, Any] = common.parse_json(proof.record)
    except ValueError:
        raise AuditVerificationError(
            "records", "its `record` field does not contain an audit record"
        ) from None
    index, size = begin[0] - segment.first, segment.last - segment.first + 1
    path = [bytes.fromhex(each) for each in proof.path]
    if not verify_inclusion(bytes.fromhex(segment.root), leaves_of([text])[0], index, size, path):
        problem = f"record {begin[0]} does not match the seal: the record or its path was changed"
        if is_recoded and not text.isascii():
            problem += (
                ". PowerShell's `>` may have changed its non-ASCII characters: run "
                "`[Console]::OutputEncoding = [Text.Encoding]::UTF8` and save it again"
            )
        raise AuditVerificationError("records", problem)
    return record


def _decode_timestamp(stamp: str) -> bytes:
    try:
        return common.from_base64(stamp)
    except ValueError:
        raise AuditVerificationError("stamp", "its timestamp is not base64") from None
