"""The private keys that sign JWT-SVIDs and X.509-SVIDs. The caller must authorize the step first.

Tokens use RS256, the only algorithm that Microsoft Entra guarantees. All other verifiers accept it too.
"""

from __future__ import annotations

import base64
import hashlib
import secrets
from datetime import UTC, datetime
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from msgspec import json

from node.authorization.evaluator import INLINE_WORKFLOW
from node.authorization.step_evaluator import StepPrincipal
from node.features.access.workload_identity.spiffe_ids import common_name, spiffe_id
from node.features.access.workload_identity.state import WorkloadIssuerState, WorkloadPublicKey
from node.identity.authority import (
    AUTHORITY_DAYS,
    BACKDATE,
    key_usage,
    read_certificate,
    read_key,
    split_keys,
)

ALGORITHM: Final = "RS256"
EXPONENT: Final = 65537
_BITS: Final = 2048
_BACKDATE_FRACTION: Final = 1 / 30
"""The fraction of its lifetime by which a credential is backdated, in case the verifier's clock is slow."""


class WorkloadSubject(NamedTuple):
    """The step and attempt that a credential is issued to, according to the leader."""

    who: StepPrincipal
    execution: str
    attempt: int  # Counts from 1.


class WorkloadPrivateKeys:
    """The private token key and CA key of one `WorkloadPublicKey`. The repr reveals neither.

    Generating and parsing keys is too slow for the event loop.
    """

    __slots__ = ("_ca_key", "_token_key", "id")

    def __init__(self, token_key: rsa.RSAPrivateKey, ca_key: ec.EllipticCurvePrivateKey) -> None:
        self._token_key = token_key
        self._ca_key = ca_key
        form = serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
        public = token_key.public_key().public_bytes(*form) + ca_key.public_key().public_bytes(*form)
        self.id: Final = hashlib.sha256(public).hexdigest()[:32]

    @classmethod
    def generate(cls) -> WorkloadPrivateKeys:
        """Generate new keys."""
        return cls(rsa.generate_private_key(EXPONENT, _BITS), ec.generate_private_key(ec.SECP256R1()))

    @classmethod
    def from_pem(cls, pem: bytes) -> WorkloadPrivateKeys:
        """Parse both keys. Raises `ValueError`, whose message contains no key material."""
        try:
            first, second = split_keys(pem)
            token_key = serialization.load_pem_private_key(first, password=None)
        except ValueError, TypeError, UnsupportedAlgorithm:
            raise ValueError("expected two private keys in PEM format") from None
        if not isinstance(token_key, rsa.RSAPrivateKey):
            raise ValueError("the first key is not an RSA key")
        return cls(token_key, read_key(second))

    def pem(self) -> bytes:
        """Serialize the keys, only for a voter's disk or for transfer to another voter over mutual TLS."""
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        return self._token_key.private_bytes(*form) + self._ca_key.private_bytes(*form)

    def public(self, domain: str, life_s: float, wall: float) -> WorkloadPublicKey:
        """Return the public token key and a new self-signed CA certificate."""
        name = _name(f"steps {self.id}")
        public_key = self._ca_key.public_key()
        authority = (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(name)
            .public_key(public_key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(_to_datetime(wall) - BACKDATE)
            .not_valid_after(_to_datetime(wall + AUTHORITY_DAYS * 86_400))
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(key_usage(signs_certificates=True), critical=True)
            .add_extension(_uri_san(f"spiffe://{domain}"), critical=False)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
            .sign(self._ca_key, hashes.SHA256())
        )
        modulus = self._token_key.public_key().public_numbers().n.to_bytes(_BITS // 8)
        return WorkloadPublicKey(
            self.id, modulus, authority.public_bytes(serialization.Encoding.PEM).decode(), life_s
        )

    def sign_token(
        self,
        names: WorkloadIssuerState,
        bearer: WorkloadSubject,
        audience: str,
        *,
        wall: float,
        life_s: float,
    ) -> str:
        """Return a signed JWT. Raises `RequestInvalid` if the SPIFFE ID is too long."""
        not_before, not_after = _validity_period(wall, life_s)
        claims = {
            "iss": names.issuer,
            "sub": spiffe_id(names.domain, bearer.who),
            "aud": [audience],
            "iat": not_before,
            "nbf": not_before,
            "exp": not_after,
            "jti": secrets.token_hex(16),
            "tenant": bearer.who.tenant,
            "workflow": bearer.who.workflow or INLINE_WORKFLOW.name,
            "step": bearer.who.step,
            "execution": bearer.execution,
            "attempt": str(bearer.attempt),  # Vault cannot map a number to login metadata.
        }
        header = {"alg": ALGORITHM, "kid": self.id, "typ": "JWT"}
        signed = f"{base64url(json.encode(header))}.{base64url(json.encode(claims))}"
        signature = self._token_key.sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256())
        return f"{signed}.{base64url(signature)}"

    def sign_certificate(
        self,
        names: WorkloadIssuerState,
        who: StepPrincipal,
        public_key: ec.EllipticCurvePublicKey,
        *,
        wall: float,
        life_s: float,
    ) -> str:
        """Return a signed certificate in PEM format. Raises `RequestInvalid` if the SPIFFE ID is too long."""
        assert names.now is not None, "these keys sign"
        not_before, not_after = _validity_period(wall, life_s)
        uses = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        signer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._ca_key.public_key())
        certificate = (
            x509.CertificateBuilder()
            .subject_name(_name(common_name(who)))
            .issuer_name(read_certificate(names.now.authority.encode()).subject)
            .public_key(public_key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(_to_datetime(not_before))
            .not_valid_after(_to_datetime(not_after))
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(key_usage(signs_certificates=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
            .add_extension(_uri_san(spiffe_id(names.domain, who)), critical=False)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
            .add_extension(signer, critical=False)
            .sign(self._ca_key, hashes.SHA256())
        )
        return certificate.public_bytes(serialization.Encoding.PEM).decode()


def base64url(data: bytes) -> str:
    """Encode as unpadded base64url, as JOSE requires."""
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _validity_period(wall: float, life_s: float) -> tuple[int, int]:
    not_before = int(wall - life_s * _BACKDATE_FRACTION)
    return not_before, not_before + int(life_s)


def _to_datetime(wall: float) -> datetime:
    return datetime.fromtimestamp(wall, UTC)


def _name(common: str) -> x509.Name:
    return x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, "Thaiyyal Node steps"),
            x509.NameAttribute(NameOID.COMMON_NAME, common),
        ]
    )


def _uri_san(uri: str) -> x509.SubjectAlternativeName:
    return x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)])
