"""Encodes timestamp requests and parses the responses (RFC 3161, sections 2.4.1 and 2.4.2). Does no I/O.

`rfc3161-client` is not suitable: it cannot build a request from a digest, and it rejects responses whose certificates
are in OpenSSL's order.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Final, NamedTuple

from node.features.audit.log.timestamps import der

STAMP_BYTES_MAX: Final = 1024 * 1024

SHA256: Final = der.oid("2.16.840.1.101.3.4.2.1")
SIGNED_DATA: Final = der.oid("1.2.840.113549.1.7.2")
STAMP_CONTENT: Final = der.oid("1.2.840.113549.1.9.16.1.4")
_GRANTED: Final = (0, 1)  # granted, grantedWithMods
_TIME: Final = re.compile(rb"([0-9]{14})(?:\.([0-9]+))?Z")
_REASON_CHARS_MAX: Final = 200


class TimestampInvalid(Exception):
    """A timestamp is malformed or fails verification. The message refers to the timestamp as "it"."""


class TimestampToken(NamedTuple):
    """The parsed, unverified content of a granted timestamp."""

    digest: bytes
    at_ms: int
    nonce: int | None
    content: bytes
    """The signed bytes, which include the digest, time and nonce."""
    signed_data: list[der.DerValue]
    """The fields of CMS's `SignedData`."""


def encode_request(digest: bytes, nonce: int) -> bytes:
    """Encode a `TimeStampReq` for a SHA-256 digest. It also requests the authority's certificate."""
    return der.encode(
        der.SEQUENCE,
        der.integer(1),
        encode_imprint(digest),
        der.integer(nonce),
        der.encode(der.BOOLEAN, b"\xff"),
    )


def encode_imprint(digest: bytes) -> bytes:
    """Encode the `MessageImprint` of a SHA-256 digest."""
    algorithm = der.encode(der.SEQUENCE, SHA256, der.encode(der.NULL))
    return der.encode(der.SEQUENCE, algorithm, der.encode(der.OCTETS, digest))


def parse_timestamp(response: bytes) -> TimestampToken:
    """Parse a `TimeStampResp`. Raises `TimestampInvalid`."""
    if len(response) > STAMP_BYTES_MAX:
        raise TimestampInvalid("it is larger than 1 MiB")
    try:
        status, *token = der.decode_one(response).children()
        _check_granted(status)
        ((kind, wrapped),) = (each.children() for each in token)
        (signed,) = wrapped.children(der.FIELD)
        signed_data = signed.children()
        _, _, enclosed, *_ = signed_data
        content_kind, wrapped = enclosed.children()
        (content,) = wrapped.children(der.FIELD)
        if (kind.encoded, content_kind.encoded) != (SIGNED_DATA, STAMP_CONTENT):
            raise ValueError("it has an unexpected content type")
        version, _, imprint, _, time, *rest = der.decode_one(content.content_as(der.OCTETS)).children()
        if version.integer() != 1:
            raise ValueError("it has an unknown version")
        nonce = next((each.integer() for each in rest if each.tag == der.INTEGER), None)
        return TimestampToken(_digest_of(imprint), _time_ms(time), nonce, content.content, signed_data)
    except ValueError as error:
        raise TimestampInvalid("it is not an RFC 3161 timestamp, or it is damaged") from error


def _check_granted(status: der.DerValue) -> None:
    code, *rest = status.children()
    texts = [
        text.content_as(der.TEXT) for each in rest if each.tag == der.SEQUENCE for text in each.children()
    ]
    if code.integer() not in _GRANTED:
        reason = b" ".join(texts).decode(errors="replace")[:_REASON_CHARS_MAX]
        raise TimestampInvalid("the authority rejected the request" + (f": {reason!r}" if reason else ""))


def _digest_of(imprint: der.DerValue) -> bytes:
    algorithm, digest = imprint.children()
    name, *_ = algorithm.children()
    if name.encoded != SHA256:
        raise TimestampInvalid("its digest is not SHA-256")
    return digest.content_as(der.OCTETS)


def _time_ms(time: der.DerValue) -> int:
    found = _TIME.fullmatch(time.content_as(der.TIME))
    if found is None:
        raise ValueError("its time is not in UTC with a precision of one second or better")
    second = datetime.strptime(found[1].decode(), "%Y%m%d%H%M%S").replace(tzinfo=UTC)
    return int(second.timestamp()) * 1000 + int((found[2] or b"").ljust(3, b"0")[:3])
