"""Generates certificates for test servers, signed by a temporary certificate authority."""

from __future__ import annotations

import ipaddress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat


class Certificates(NamedTuple):
    """A CA certificate, a server certificate and its private key, in PEM format."""

    ca: str
    certificate: str
    key: str

    def write(self, folder: Path) -> None:
        """Write ca.pem, certificate.pem and key.pem."""
        for name, text in self._asdict().items():
            (folder / f"{name}.pem").write_text(text)
        (folder / "key.pem").chmod(0o600)


def certificates(names: tuple[str, ...] = ("localhost", "127.0.0.1")) -> Certificates:
    """Return a certificate for `names`, signed by a new authority on each call."""
    signer, key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    now = datetime.now(UTC)

    def signed(subject: str, of: ec.EllipticCurvePrivateKey, extension: x509.ExtensionType) -> str:
        issuer, named = (x509.Name.from_rfc4514_string(f"CN={each}") for each in ("authority", subject))
        made = (
            x509.CertificateBuilder(issuer, named, of.public_key(), x509.random_serial_number())
            .not_valid_before(now - timedelta(days=1))
            .not_valid_after(now + timedelta(days=1))
            .add_extension(x509.BasicConstraints(ca=of is signer, path_length=None), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(of.public_key()), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), False)
            .add_extension(extension, critical=False)
        )
        return made.sign(signer, hashes.SHA256()).public_bytes(Encoding.PEM).decode()

    hosts = [x509.IPAddress(ipaddress.ip_address(n)) if n[0].isdigit() else x509.DNSName(n) for n in names]
    signs = x509.KeyUsage(True, False, False, False, False, True, True, False, False)
    return Certificates(
        signed("authority", signer, signs),
        signed(names[0], key, x509.SubjectAlternativeName(hosts)),
        key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
    )
