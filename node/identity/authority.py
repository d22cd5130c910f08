"""The cluster's certificate authority: one ECDSA P-256 key that signs the nodes' certificates.

A node's certificate says two things: "this key is node X", and what it may be at most, as the subject alternative
names `thaiyyal:node:X` and `thaiyyal:role:voter` (or `worker`; node_roles.py). The signer writes them itself and takes
nothing from the request but the public key. There is one level and no revocation list: a removed node is refused by its
id (`Mesh.refuse`).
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
PEM_BYTES_MAX: Final = 16 * 1024  # a P-256 certificate has about 800; room for other keys, not for a flood
CERTIFICATE_DAYS: Final = (
    30  # renewed after two thirds (renewal.py); a certificate never outlives its authority
)
AUTHORITY_DAYS: Final = 7300
_NODE_ID_CHARS_MAX: Final = 64  # as in the hello of links
_HOST_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?", re.ASCII)
_NODE_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*\Z")
_POD_NAME = re.compile(r"[^.]+\.([^.]+\.[^.]+\.svc(?:\.[^.]+)*)", re.ASCII)
BACKDATE: Final = timedelta(
    days=1
)  # certificates begin this much earlier: another machine's clock may be behind


class AuthorityInvalid(ThaiyyalError):
    """The CA's certificate and key are unreadable, or do not belong together."""

    code = "authority_invalid"
    definite = True


class CsrInvalid(RequestInvalid):
    """What asks for a certificate is not a request that can be signed."""

    code = "csr_invalid"


def check_node_id(node_id: str) -> str:
    """The id itself. Raises RequestInvalid for one that does not fit into a certificate's name."""
    if len(node_id) > _NODE_ID_CHARS_MAX or not _NODE_ID.match(node_id):
        raise RequestInvalid(
            f"{node_id[:_NODE_ID_CHARS_MAX]!r} is no node id: letters, digits, '.', '_' and '-', at most "
            f"{_NODE_ID_CHARS_MAX}",
            code="node_id_invalid",
        )
    return node_id


class CertificateAuthority:
    """Signs for one cluster. Holds the CA key; its repr shows nothing of it."""

    __slots__ = ("_certificate", "_key", "ca_cert")

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self._certificate = certificate
        self._key = key
        self.ca_cert = certificate.public_bytes(serialization.Encoding.PEM)

    @classmethod
    def create(cls, cluster_id: str, *, now: datetime | None = None) -> CertificateAuthority:
        """A new authority with a new key for a new cluster."""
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
        """The authority that was stored. Raises AuthorityInvalid."""
        try:
            certificate = read_certificate(ca_cert)
        except ValueError as error:
            raise AuthorityInvalid(f"the CA certificate cannot be read: {error}") from error
        try:
            key = read_key(ca_key)
        except ValueError as error:
            raise AuthorityInvalid(f"the CA key cannot be read: {error}") from error
        if key.public_key() != certificate.public_key():
            raise AuthorityInvalid("the CA key is not the key of the cluster's CA certificate")
        return cls(certificate, key)

    def key_pem(self) -> bytes:
        """The secret of the cluster: for `store_ca_key`, and for a voter over mutual TLS. Nobody else."""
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
        """A certificate (PEM) for `node_id`, the key of the request, and a role, the lesser one unless told otherwise.
        `hosts`: names and addresses that clients of its API call it by; they say nothing to other nodes.
        Raises CsrInvalid, RequestInvalid.

        Whether this node may have it is the caller's question: everything that is asked for here is signed.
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
                critical=True,  # the subject says nothing of the node, so the names must be understood
            )
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False
            )
            .sign(self._key, hashes.SHA256())
        )
        return certificate.public_bytes(serialization.Encoding.PEM)


def node_names(node_id: str, role: NodeRole, hosts: Sequence[str] = ()) -> x509.SubjectAlternativeName:
    """What a certificate says of a node."""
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
    """The name that answers for all pods of a Kubernetes service, from that of one (POD.SERVICE.NAMESPACE.svc…); "" for
    any other name. Only nodes that may vote are certified for it: they could sign it themselves."""
    pod = _POD_NAME.fullmatch(host)
    return pod[1] if pod else ""


def lacks_service_name(certificate: x509.Certificate) -> bool:
    """Was this node's certificate signed by a version that did not give voters the name of their service?"""
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    hosts = names.get_values_for_type(x509.DNSName)
    is_voter = role_of(names.get_values_for_type(x509.UniformResourceIdentifier)) == "voter"
    return is_voter and any(service_of(host) not in ("", *hosts) for host in hosts)


def hosts_of(*addresses: str) -> list[str]:
    """What a node is called by, from its addresses (host:port): its own machine calls it by loopback, too."""
    hosts = ["localhost", "127.0.0.1", "::1"]
    for address in addresses:
        host = address.rpartition(":")[0].strip("[]")
        if host and host not in (*hosts, "0.0.0.0", "::"):  # noqa: S104 - left out
            hosts.append(host)
    return hosts


def make_key_and_csr(node_id: str, role: NodeRole = "worker") -> tuple[bytes, bytes]:
    """A new private key and a request for its certificate, both PEM. Raises RequestInvalid."""
    check_node_id(node_id)
    key = key_to_pem(ec.generate_private_key(ec.SECP256R1()))
    return key, make_csr(key, node_id, role)


def make_csr(key_pem: bytes, node_id: str, role: NodeRole = "worker") -> bytes:
    """A request (PEM) for a key that exists. The cluster's CA takes no name from it, another PKI has to. Raises
    ValueError for an unreadable key."""
    request = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "Thaiyyal Node")]))
        .add_extension(node_names(node_id, role), critical=True)
        .sign(read_key(key_pem), hashes.SHA256())
    )
    return request.public_bytes(serialization.Encoding.PEM)


def read_csr(csr_pem: bytes) -> ec.EllipticCurvePublicKey:
    """The public key of a request whose sender holds the private one. Raises CsrInvalid."""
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
    """SHA-256 of a request's public key: the same for every request that is made with this key. Raises CsrInvalid."""
    return hashlib.sha256(
        read_csr(csr_pem).public_bytes(
            serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
        )
    ).digest()


def fingerprint(certificate_pem: bytes) -> bytes:
    """SHA-256 of the certificate in DER. Raises ValueError when it is not exactly one certificate."""
    return read_certificate(certificate_pem).fingerprint(hashes.SHA256())


def split_certificates(pem: bytes) -> list[bytes]:
    """Each certificate of a PEM text by itself, in order. Raises ValueError when there is none."""
    return [
        certificate.public_bytes(serialization.Encoding.PEM)
        for certificate in x509.load_pem_x509_certificates(_bounded(pem))
    ]


def split_keys(pem: bytes) -> list[bytes]:
    """Each private key of a PEM text by itself, unread."""
    end = b"-----END PRIVATE KEY-----\n"
    return [part + end for part in pem.split(end)[:-1]]


@lru_cache(maxsize=16)  # a node reads its own every few seconds
def read_certificate(pem: bytes) -> x509.Certificate:
    """Exactly one certificate. Raises ValueError."""
    found = x509.load_pem_x509_certificates(_bounded(pem))
    if len(found) != 1:
        raise ValueError(f"{len(found)} certificates where one belongs")
    return found[0]


@lru_cache(maxsize=16)  # a node asks it of its own every few seconds
def is_issued_by(certificate: x509.Certificate, ca_cert: bytes) -> bool:
    """Has this CA (PEM) signed it? Dates are not looked at."""
    try:
        certificate.verify_directly_issued_by(read_certificate(ca_cert))
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


def read_key(pem: bytes) -> ec.EllipticCurvePrivateKey:
    """An unencrypted P-256 key. Raises ValueError; its text has nothing of the key."""
    try:
        key = serialization.load_pem_private_key(_bounded(pem), password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise ValueError("it is no unencrypted private key in PEM form") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey) or not isinstance(key.curve, ec.SECP256R1):
        raise ValueError("it is no ECDSA P-256 key")
    return key


def key_to_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def certificate_node_id(certificate: x509.Certificate) -> str | None:
    """The node that a certificate names; None when it names none, or several."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return None
    return single_node_id(names.get_values_for_type(x509.UniformResourceIdentifier))


def single_node_id(uris: list[str]) -> str | None:
    """The node id among a certificate's URIs; None when there is none, or more than one."""
    ids = [uri.removeprefix(SAN_PREFIX) for uri in uris if uri.startswith(SAN_PREFIX)]
    return ids[0] if len(ids) == 1 and ids[0] else None


def role_of(uris: list[str]) -> NodeRole:
    """What a certificate lets a node be: the lesser role unless it names the other one, and only that."""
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
    """Of a CA, or of who shows a certificate."""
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
