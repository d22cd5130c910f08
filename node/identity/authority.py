"""The cluster's certificate authority: one ECDSA P-256 key that signs the nodes' certificates.

A certificate states the node's id and its highest permitted role (`node_roles.py`), as the subject alternative names
`thaiyyal:node:X` and `thaiyyal:role:voter` or `thaiyyal:role:worker`. The signer sets these names, and takes only the
public key from the request. There are no intermediate CAs and no revocation list. A removed node is rejected by its id
(`Mesh.refuse`).
"""

from __future__ import annotations

import hashlib
import ipaddress
import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from node.errors import RequestInvalid, ThaiyyalError
from node.identity.node_roles import NodeRole

SAN_PREFIX: Final = "thaiyyal:node:"
ROLE_PREFIX: Final = "thaiyyal:role:"
PEM_BYTES_MAX: Final = 16 * 1024  # a P-256 certificate needs about 800; this allows for other key types
CERTIFICATE_DAYS: Final = 30  # renewed after two thirds (renewal.py); capped at the CA's expiry
AUTHORITY_DAYS: Final = 7300
_NODE_ID_CHARS_MAX: Final = 64  # the same limit as in the peer handshake
_HOST_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?", re.ASCII)
_NODE_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*\Z")
_POD_NAME = re.compile(r"[^.]+\.([^.]+\.[^.]+\.svc(?:\.[^.]+)*)", re.ASCII)
# allows for machines whose clocks are behind
BACKDATE: Final = timedelta(days=1)


class AuthorityInvalid(ThaiyyalError):
    """The CA's certificate and key are unreadable, or do not belong together."""

    code = "authority_invalid"
    definite = True


class CsrInvalid(RequestInvalid):
    """A certificate signing request is invalid."""

    code = "csr_invalid"


def check_node_id(node_id: str) -> str:
    """Return the id, or raise `RequestInvalid` if it cannot be used in a certificate."""
    if len(node_id) > _NODE_ID_CHARS_MAX or not _NODE_ID.match(node_id):
        raise RequestInvalid(
            f"{node_id[:_NODE_ID_CHARS_MAX]!r} is not a valid node ID: use at most {_NODE_ID_CHARS_MAX} "
            "letters, digits, '.', '_' and '-'",
            code="node_id_invalid",
        )
    return node_id


class CertificateAuthority:
    """Signs the certificates of one cluster. It holds the CA key, which its repr does not reveal."""

    __slots__ = ("_certificate", "_key", "ca_cert")

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self._certificate = certificate
        self._key = key
        self.ca_cert = certificate.public_bytes(serialization.Encoding.PEM)

    @classmethod
    def create(cls, cluster_id: str, *, now: datetime | None = None) -> CertificateAuthority:
        """Create a CA with a new key."""
        now = now or datetime.now(UTC)
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name(
            [
                x509.NameAttribute(NameOID.ORGANIZATION_NAME, "Thaiyyal Node"),
                x509.NameAttribute(NameOID.COMMON_NAME, f"cluster {cluster_id}"),
            ]
        )
        certificate = (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - 2 * BACKDATE)
            .not_valid_after(now + timedelta(days=AUTHORITY_DAYS))
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(key_usage(signs_certificates=True), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .sign(key, hashes.SHA256())
        )
        return cls(certificate, key)

    @classmethod
    def from_pem(cls, ca_cert: bytes, ca_key: bytes) -> CertificateAuthority:
        """Load a stored CA. Raises `AuthorityInvalid`."""
        try:
            certificate = read_certificate(ca_cert)
        except ValueError as error:
            raise AuthorityInvalid(f"the CA certificate cannot be read: {error}") from error
        try:
            key = read_key(ca_key)
        except ValueError as error:
            raise AuthorityInvalid(f"the CA key cannot be read: {error}") from error
        if key.public_key() != certificate.public_key():
            raise AuthorityInvalid("the CA key does not match the cluster's CA certificate")
        return cls(certificate, key)

    def key_pem(self) -> bytes:
        """Return the CA's private key. Pass it only to `store_ca_key`, or to a voter over mutual TLS."""
        return key_to_pem(self._key)

    def sign(
        self,
        csr_pem: bytes,
        node_id: str,
        days: float = CERTIFICATE_DAYS,
        *,
        role: NodeRole = "worker",
        hosts: Sequence[str] = (),
        now: datetime | None = None,
    ) -> bytes:
        """Issue a PEM certificate for the request's key, with the given node id and role.

        `hosts` are the names and addresses that API clients use; other nodes ignore them. The caller must check
        authorization, because this signs any valid request. Raises `CsrInvalid` or `RequestInvalid`.
        """
        check_node_id(node_id)
        public_key = read_csr(csr_pem)
        now = now or datetime.now(UTC)
        name = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "Thaiyyal Node")])
        certificate = (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(self._certificate.subject)
            .public_key(public_key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - BACKDATE)
            .not_valid_after(min(now + timedelta(days=days), self._certificate.not_valid_after_utc))
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(key_usage(signs_certificates=False), critical=True)
            .add_extension(
                x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]),
                critical=False,
            )
            .add_extension(
                node_names(node_id, role, hosts),
                critical=True,  # the subject does not identify the node
            )
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False
            )
            .sign(self._key, hashes.SHA256())
        )
        return certificate.public_bytes(serialization.Encoding.PEM)


def node_names(node_id: str, role: NodeRole, hosts: Sequence[str] = ()) -> x509.SubjectAlternativeName:
    """Return the subject alternative names for a node's certificate."""
    names: list[x509.GeneralName] = [
        x509.UniformResourceIdentifier(name) for name in (SAN_PREFIX + node_id, ROLE_PREFIX + role)
    ]
    services = [service_of(host) for host in hosts if role == "voter"]
    for host in (*hosts, *filter(None, dict.fromkeys(services))):
        try:
            names.append(x509.IPAddress(ipaddress.ip_address(host)))
        except ValueError:
            if _HOST_NAME.fullmatch(host):
                names.append(x509.DNSName(host))
    return x509.SubjectAlternativeName(names)


def service_of(host: str) -> str:
    """Return the Kubernetes service name for a pod name (POD.SERVICE.NAMESPACE.svc…), or "" for any other name.

    Only nodes with the voter role get it in their certificates, since they could sign it themselves anyway.
    """
    pod = _POD_NAME.fullmatch(host)
    return pod[1] if pod else ""


def lacks_service_name(certificate: x509.Certificate) -> bool:
    """Return whether a voter's certificate lacks its service name, which older versions did not add."""
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    hosts = names.get_values_for_type(x509.DNSName)
    is_voter = role_of(names.get_values_for_type(x509.UniformResourceIdentifier)) == "voter"
    return is_voter and any(service_of(host) not in ("", *hosts) for host in hosts)


def hosts_of(*addresses: str) -> list[str]:
    """Return the hosts for a node's certificate: loopback, and those of its host:port addresses."""
    hosts = ["localhost", "127.0.0.1", "::1"]
    for address in addresses:
        host = address.rpartition(":")[0].strip("[]")
        if host and host not in (*hosts, "0.0.0.0", "::"):  # noqa: S104 - excluded, not bound
            hosts.append(host)
    return hosts


def make_key_and_csr(node_id: str, role: NodeRole = "worker") -> tuple[bytes, bytes]:
    """Return a new private key and a signing request for it, both as PEM. Raises `RequestInvalid`."""
    check_node_id(node_id)
    key = key_to_pem(ec.generate_private_key(ec.SECP256R1()))
    return key, make_csr(key, node_id, role)


def make_csr(key_pem: bytes, node_id: str, role: NodeRole = "worker") -> bytes:
    """Return a PEM signing request for an existing key. Raises `ValueError` if the key is unreadable.

    The cluster's CA ignores the names in the request, but an external PKI needs them.
    """
    request = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "Thaiyyal Node")]))
        .add_extension(node_names(node_id, role), critical=True)
        .sign(read_key(key_pem), hashes.SHA256())
    )
    return request.public_bytes(serialization.Encoding.PEM)


def read_csr(csr_pem: bytes) -> ec.EllipticCurvePublicKey:
    """Verify a signing request's signature and return its public key. Raises `CsrInvalid`."""
    try:
        request = x509.load_pem_x509_csr(_bounded(csr_pem))
        public_key = request.public_key()
        is_signed = request.is_signature_valid
    except (ValueError, InvalidSignature, UnsupportedAlgorithm, TypeError) as error:
        raise CsrInvalid(f"the certificate request cannot be read: {error}") from error
    if not is_signed:
        raise CsrInvalid("the certificate request is not signed by its own key")
    return _p256(public_key, CsrInvalid)


def key_hash(csr_pem: bytes) -> bytes:
    """Return the SHA-256 of a request's public key, which is equal for all requests with it. Raises `CsrInvalid`."""
    return hashlib.sha256(
        read_csr(csr_pem).public_bytes(
            serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
        )
    ).digest()


def fingerprint(certificate_pem: bytes) -> bytes:
    """Return the SHA-256 of a certificate's DER form. Raises `ValueError` unless there is exactly one."""
    return read_certificate(certificate_pem).fingerprint(hashes.SHA256())


def split_certificates(pem: bytes) -> list[bytes]:
    """Split a PEM text into its certificates, in order. Raises `ValueError` if there are none."""
    return [
        certificate.public_bytes(serialization.Encoding.PEM)
        for certificate in x509.load_pem_x509_certificates(_bounded(pem))
    ]


def split_keys(pem: bytes) -> list[bytes]:
    """Split a PEM text into its private keys, without parsing them."""
    end = b"-----END PRIVATE KEY-----\n"
    return [part + end for part in pem.split(end)[:-1]]


@lru_cache(maxsize=16)  # a node reads its own every few seconds
def read_certificate(pem: bytes) -> x509.Certificate:
    """Parse exactly one PEM certificate. Raises `ValueError`."""
    found = x509.load_pem_x509_certificates(_bounded(pem))
    if len(found) != 1:
        raise ValueError(f"expected one certificate, found {len(found)}")
    return found[0]


@lru_cache(maxsize=16)  # a node checks its own every few seconds
def is_issued_by(certificate: x509.Certificate, ca_cert: bytes) -> bool:
    """Return whether the CA, given as PEM, signed the certificate. Validity dates are not checked."""
    try:
        certificate.verify_directly_issued_by(read_certificate(ca_cert))
    except ValueError, TypeError, InvalidSignature:
        return False
    return True


def read_key(pem: bytes) -> ec.EllipticCurvePrivateKey:
    """Parse an unencrypted P-256 key. Raises a `ValueError` that reveals nothing about the key."""
    try:
        key = serialization.load_pem_private_key(_bounded(pem), password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise ValueError("it is not an unencrypted private key in PEM format") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey) or not isinstance(key.curve, ec.SECP256R1):
        raise ValueError("it is not an ECDSA P-256 key")
    return key


def key_to_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def certificate_node_id(certificate: x509.Certificate) -> str | None:
    """Return the node id in a certificate, or None unless there is exactly one."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return None
    return single_node_id(names.get_values_for_type(x509.UniformResourceIdentifier))


def single_node_id(uris: list[str]) -> str | None:
    """Return the node id among a certificate's URIs, or None unless there is exactly one."""
    ids = [uri.removeprefix(SAN_PREFIX) for uri in uris if uri.startswith(SAN_PREFIX)]
    return ids[0] if len(ids) == 1 and ids[0] else None


def role_of(uris: list[str]) -> NodeRole:
    """Return `voter` if that is the only role among a certificate's URIs, and otherwise `worker`."""
    return (
        "voter"
        if [uri for uri in uris if uri.startswith(ROLE_PREFIX)] == [ROLE_PREFIX + "voter"]
        else "worker"
    )


def _p256(key: object, error: type[CsrInvalid]) -> ec.EllipticCurvePublicKey:
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise error("the certificate request is not for an ECDSA P-256 key")
    return key


def _bounded(pem: bytes) -> bytes:
    if len(pem) > PEM_BYTES_MAX:
        raise ValueError(f"it has {len(pem)} bytes, more than {PEM_BYTES_MAX}")
    return pem


def key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    """Return the key usage extension for a CA or for a leaf certificate."""
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )
