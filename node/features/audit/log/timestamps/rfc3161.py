"""Encodes timestamp requests and parses the responses (RFC 3161, sections 2.4.1 and 2.4.2). Does no I/O.

`rfc3161-client` is not suitable: it cannot build a request from a digest, and it rejects responses whose certificates
are in OpenSSL's order. For the second reason, sets are declared as `TLV` or as lists, which may be in any order.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Annotated, Final, NamedTuple

from cryptography.hazmat import asn1
from cryptography.hazmat.asn1 import TLV, Explicit, Implicit
from cryptography.x509 import ObjectIdentifier

STAMP_BYTES_MAX: Final = 1024 * 1024

# The tags of untyped values.
_INTEGER: Final = b"\x02"
_GENERALIZED_TIME: Final = b"\x18"
NULL: Final = b"\x05"
OID: Final = b"\x06"
SEQUENCE: Final = b"\x30"
SET: Final = b"\x31"

SHA256: Final = ObjectIdentifier("2.16.840.1.101.3.4.2.1")
_SIGNED_DATA: Final = ObjectIdentifier("1.2.840.113549.1.7.2")
_STAMP_CONTENT: Final = ObjectIdentifier("1.2.840.113549.1.9.16.1.4")
_GRANTED: Final = (0, 1)  # granted, grantedWithMods
_TIME: Final = re.compile(rb"([0-9]{14})(?:\.([0-9]+))?Z")
_REASON_CHARS_MAX: Final = 200


@asn1.sequence
class _HashAlgorithm:
    name: ObjectIdentifier
    parameters: asn1.Null | None


@asn1.sequence
class _MessageImprint:
    algorithm: _HashAlgorithm
    digest: bytes


@asn1.sequence
class _TimeStampReq:
    version: int
    imprint: _MessageImprint
    nonce: int
    wants_certificate: bool


@asn1.sequence
class _EncapsulatedContent:
    kind: ObjectIdentifier
    content: Annotated[bytes, Explicit(0)]


@asn1.sequence
class SignedData:
    """The signed content of a timestamp, with its certificates and signatures (RFC 5652, section 5.1)."""

    version: int
    hash_algorithms: TLV
    enclosed: _EncapsulatedContent
    certificates: Annotated[list[TLV] | None, Implicit(0)]
    revocation_lists: Annotated[list[TLV] | None, Implicit(1)]
    signers: TLV


@asn1.sequence
class _ContentInfo:
    kind: ObjectIdentifier
    signed_data: Annotated[SignedData, Explicit(0)]


@asn1.sequence
class _Status:
    code: int
    texts: list[str] | None
    failure: asn1.BitString | None


@asn1.sequence
class _TimeStampResp:
    status: _Status
    token: _ContentInfo | None


class TimestampInvalid(Exception):
    """A timestamp is malformed or fails verification. The message refers to the timestamp as "it"."""


class TimestampToken(NamedTuple):
    """The parsed, unverified content of a granted timestamp."""

    digest: bytes
    at_ms: int
    nonce: int | None
    signed_data: SignedData


def encode_request(digest: bytes, nonce: int) -> bytes:
    """Encode a `TimeStampReq` for a SHA-256 digest. It also requests the authority's certificate."""
    imprint = _MessageImprint(algorithm=_HashAlgorithm(name=SHA256, parameters=asn1.Null()), digest=digest)
    return asn1.encode_der(_TimeStampReq(version=1, imprint=imprint, nonce=nonce, wants_certificate=True))


def parse_timestamp(encoded: bytes) -> TimestampToken:
    """Parse a `TimeStampResp`. Raises `TimestampInvalid`."""
    if len(encoded) > STAMP_BYTES_MAX:
        raise TimestampInvalid("it is larger than 1 MiB")
    try:
        response = asn1.decode_der(_TimeStampResp, encoded)
        if response.status.code not in _GRANTED:
            reason = " ".join(response.status.texts or ())[:_REASON_CHARS_MAX]
            raise TimestampInvalid("the authority rejected the request" + (f": {reason!r}" if reason else ""))
        if response.token is None:
            raise ValueError("it has no token")
        signed_data = response.token.signed_data
        if (response.token.kind, signed_data.enclosed.kind) != (_SIGNED_DATA, _STAMP_CONTENT):
            raise ValueError("it has an unexpected content type")
        # The unused fields of `TSTInfo` stay unparsed, because not every authority encodes them in strict DER.
        version, _, imprint, _, time, *rest = members(asn1.decode_der(TLV, signed_data.enclosed.content))
        if version.parse(int) != 1:
            raise ValueError("it has an unknown version")
        nonce = next((each.parse(int) for each in rest if each.tag_bytes == _INTEGER), None)
        return TimestampToken(_digest_of(imprint.parse(_MessageImprint)), _time_ms(time), nonce, signed_data)
    except ValueError as error:
        raise TimestampInvalid("it is not an RFC 3161 timestamp, or it is damaged") from error


def members(value: TLV, tag: bytes = SEQUENCE) -> list[TLV]:
    """Return the values inside a sequence or set, without checking their order. Raises `ValueError`."""
    found = asn1.decode_der(list[TLV], SEQUENCE + asn1.encode_der(value)[1:])
    if value.tag_bytes != tag or any(len(each.tag_bytes) > 1 for each in found):
        raise ValueError("a value has an unexpected tag")
    return found


def _digest_of(imprint: _MessageImprint) -> bytes:
    if imprint.algorithm.name != SHA256:
        raise TimestampInvalid("its digest is not SHA-256")
    return imprint.digest


def _time_ms(time: TLV) -> int:
    """Parse the time. Unlike `asn1.GeneralizedTime`, this accepts a fraction with trailing zeros."""
    found = _TIME.fullmatch(bytes(time.data))
    if time.tag_bytes != _GENERALIZED_TIME or found is None:
        raise ValueError("its time is not in UTC with a precision of one second or better")
    second = datetime.strptime(found[1].decode(), "%Y%m%d%H%M%S").replace(tzinfo=UTC)
    return int(second.timestamp()) * 1000 + int((found[2] or b"").ljust(3, b"0")[:3])
