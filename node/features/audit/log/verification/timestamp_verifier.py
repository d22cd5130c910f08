"""Verifies the signature of a timestamp (RFC 3161 with RFC 5816, based on CMS: RFC 5652, section 5).

`../enclosed/FORMAT.md` specifies the rules and lists where they differ from `openssl ts -verify`. Certificate
revocation is not checked.
"""

from __future__ import annotations

import warnings
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Annotated, Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat import asn1
from cryptography.hazmat.asn1 import TLV, Implicit
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.x509 import ObjectIdentifier
from cryptography.x509.oid import ExtendedKeyUsageOID

from node.features.audit.log.timestamps.rfc3161 import (
    NULL,
    OID,
    SEQUENCE,
    SET,
    SHA256,
    TimestampInvalid,
    TimestampToken,
    members,
    parse_timestamp,
)
from node.identity.chain_signatures import is_signed_by

_HASHES: Final[dict[ObjectIdentifier, hashes.HashAlgorithm]] = {
    SHA256: hashes.SHA256(),
    ObjectIdentifier("2.16.840.1.101.3.4.2.2"): hashes.SHA384(),
    ObjectIdentifier("2.16.840.1.101.3.4.2.3"): hashes.SHA512(),
}
_MESSAGE_DIGEST: Final = ObjectIdentifier("1.2.840.113549.1.9.4")
_SIGNING_CERTIFICATE: Final = ObjectIdentifier("1.2.840.113549.1.9.16.2.12")
_SIGNING_CERTIFICATE_2: Final = ObjectIdentifier("1.2.840.113549.1.9.16.2.47")
_SUPPORTED_EXTENSIONS: Final = (
    x509.BasicConstraints,
    x509.KeyUsage,
    x509.ExtendedKeyUsage,
    x509.SubjectAlternativeName,
    x509.CertificatePolicies,
)
"""Extensions that may be critical."""
_KNOWN_TO_OPENSSL: Final = {
    *(ObjectIdentifier(f"2.5.29.{arc}") for arc in (15, 17, 19, 30, 31, 32, 33, 36, 37, 54)),
    *(ObjectIdentifier(f"1.3.6.1.5.5.7.{arcs}") for arcs in ("1.7", "1.8", "1.14", "48.1.5")),
    ObjectIdentifier("2.16.840.1.113730.1.1"),
}
"""OpenSSL allows these extensions to be critical (`X509_supported_extension`)."""
_NAME_TAGS: Final = bytes.fromhex("03 0c 12 13 14 16 1c 1e")
"""Both OpenSSL and `cryptography` can read these string types in a name."""
_SIGNED_ATTRIBUTES_TAG: Final = b"\xa0"
_EXTENSIONS_TAG: Final = b"\xa3"
_CERTIFICATES_MAX: Final = 16
_PARSE_ERRORS: Final = (
    ValueError,
    TypeError,
    KeyError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)


@asn1.sequence
class _IssuerAndSerialNumber:
    issuer: TLV
    serial: int


@asn1.sequence
class _SignerInfo:
    version: int
    signer: _IssuerAndSerialNumber
    hash_algorithm: TLV
    signed_attributes: TLV
    signature_algorithm: TLV
    signature: bytes
    unsigned_attributes: Annotated[list[TLV] | None, Implicit(1)]


def verify_timestamp(
    response: bytes, digest: bytes, authorities: Sequence[x509.Certificate], *, check_issuer: bool = False
) -> TimestampToken:
    """Verify a `TimeStampResp` for `digest` and return its token. If `authorities` is empty, any signer is accepted.

    `check_issuer` also checks the embedded certificate of the signer's issuer. Nodes leave it off, so that they still
    accept the timestamps that earlier releases stored. Raises `TimestampInvalid`.
    """
    token = parse_timestamp(response)
    if token.digest != digest:
        raise TimestampInvalid("it is for a different digest")
    try:
        with warnings.catch_warnings(action="ignore"):  # Third-party certificates can trigger warnings.
            _check_signed(token, authorities, check_issuer)
    except _PARSE_ERRORS as error:
        raise TimestampInvalid("its signature or a certificate in it cannot be read") from error
    return token


def _check_signed(token: TimestampToken, authorities: Sequence[x509.Certificate], check_issuer: bool) -> None:
    signed = token.signed_data
    if signed.certificates is None:
        raise TimestampInvalid("it does not include the certificate that signed it")
    carried = [x509.load_der_x509_certificate(asn1.encode_der(each)) for each in signed.certificates]
    if len(carried) > _CERTIFICATES_MAX:
        raise TimestampInvalid(f"it includes more than {_CERTIFICATES_MAX} certificates")
    for each in carried:
        _check_encoding(each)
    (info,) = (each.parse(_SignerInfo) for each in members(signed.signers, SET))
    _algorithm_oid(info.signature_algorithm)  # This field is unsigned, so the key type decides the algorithm.
    algorithm = _algorithm_oid(info.hash_algorithm)
    if algorithm not in [_algorithm_oid(each) for each in members(signed.hash_algorithms, SET)]:
        raise ValueError("the signer's hash algorithm is not declared")
    hash = _HASHES.get(algorithm)
    if hash is None:
        raise TimestampInvalid("it is signed with a hash that is not SHA-256, SHA-384 or SHA-512")
    signer = _signer_among(carried, info.signer)
    # The signature covers the attributes with the tag of a set (RFC 5652, section 5.4).
    _check_signature(signer, info.signature, SET + asn1.encode_der(info.signed_attributes)[1:], hash)
    signed_attributes = {
        kind.parse(ObjectIdentifier): values
        for kind, values in map(members, members(info.signed_attributes, _SIGNED_ATTRIBUTES_TAG))
    }
    (content_digest,) = members(signed_attributes[_MESSAGE_DIGEST], SET)
    content = hashes.Hash(hash)
    content.update(signed.enclosed.content)
    if content_digest.parse(bytes) != content.finalize():
        raise TimestampInvalid("its signature does not match its time or digest")
    _check_signing_certificate(signer, signed_attributes)
    _check_purpose(signer)
    at = datetime.fromtimestamp(token.at_ms // 1000, UTC)
    _check_trusted(signer, carried, authorities or [signer], at)
    if check_issuer:
        _check_carried_issuer(signer, carried, at)


def _check_encoding(certificate: x509.Certificate) -> None:
    """Reject malformed names and key parameters that `cryptography` tolerates."""
    _names = certificate.subject, certificate.issuer  # Names are decoded only when they are accessed.
    fields = asn1.decode_der(list[TLV], certificate.tbs_certificate_bytes)
    _, issuer, _, subject, key = (members(each) for each in fields if each.tag_bytes == SEQUENCE)
    if any(each.tag_bytes not in (NULL, OID, SEQUENCE) for each in members(key[0])):
        raise ValueError("the parameters of a key are malformed")
    for part in (*issuer, *subject):
        if any(members(each)[1].tag_bytes not in _NAME_TAGS for each in members(part, SET)):
            raise ValueError("a name contains a value that is not a string")


def _algorithm_oid(algorithm: TLV) -> ObjectIdentifier:
    name, *parameters = members(algorithm)
    if len(parameters) > 1:
        raise ValueError("an algorithm must have at most one parameter value")
    if parameters and parameters[0].tag_bytes != SEQUENCE:
        parameters[0].parse(asn1.Null)
    return name.parse(ObjectIdentifier)


def _signer_among(carried: Sequence[x509.Certificate], named: _IssuerAndSerialNumber) -> x509.Certificate:
    issuer = asn1.encode_der(named.issuer)
    for each in carried:
        if each.serial_number == named.serial and each.issuer.public_bytes() == issuer:
            return each
    raise TimestampInvalid("it does not include the certificate that signed it")


def _check_signature(
    signer: x509.Certificate, signature: bytes, text: bytes, hash: hashes.HashAlgorithm
) -> None:
    key = signer.public_key()
    try:
        if isinstance(key, rsa.RSAPublicKey):
            key.verify(signature, text, padding.PKCS1v15(), hash)
        elif isinstance(key, ec.EllipticCurvePublicKey):
            key.verify(signature, text, ec.ECDSA(hash))
        else:
            raise InvalidSignature
    except InvalidSignature:
        raise TimestampInvalid("its signature is not a valid ECDSA or RSA (PKCS #1 v1.5) signature") from None


def _check_signing_certificate(signer: x509.Certificate, attributes: dict[ObjectIdentifier, TLV]) -> None:
    """Check that the signed attributes identify the certificate, so that another with the same key cannot
    replace it.
    """
    kinds = [kind for kind in (_SIGNING_CERTIFICATE_2, _SIGNING_CERTIFICATE) if kind in attributes]
    if not kinds:
        raise TimestampInvalid("its signature does not name a certificate")
    (value,) = members(attributes[kinds[0]], SET)
    certificates, *_ = members(value)
    first, *_ = members(certificates)
    named, *rest = members(first)
    # The first version of the attribute always uses SHA-1.
    hash = hashes.SHA1() if kinds[0] == _SIGNING_CERTIFICATE else _HASHES[SHA256]  # noqa: S303
    if named.tag_bytes == SEQUENCE:
        hash = _HASHES[_algorithm_oid(named)]
        named, *_ = rest
    if named.parse(bytes) != signer.fingerprint(hash):
        raise TimestampInvalid("its signature refers to a certificate other than the included one")


def _check_purpose(signer: x509.Certificate) -> None:
    purposes, usage = _extension(signer, x509.ExtendedKeyUsage), _extension(signer, x509.KeyUsage)
    is_for_stamps = (
        purposes is not None
        and purposes.critical
        and list(purposes.value) == [ExtendedKeyUsageOID.TIME_STAMPING]
    )
    if usage is not None:
        key_usage = usage.value
        others = (
            key_usage.key_encipherment,
            key_usage.data_encipherment,
            key_usage.key_agreement,
            key_usage.key_cert_sign,
            key_usage.crl_sign,
        )
        is_for_stamps &= (key_usage.digital_signature or key_usage.content_commitment) and not any(others)
    if not is_for_stamps:
        raise TimestampInvalid("the certificate that signed it is not restricted to timestamping")


def _check_trusted(
    certificate: x509.Certificate,
    carried: Sequence[x509.Certificate],
    authorities: Sequence[x509.Certificate],
    at: datetime,
) -> None:
    for below in range(len(carried) + 1):
        if not _is_valid(certificate, at):
            raise TimestampInvalid(
                f"it is dated {at:%Y-%m-%d}, when a certificate of its authority was not valid"
            )
        if any(
            each.critical and not isinstance(each.value, _SUPPORTED_EXTENSIONS)
            for each in certificate.extensions
        ):
            raise TimestampInvalid("a certificate of its authority has an unknown critical extension")
        if certificate in authorities:
            return
        issuers = [each for each in (*authorities, *carried) if _has_issued(each, certificate, below)]
        if not issuers:
            break
        certificate = next((each for each in issuers if _is_valid(each, at)), issuers[0])
    raise TimestampInvalid("it was not issued by the authority given with --tsa-ca")


def _check_carried_issuer(
    signer: x509.Certificate, carried: Sequence[x509.Certificate], at: datetime
) -> None:
    """Check the signer's issuer if the stamp carries it, as OpenSSL does even when it trusts the signer."""
    issuers = [each for each in carried if _has_signed(each, signer)]
    if issuers and not any(
        _is_valid(each, at) and _critical_oids(each) <= _KNOWN_TO_OPENSSL for each in issuers
    ):
        raise TimestampInvalid(
            "its CA certificate was not valid at the time, or has an unknown critical extension"
        )


def _critical_oids(certificate: x509.Certificate) -> set[ObjectIdentifier]:
    """List the critical extensions without decoding their values, which OpenSSL reads more leniently."""
    last = asn1.decode_der(list[TLV], certificate.tbs_certificate_bytes)[-1]
    extensions = asn1.decode_der(list[TLV], bytes(last.data)) if last.tag_bytes == _EXTENSIONS_TAG else []
    return {name.parse(ObjectIdentifier) for name, *critical, _ in map(members, extensions) if critical}


def _is_valid(certificate: x509.Certificate, at: datetime) -> bool:
    # The end is exclusive, as in OpenSSL.
    return certificate.not_valid_before_utc <= at < certificate.not_valid_after_utc


def _has_signed(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        return is_signed_by(certificate, issuer)
    except _PARSE_ERRORS:
        return False


def _has_issued(issuer: x509.Certificate, certificate: x509.Certificate, below: int) -> bool:
    """Return whether `issuer` signed the certificate and was allowed to, with `below` CAs between it and
    the signer.
    """
    if not _has_signed(issuer, certificate):
        return False
    limits, usage = _extension(issuer, x509.BasicConstraints), _extension(issuer, x509.KeyUsage)
    if limits is None:
        return issuer.version is x509.Version.v1 and issuer.subject == issuer.issuer
    is_within_path_length = limits.value.path_length is None or below <= limits.value.path_length
    return limits.value.ca and is_within_path_length and (usage is None or usage.value.key_cert_sign)


def _extension[Extension: x509.ExtensionType](
    certificate: x509.Certificate, kind: type[Extension]
) -> x509.Extension[Extension] | None:
    try:
        return certificate.extensions.get_extension_for_class(kind)
    except x509.ExtensionNotFound:
        return None
