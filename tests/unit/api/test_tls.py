"""Tests TLS on the API port: the cluster CA, certificate renewal, and client certificates."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import aiohttp
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from node.api.auth.authentication import Authenticator
from node.api.auth.local_access import LocalCredential
from node.api.auth.settings import AccessSettings
from node.api.tls import ApiTls, ApiTlsInvalid, identity_of_certificate
from node.identity.authority import CertificateAuthority, hosts_of, make_key_and_csr
from node.identity.identity import NodeIdentity
from tests.support.nodes.api_server import Served, serve
from tests.support.nodes.embedded_node import Tenant
from tests.transcripts import transcribed
from thaiyyal.client import Client, RetrySettings, Unreachable, Untrusted


class Node:
    """The identity of a node, with a certificate that can be renewed."""

    def __init__(self) -> None:
        self.authority = CertificateAuthority.create("c")
        self.identity = self.renewed(NodeIdentity("n1", "c", self.authority.ca_cert, b"", b"", (b"k" * 32,)))

    def renewed(self, identity: NodeIdentity) -> NodeIdentity:
        key, csr = make_key_and_csr("n1")
        certificate = self.authority.sign(csr, "n1", role="voter", hosts=hosts_of("hostA:7411"))
        return replace(identity, node_key=key, node_cert=certificate)


def trusting(ca: bytes, *, client: tuple[Path, Path] | None = None) -> ssl.SSLContext:
    context = ssl.create_default_context(cadata=ca.decode())
    if client is not None:
        context.load_cert_chain(*client)
    return context


@pytest.fixture
def node() -> Node:
    return Node()


@pytest.fixture
async def served(tenant: Tenant, node: Node) -> AsyncIterator[Served]:
    tls = ApiTls(AccessSettings(tls=True), lambda: node.identity)
    async with serve(tenant, tls=tls.context) as server:
        yield server


async def shown_certificate(served: Served, context: ssl.SSLContext, name: str = "127.0.0.1") -> bytes:
    port = int(served.address.rsplit(":", 1)[1])
    _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context, server_hostname=name)
    found: bytes = writer.get_extra_info("ssl_object").getpeercert(True)
    writer.close()
    await writer.wait_closed()
    return found


async def test_the_certificate_verifies_with_the_cluster_ca_for_the_host_names_of_the_node(
    served: Served, node: Node
) -> None:
    context = trusting(node.authority.ca_cert)
    async with served.http.get("/v1/status", ssl=context) as response:
        assert response.status == 200
    assert await shown_certificate(served, context, "hostA")
    with pytest.raises(ssl.SSLCertVerificationError):
        await shown_certificate(served, context, "hostB")
    with pytest.raises(aiohttp.ClientConnectorCertificateError):
        await served.http.get("/v1/status")


async def test_plain_http_and_old_tls_versions_are_rejected(served: Served, node: Node) -> None:
    async with aiohttp.ClientSession() as http:
        with pytest.raises(aiohttp.ClientError):
            await http.get(served.address.replace("https", "http") + "/healthz")
    old = trusting(node.authority.ca_cert)
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises((ssl.SSLError, ConnectionError)):
        await shown_certificate(served, old)


async def test_a_client_that_does_not_know_the_ca_raises_untrusted(served: Served) -> None:
    url = f"https://127.0.0.1:{served.address.rsplit(':', 1)[1]}"
    async with Client(url, token="any", retry=RetrySettings(attempts_max=1)) as client:
        with pytest.raises(Untrusted):
            await client.status()


async def test_a_client_that_connected_too_early_discovers_tls_later(
    tenant: Tenant, tmp_path: Path, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    credential, tls = LocalCredential(), ApiTls(AccessSettings(tls=True), lambda: node.identity)
    async with serve(tenant, authenticator=Authenticator(local=credential), tls=tls.context) as served:
        port = int(served.address.rsplit(":", 1)[1])
        async with Client(f"127.0.0.1:{port}", retry=RetrySettings(attempts_max=1)) as client:
            with pytest.raises(Unreachable):
                await client.status()
            credential.publish(tmp_path, url=served.address, host="127.0.0.1", port=port, ca=tls.trusted)
            assert (await client.status())["node_id"] == tenant.node.parts.links.node_id


async def test_a_renewed_certificate_is_used_for_the_next_connection(served: Served, node: Node) -> None:
    context = trusting(node.authority.ca_cert)
    before = await shown_certificate(served, context)
    node.identity = node.renewed(node.identity)
    assert await shown_certificate(served, context) != before


def client_certificate(folder: Path, subject: dict[x509.ObjectIdentifier, str]) -> tuple[Path, Path, Path]:
    """Create a client certificate, and return the paths of its CA, the certificate and its key."""
    ca_key, key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    issuer = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "people")])
    now = datetime.now(UTC)

    def made(name: x509.Name, of: ec.EllipticCurvePrivateKey, *, ca: bool) -> bytes:
        builder = x509.CertificateBuilder(issuer, name, of.public_key(), x509.random_serial_number())
        builder = builder.not_valid_before(now - timedelta(1)).not_valid_after(now + timedelta(1))
        builder = builder.add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
        return builder.sign(ca_key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)

    name = x509.Name([x509.NameAttribute(field, value) for field, value in subject.items()])
    secret = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    files = {
        "ca.pem": made(issuer, ca_key, ca=True),
        "cert.pem": made(name, key, ca=False),
        "key.pem": secret,
    }
    for file, content in files.items():
        (folder / file).write_bytes(content)
    return folder / "ca.pem", folder / "cert.pem", folder / "key.pem"


@pytest.mark.parametrize(("role", "status"), [("operator", 200), ("root", 401)])
async def test_a_client_certificate_identifies_the_caller(
    tenant: Tenant, tmp_path: Path, node: Node, role: str, status: int
) -> None:
    subject = {
        NameOID.COMMON_NAME: "robot",
        NameOID.ORGANIZATION_NAME: "shop",
        NameOID.ORGANIZATIONAL_UNIT_NAME: role,
    }
    ca, certificate, key = client_certificate(tmp_path, subject)
    tls = ApiTls(AccessSettings(tls=True, client_ca=ca), lambda: node.identity)
    authenticator = Authenticator(certificate=identity_of_certificate)
    async with serve(tenant, tls=tls.context, authenticator=authenticator) as served:
        known = trusting(node.authority.ca_cert, client=(certificate, key))
        async with served.http.get("/v1/whoami", ssl=known) as response:
            assert response.status == status
            if status == 200:
                who = await response.json()
                assert (who["subject"], who["tenant"], who["role"]) == ("cert:robot", "shop", "operator")
        async with aiohttp.ClientSession() as http:
            url = f"{served.address}/v1/whoami"
            async with http.get(url, ssl=trusting(node.authority.ca_cert)) as response:
                assert response.status == 401


async def test_a_client_certificate_from_another_ca_with_the_same_name_is_rejected(
    tenant: Tenant, tmp_path: Path, node: Node
) -> None:
    subject = {
        NameOID.COMMON_NAME: "robot",
        NameOID.ORGANIZATION_NAME: "*",
        NameOID.ORGANIZATIONAL_UNIT_NAME: "admin",
    }
    (tmp_path / "other").mkdir()
    ca, _, _ = client_certificate(tmp_path, subject)
    _, certificate, key = client_certificate(tmp_path / "other", subject)
    tls = ApiTls(AccessSettings(tls=True, client_ca=ca), lambda: node.identity)
    authenticator = Authenticator(certificate=identity_of_certificate)
    async with serve(tenant, tls=tls.context, authenticator=authenticator) as served:
        with pytest.raises(aiohttp.ClientError):
            await served.http.get(
                "/v1/whoami", ssl=trusting(node.authority.ca_cert, client=(certificate, key))
            )


async def test_an_invalid_certificate_file_is_named_in_the_error(tmp_path: Path, node: Node) -> None:
    (tmp_path / "cert.pem").write_text("nothing")
    with pytest.raises(ApiTlsInvalid, match=r"cert\.pem"):
        ApiTls(
            AccessSettings(tls_cert=tmp_path / "cert.pem", tls_key=tmp_path / "cert.pem"),
            lambda: node.identity,
        )


@pytest.mark.parametrize(
    ("host", "settings"),
    [
        ("10.0.0.1", AccessSettings(open=True)),
        ("127.0.0.1", AccessSettings(tls_cert=Path("x"))),
        ("127.0.0.1", AccessSettings(client_ca=Path("x"))),
        ("127.0.0.1", AccessSettings(insecure=True, tls=True)),
        ("127.0.0.1", AccessSettings(oidc_issuer="https://x")),
        ("127.0.0.1", AccessSettings(oidc_issuer="https://x", oidc_audience="y")),
        ("127.0.0.1", AccessSettings(oidc_audience="y")),
    ],
)
def test_settings_that_contradict_each_other_are_refused(host: str, settings: AccessSettings) -> None:
    with pytest.raises(ValueError, check=transcribed()):
        settings.check(host)


def test_the_api_uses_tls_on_non_loopback_addresses() -> None:
    assert AccessSettings().uses_tls("0.0.0.0")
    assert not AccessSettings().uses_tls("127.0.0.1")
    assert not AccessSettings(insecure=True).uses_tls("0.0.0.0")
