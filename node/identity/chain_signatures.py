"""Signs and verifies the heads of hash chains. A node uses its own key to attest a chain's hash at one record.

The signature is ECDSA (P-256, SHA-256) over the canonical JSON of the `HashChainHead`. The node's certificate is
included, so a verifier needs only the cluster's CA certificate.
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding
from msgspec import Struct

from node.identity.authority import PEM_BYTES_MAX, certificate_node_id, read_key
from node.identity.identity import NodeIdentity

AUDIT: Final = "audit"
"""The name of the audit log's chain. The chain of an execution's history is named `execution:ID`."""
FORMAT: Final = "thaiyyal-chain-1"
_PEM: Final = re.compile(r"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]*)-----END CERTIFICATE-----")


class HashChainHead(Struct, frozen=True):
    """The state of a hash chain at one record. The fields are signed in this order."""

    format: str
    cluster: str
    chain: str
    number: int
    """The number of the last record that `hash` covers."""
    hash: str
    node: str
    at: int
    """Wall time of the signature in milliseconds since 1970."""


class SignedHead(Struct, frozen=True):
    """A chain head, with a node's signature and certificate."""

    head: HashChainHead
    signature: str
    """The DER signature, in base64."""
    certificate: str
    """The signing node's certificate, as PEM."""


class SignedHeadInvalid(Exception):
    """A signed head failed verification."""


_text_of: Final = msgspec.json.Encoder().encode


class ChainSigner:
    """Signs chain heads with one node's key. Create a new signer when the node's certificate changes."""

    def __init__(self, *, node_id: str, cluster_id: str, certificate: bytes, key: bytes) -> None:
        """Create a signer from a PEM certificate and key. Raises `ValueError`."""
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._certificate = certificate.decode("ascii")
        self._key = read_key(key)

    def sign(self, chain: str, number: int, hash: bytes, *, wall: float) -> SignedHead:
        """Sign a chain's hash at record `number`. This takes about 50 µs."""
        at = int(wall * 1000)
        head = HashChainHead(FORMAT, self._cluster_id, chain, number, hash.hex(), self._node_id, at)
        signature = self._key.sign(_text_of(head), ec.ECDSA(SHA256()))
        return SignedHead(head, base64.b64encode(signature).decode("ascii"), self._certificate)


def audit_id_of(cluster_id: str, partition: int) -> str:
    """Return the ID of a partition's audit log, which its seals have as `cluster`. `default` uses the cluster's ID."""
    return f"{cluster_id[:24]}{partition:08x}" if partition else cluster_id


def signer_of(identity: NodeIdentity, partition: int = 0) -> ChainSigner:
    """Return a signer that uses the node's certificate and key, for the partition with this number."""
    return ChainSigner(
        node_id=identity.node_id,
        cluster_id=audit_id_of(identity.cluster_id, partition),
        certificate=identity.node_cert,
        key=identity.node_key,
    )


def verify_signed_head(signed_head: SignedHead, authorities: Sequence[x509.Certificate]) -> None:
    """Verify that a node with a certificate from one of these CAs signed the head. Raises `SignedHeadInvalid`."""
    head = signed_head.head
    try:
        certificate = read_enclosed_certificate(signed_head.certificate)
        signature = base64.b64decode(signed_head.signature, validate=True)
    except (ValueError, binascii.Error, x509.InvalidVersion) as error:
        raise SignedHeadInvalid(f"its certificate or signature cannot be read: {error}") from error
    if not any(is_signed_by(certificate, authority) for authority in authorities):
        raise SignedHeadInvalid(
            "its certificate was not issued by the given CA: it belongs to another cluster, or is forged"
        )
    if certificate_node_id(certificate) != head.node:
        raise SignedHeadInvalid(f"it names node {head.node!r}, but contains the certificate of another node")
    try:
        signed_at = datetime.fromtimestamp(head.at // 1000, UTC)  # certificate dates have whole seconds
    except ValueError, OverflowError, OSError:
        raise SignedHeadInvalid("its time is out of range") from None
    if not certificate.not_valid_before_utc <= signed_at <= certificate.not_valid_after_utc:
        raise SignedHeadInvalid(f"it is dated {signed_at:%Y-%m-%d}, when its certificate was not valid")
    key = certificate.public_key()
    if not isinstance(key, ec.EllipticCurvePublicKey):
        raise SignedHeadInvalid("its certificate is not for an ECDSA key")
    try:
        key.verify(signature, _text_of(head), ec.ECDSA(SHA256()))
    except InvalidSignature:
        raise SignedHeadInvalid("its signature does not match its contents") from None


def read_enclosed_certificate(text: str) -> x509.Certificate:
    """Parse the certificate of a seal or of an archived CA. Raises `ValueError` or `x509.InvalidVersion`.

    PEM parsers disagree about damaged text, so this one has the rules of an audit archive's `verify.py`.
    """
    found = _PEM.findall(text) if len(text) <= PEM_BYTES_MAX else []
    bodies = ["".join(each.split()) for each in found]
    if not bodies or any(base64.b64encode(base64.b64decode(each)).decode() != each for each in bodies):
        raise ValueError("it is not a certificate in PEM format")
    return x509.load_der_x509_certificate(base64.b64decode(bodies[0]))


def is_signed_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    """Return whether the CA signed exactly this certificate."""
    # The byte before the signature counts its unused bits. It is not signed, and `cryptography` ignores it.
    if not certificate.public_bytes(Encoding.DER).endswith(b"\0" + certificate.signature):
        return False
    try:
        certificate.verify_directly_issued_by(authority)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True
