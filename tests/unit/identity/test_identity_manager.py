"""Tests identity changes at run time: they are saved first, apply to new connections, and leave open ones alone."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from node.identity.authority import CertificateAuthority, make_key_and_csr
from node.identity.identity import NodeIdentity, bootstrap_cluster, load_ca_key, load_identity, store_ca_key
from node.identity.manager import IdentityManager
from node.identity.tls_contexts import client_context, peer_name
from tests.transcripts import transcribed
from tests.unit.identity.certificates import handshake


def certified(identity: NodeIdentity, authority: CertificateAuthority) -> NodeIdentity:
    """Return the identity with a new key and a certificate from `authority`."""
    key, csr = make_key_and_csr(identity.node_id)
    return replace(identity, node_key=key, node_cert=authority.sign(csr, identity.node_id, role="voter"))


async def test_new_connections_use_the_new_certificate_and_the_new_ca_and_old_ones_stay(
    tmp_path: Path,
) -> None:
    first = bootstrap_cluster(tmp_path, node_id="n1")
    manager = IdentityManager(tmp_path, first)
    assert manager.server_tls is not None
    assert manager.client_tls is not None
    old_client = client_context(first)
    up = handshake(old_client, manager.server_tls)
    authority = CertificateAuthority.create(first.cluster_id)
    changes: list[tuple[NodeIdentity, NodeIdentity]] = []
    manager.add_listener(lambda before, now: changes.append((before, now)))

    await manager.change(lambda now: replace(now, also_trusted=(authority.ca_cert,)))
    store_ca_key(tmp_path, authority.key_pem())
    newer = certified(
        replace(manager.identity, ca_cert=authority.ca_cert, also_trusted=(first.ca_cert,)), authority
    )
    await manager.change(lambda _: newer)
    assert peer_name(handshake(manager.client_tls, manager.server_tls)[1]).node_id == "n1"
    # trusts the new CA, but still has its old certificate
    behind = client_context(replace(first, also_trusted=(authority.ca_cert,)))
    assert peer_name(handshake(behind, manager.server_tls)[1]).node_id == "n1", "both are trusted"
    with pytest.raises(Exception, match=r"(?i)verify failed"):  # it knows the old CA only
        handshake(old_client, manager.server_tls)

    await manager.change(lambda now: replace(now, also_trusted=()))
    assert load_identity(tmp_path) == manager.identity == replace(newer, also_trusted=())
    assert load_ca_key(tmp_path) == authority.key_pem(), "the old CA's key is gone, the new one's is here"
    handshake(manager.client_tls, manager.server_tls)
    with pytest.raises(Exception, match=r"(?i)unknown ca|verify failed"):
        handshake(old_client, manager.server_tls)
    client, server = up
    client.write(b"still here")
    assert server.context is manager.server_tls
    assert len(changes) == 3
    assert changes[0][0] == first


async def test_an_inconsistent_identity_is_rejected_without_changes(tmp_path: Path) -> None:
    first = bootstrap_cluster(tmp_path, node_id="n1")
    manager = IdentityManager(tmp_path, first)
    with pytest.raises(ValueError, check=transcribed()):
        await manager.change(lambda now: replace(now, ca_cert=CertificateAuthority.create("c").ca_cert))
    assert manager.identity == load_identity(tmp_path) == first


async def test_other_files_in_the_security_folder_are_preserved(tmp_path: Path) -> None:
    manager = IdentityManager(tmp_path, bootstrap_cluster(tmp_path, node_id="n1"))
    (tmp_path / "security" / "has_log").write_bytes(b"")
    await manager.change(lambda now: replace(now, gossip_keys=(bytes(32), *now.gossip_keys)))
    assert (tmp_path / "security" / "has_log").exists()
