"""Tests node certificates from an external PKI that has a root CA and an intermediate CA."""

from __future__ import annotations

import asyncio
import os
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from node.identity.external_pki import ExternalPkiInvalid, OwnPki, watch_pki_files, write_request
from node.identity.identity import bootstrap_cluster, load_identity
from node.identity.manager import IdentityManager
from node.identity.tls_contexts import peer_name
from tests.transcripts import transcribed
from tests.unit.identity.certificates import handshake
from tests.waiting import until


class Pki:
    """A company PKI that certifies exactly the names in a request."""

    def __init__(self) -> None:
        self.root_key, self.key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
        self.root = self._ca("root", self.root_key, "root", self.root_key)
        self.between = self._ca("nodes", self.key, "root", self.root_key)

    def _ca(
        self, name: str, key: ec.EllipticCurvePrivateKey, by: str, signer: ec.EllipticCurvePrivateKey
    ) -> bytes:
        return self._sign(
            name, key.public_key(), by, signer, [(x509.BasicConstraints(ca=True, path_length=None), True)]
        )

    def _sign(
        self,
        name: str,
        key: object,
        by: str,
        signer: ec.EllipticCurvePrivateKey,
        extensions: list[tuple[object, bool]],
    ) -> bytes:
        now = datetime.now(UTC)
        builder = (
            x509.CertificateBuilder()
            .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]))
            .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, by)]))
            .public_key(key)  # type: ignore[arg-type]
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - timedelta(hours=1))
            .not_valid_after(now + timedelta(days=90))
        )
        for extension, critical in extensions:
            builder = builder.add_extension(extension, critical=critical)  # type: ignore[arg-type]
        return builder.sign(signer, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)

    def certify(self, directory: Path, node_id: str, role: str = "voter") -> OwnPki:
        """Act as an operator: create a request, sign it, and write the key, certificate and CA files."""
        directory.mkdir(parents=True, exist_ok=True)
        key, request = write_request(directory, node_id, role)  # type: ignore[arg-type]
        csr = x509.load_pem_x509_csr(request.read_bytes())
        names = csr.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        uses = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
        leaf = self._sign("a node", csr.public_key(), "nodes", self.key, [(names, False), (uses, False)])
        own = OwnPki(directory / "node.crt", key, directory / "ca.crt")
        own.cert.write_bytes(leaf + self.between)
        own.ca.write_bytes(self.root)
        return own


@pytest.fixture(scope="module")
def pki() -> Pki:
    return Pki()


def test_two_nodes_of_one_pki_know_each_other_and_their_roles(pki: Pki, tmp_path: Path) -> None:
    own = pki.certify(tmp_path / "files", "n1")
    first = bootstrap_cluster(tmp_path / "n1", node_id="n1", certified=own.applied_to)
    assert load_identity(tmp_path / "n1") == first
    assert not (tmp_path / "n1" / "security" / "ca.key").exists()
    assert (own.key.stat().st_mode & 0o777) == 0o600
    second = bootstrap_cluster(
        tmp_path / "n2", node_id="n2", certified=pki.certify(tmp_path / "other", "n2", "worker").applied_to
    )
    here, there = IdentityManager(tmp_path / "n1", first), IdentityManager(tmp_path / "n2", second)
    assert here.client_tls is not None
    assert there.server_tls is not None
    client, server = handshake(here.client_tls, there.server_tls)
    assert peer_name(server) == ("n1", "voter")
    assert peer_name(client) == ("n2", "worker")


def test_mismatched_files_are_rejected_with_advice(pki: Pki, tmp_path: Path) -> None:
    own = pki.certify(tmp_path / "files", "n1")
    with pytest.raises(ExternalPkiInvalid, check=transcribed("n1", "n9")):
        bootstrap_cluster(tmp_path / "n9", node_id="n9", certified=own.applied_to)
    own.ca.write_bytes(Pki().root)
    with pytest.raises(ExternalPkiInvalid, match=r"(?i)certificate verify failed"):
        bootstrap_cluster(tmp_path / "n1", node_id="n1", certified=own.applied_to)
    assert load_identity(tmp_path / "n1") is None
    with pytest.raises(FileExistsError):
        write_request(tmp_path / "files", "n1", "voter")


async def test_renewed_files_are_reloaded_at_run_time_and_invalid_ones_are_ignored(
    pki: Pki, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    own = pki.certify(tmp_path / "files", "n1")
    manager = IdentityManager(
        tmp_path / "n1", bootstrap_cluster(tmp_path / "n1", node_id="n1", certified=own.applied_to)
    )
    before = manager.identity
    following = asyncio.create_task(watch_pki_files(own, manager, interval_s=lambda: 0.01))
    try:
        await asyncio.sleep(0)
        renewed = pki.certify(tmp_path / "renewed", "n1")
        os.replace(renewed.cert, own.cert)  # rejected, because the key is still the old one
        os.utime(own.cert, (1, 1))
        await until(
            lambda: "security.own_pki_refused" in [record.__dict__.get("event") for record in caplog.records]
        )
        assert manager.identity == before
        os.replace(renewed.key, own.key)
        await until(lambda: manager.identity != before)
        assert load_identity(tmp_path / "n1") == manager.identity
        assert manager.client_tls is not None
        assert isinstance(manager.client_tls, ssl.SSLContext)
    finally:
        following.cancel()
