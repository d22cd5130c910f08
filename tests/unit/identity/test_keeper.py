"""An identity changes while it is used: on the disk first, then for new connections; those that are up stay."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from node.identity.authority import CertificateAuthority, make_key_and_csr
from node.identity.identity import NodeIdentity, bootstrap_cluster, load_ca_key, load_identity, store_ca_key
from node.identity.manager import IdentityManager
from node.identity.tls_contexts import client_context, peer_node_id
from tests.transcripts import transcribed
from tests.unit.identity.certificates import handshake


def certified(identity: NodeIdentity, authority: CertificateAuthority) -> NodeIdentity:
    """The same node with a new key and a certificate of this CA."""
    key, csr = make_key_and_csr(identity.node_id)
    return replace(identity, node_key=key, node_cert=authority.sign(csr, identity.node_id, role="voter"))


async def test_new_connections_use_the_new_certificate_and_the_new_ca_and_old_ones_stay(
    tmp_path: Path,
) -> None:
    first = bootstrap_cluster(tmp_path, node_id="n1")
    keeper = IdentityManager(tmp_path, first)
    assert keeper.server_tls is not None
    assert keeper.client_tls is not None
    old_client = client_context(first)
    up = handshake(old_client, keeper.server_tls)
    authority = CertificateAuthority.create(first.cluster_id)
    changes: list[tuple[NodeIdentity, NodeIdentity]] = []
    keeper.add_listener(lambda before, now: changes.append((before, now)))

    await keeper.change(lambda now: replace(now, also_trusted=(authority.ca_cert,)))
    store_ca_key(tmp_path, authority.key_pem())
    newer = certified(
        replace(keeper.identity, ca_cert=authority.ca_cert, also_trusted=(first.ca_cert,)), authority
    )
    await keeper.change(lambda _: newer)
    assert peer_node_id(handshake(keeper.client_tls, keeper.server_tls)[1]) == "n1"
    behind = client_context(
        replace(first, also_trusted=(authority.ca_cert,))
    )  # has no certificate of the new one yet
    assert peer_node_id(handshake(behind, keeper.server_tls)[1]) == "n1", "both are trusted"
    with pytest.raises(Exception, match=r"(?i)verify failed"):  # it knows the old CA only
        handshake(old_client, keeper.server_tls)

    await keeper.change(lambda now: replace(now, also_trusted=()))
    assert load_identity(tmp_path) == keeper.identity == replace(newer, also_trusted=())
    assert load_ca_key(tmp_path) == authority.key_pem(), "the old CA's key is gone, the new one's is here"
    handshake(keeper.client_tls, keeper.server_tls)
    with pytest.raises(Exception, match=r"(?i)unknown ca|verify failed"):
        handshake(old_client, keeper.server_tls)
    client, server = up
    client.write(b"still here")
    assert server.context is keeper.server_tls
    assert len(changes) == 3
    assert changes[0][0] == first


async def test_parts_that_do_not_belong_together_change_nothing(tmp_path: Path) -> None:
    first = bootstrap_cluster(tmp_path, node_id="n1")
    keeper = IdentityManager(tmp_path, first)
    with pytest.raises(ValueError, check=transcribed()):
        await keeper.change(lambda now: replace(now, ca_cert=CertificateAuthority.create("c").ca_cert))
    assert keeper.identity == load_identity(tmp_path) == first


async def test_what_other_parts_keep_beside_the_identity_stays(tmp_path: Path) -> None:
    keeper = IdentityManager(tmp_path, bootstrap_cluster(tmp_path, node_id="n1"))
    (tmp_path / "security" / "has_log").write_bytes(b"")
    await keeper.change(lambda now: replace(now, gossip_keys=(bytes(32), *now.gossip_keys)))
    assert (tmp_path / "security" / "has_log").exists()
