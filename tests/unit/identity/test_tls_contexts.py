"""Tests the TLS contexts with complete in-memory OpenSSL handshakes."""

from __future__ import annotations

import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from node.identity.authority import CertificateAuthority, make_key_and_csr
from node.identity.identity import NodeIdentity, bootstrap_cluster
from node.identity.tls_contexts import (
    client_context,
    explain_tls_error,
    joining_context,
    peer_name,
    server_context,
)
from tests.transcripts import transcribed
from tests.unit.identity.certificates import client_view, handshake, member

Cluster = tuple[Path, NodeIdentity]


@pytest.fixture(scope="module")
def stranger(tmp_path_factory: pytest.TempPathFactory) -> NodeIdentity:
    """An identity with the same node ID in another cluster."""
    return bootstrap_cluster(tmp_path_factory.mktemp("stranger"), node_id="n1")


def test_two_nodes_of_a_cluster_authenticate_each_other(cluster: Cluster):
    client, server = handshake(client_context(member(cluster, "n2")), server_context(cluster[1]))
    assert client.version() == server.version() == "TLSv1.3"
    assert peer_name(client).node_id == "n1"
    assert peer_name(server).node_id == "n2"


def test_a_client_of_another_cluster_is_refused(cluster: Cluster, stranger: NodeIdentity):
    trusting = client_context(stranger)
    trusting.verify_mode = ssl.CERT_NONE  # the client accepts any server
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(trusting, server_context(cluster[1]))
    seen = explain_tls_error(client_view(trusting, server_context(cluster[1])), "a:1")
    assert seen is not None
    assert seen == transcribed()


def test_a_server_of_another_cluster_is_refused(cluster: Cluster, stranger: NodeIdentity):
    with pytest.raises(ssl.SSLCertVerificationError) as refused:
        handshake(client_context(cluster[1]), server_context(stranger))
    assert str(explain_tls_error(refused.value, "a:1")) == transcribed("a:1")


def test_a_caller_without_a_certificate_is_anonymous(cluster: Cluster):
    client, server = handshake(joining_context(cluster[1].ca_cert), server_context(cluster[1]))
    assert peer_name(client).node_id == "n1"
    assert peer_name(server) is None


def test_without_tls_there_is_no_peer_id():
    assert peer_name(None) is None


@pytest.mark.parametrize("old_side", ["client", "server"])
@pytest.mark.filterwarnings("ignore:ssl.TLSVersion:DeprecationWarning")
def test_tls_1_2_is_refused(cluster: Cluster, old_side: str):
    client, server = client_context(member(cluster, "n2")), server_context(cluster[1])
    old = client if old_side == "client" else server
    old.minimum_version = ssl.TLSVersion.TLSv1_2
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError) as refused:
        handshake(client, server)
    assert "TLS 1.3" in str(explain_tls_error(refused.value, "a:1"))


@pytest.mark.parametrize("joining", [False, True])
def test_a_server_whose_certificate_has_expired_is_refused(cluster: Cluster, joining: bool):
    expired = member(cluster, "n2", days=1, now=datetime.now(UTC) - timedelta(days=3))
    client = joining_context(expired.ca_cert) if joining else client_context(cluster[1])
    with pytest.raises(ssl.SSLCertVerificationError) as refused:
        handshake(client, server_context(expired))
    explained = explain_tls_error(refused.value, "a:1")
    assert explained is not None
    assert explained == transcribed("a:1")


def test_a_client_with_an_expired_certificate_is_rejected_with_the_reason(cluster: Cluster):
    expired = member(cluster, "n2", days=1, now=datetime.now(UTC) - timedelta(days=3))
    with pytest.raises(ssl.SSLCertVerificationError, match="certificate has expired"):
        handshake(client_context(expired), server_context(cluster[1]))
    explained = explain_tls_error(client_view(client_context(expired), server_context(cluster[1])), "a:1")
    assert explained is not None
    assert explained == transcribed()


def test_a_not_yet_valid_certificate_is_rejected_with_a_hint_about_clocks(cluster: Cluster):
    early = member(cluster, "n2", now=datetime.now(UTC) + timedelta(days=3))
    with pytest.raises(ssl.SSLCertVerificationError) as refused:
        handshake(client_context(cluster[1]), server_context(early))
    assert "clock" in str(explain_tls_error(refused.value, "a:1"))


def test_a_certificate_that_names_no_node_is_rejected(cluster: Cluster):
    """The CA's own certificate is trusted, and is not a node."""
    directory, identity = cluster
    as_authority = NodeIdentity(
        "n1",
        identity.cluster_id,
        identity.ca_cert,
        identity.ca_cert,
        (directory / "security" / "ca.key").read_bytes(),
        identity.gossip_keys,
    )
    with pytest.raises(ssl.SSLError):  # OpenSSL already refuses it: its key may not sign handshakes
        handshake(client_context(as_authority), server_context(identity))


def test_a_stolen_certificate_without_its_key_is_of_no_use(cluster: Cluster):
    key, _ = make_key_and_csr("n1")
    identity = cluster[1]
    thief = NodeIdentity(
        "n1", identity.cluster_id, identity.ca_cert, identity.node_cert, key, identity.gossip_keys
    )
    with pytest.raises(ssl.SSLError):
        client_context(thief)


def test_a_self_made_authority_of_the_same_name_is_refused(cluster: Cluster):
    identity = cluster[1]
    impostor = CertificateAuthority.create(identity.cluster_id)
    key, csr = make_key_and_csr("n1")
    fake = NodeIdentity(
        "n1", identity.cluster_id, impostor.ca_cert, impostor.sign(csr, "n1"), key, identity.gossip_keys
    )
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(client_context(identity), server_context(fake))


def test_sessions_are_not_resumed(cluster: Cluster):
    client, _ = handshake(client_context(member(cluster, "n2")), server_context(cluster[1]))
    assert client.session is None or not client.session.has_ticket


def test_the_private_key_leaves_no_file_and_no_descriptor(cluster: Cluster, tmp_path: Path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    before = set(Path("/proc/self/fd").iterdir())
    server_context(cluster[1])
    assert list(tmp_path.iterdir()) == []
    assert len(set(Path("/proc/self/fd").iterdir())) == len(before)


def test_an_error_that_is_not_of_tls_is_not_explained_as_one():
    assert explain_tls_error(ConnectionRefusedError("no"), "a:1") is None
    assert "TLS" in str(explain_tls_error(ssl.SSLError(1, "strange"), "a:1"))
    wrapped = ConnectionError("outside")
    wrapped.__cause__ = ssl.SSLError(1, "[SSL: WRONG_VERSION_NUMBER] wrong version number")
    assert explain_tls_error(wrapped, "a:1") is not None
