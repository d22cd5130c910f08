"""Tests how a voter obtains the CA key, and what happens if it cannot store the key."""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from node.cluster.leader_watch import LeaderWatch
from node.cluster.pki import certificate_signer
from node.cluster.pki.certificate_signer import CertificateSigner
from node.errors import RequestInvalid, Unavailable
from node.identity import manager
from node.identity.authority import CertificateAuthority, make_key_and_csr
from node.identity.identity import NodeIdentity, bootstrap_cluster, load_ca_key, store_ca_key, store_identity
from node.identity.manager import IdentityManager
from tests.transcripts import transcribed
from tests.waiting import until

Handler = Callable[[str, bytes], Awaitable[bytes]]
VOTERS = frozenset({"aaaa", "bbbb"})


class Wire:
    """An in-memory RPC transport with separate handlers for each node."""

    def __init__(self, node_id: str, nodes: dict[str, dict[str, Handler]]) -> None:
        self._node_id, self._nodes = node_id, nodes
        nodes[node_id] = {}

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
        if peer not in self._nodes:
            raise Unavailable(f"no link to {peer}")
        return await self._nodes[peer][method](self._node_id, payload)

    def serve(self, method: str, handler: Handler) -> None:
        self._nodes[self._node_id][method] = handler


def founder_and_voter(tmp_path: Path) -> tuple[NodeIdentity, NodeIdentity]:
    """Two nodes of one cluster, the first of which holds the key."""
    founder = bootstrap_cluster(tmp_path / "aaaa", node_id="aaaa")
    key = load_ca_key(tmp_path / "aaaa")
    assert key is not None
    own_key, csr = make_key_and_csr("bbbb")
    voter = NodeIdentity(
        node_id="bbbb",
        cluster_id=founder.cluster_id,
        ca_cert=founder.ca_cert,
        node_cert=CertificateAuthority.from_pem(founder.ca_cert, key).sign(csr, "bbbb"),
        node_key=own_key,
        gossip_keys=founder.gossip_keys,
    )
    store_identity(tmp_path / "bbbb", voter)
    return founder, voter


def make(identity: NodeIdentity, data_dir: Path, nodes: dict[str, dict[str, Handler]]) -> CertificateSigner:
    watch = LeaderWatch()
    watch.set("aaaa", 1)
    return CertificateSigner(
        identity_manager=IdentityManager(data_dir, identity),
        calls=Wire(identity.node_id, nodes),
        watch=watch,
        members=list,
        voters=lambda: VOTERS,
    )


async def test_a_voter_survives_a_full_disk_and_stores_the_key_once_there_is_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes: dict[str, dict[str, Handler]] = {}
    founder, voter = founder_and_voter(tmp_path)
    make(founder, tmp_path / "aaaa", nodes)
    second = make(voter, tmp_path / "bbbb", nodes)
    tried = asyncio.Event()
    loop = asyncio.get_running_loop()

    def disk_full(data_dir: Path, pem: bytes) -> None:
        loop.call_soon_threadsafe(tried.set)
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(manager, "store_ca_key", disk_full)
    monkeypatch.setattr(certificate_signer, "_CHECK_INTERVAL_S", 0.01)
    running = asyncio.create_task(second.run())
    await tried.wait()
    tried.clear()
    await tried.wait()  # the voter retries
    assert not running.done()
    assert not second.has_key
    monkeypatch.setattr(manager, "store_ca_key", store_ca_key)
    await until(lambda: second.has_key, every_s=0)
    running.cancel()
    assert load_ca_key(tmp_path / "bbbb") == load_ca_key(tmp_path / "aaaa")


async def test_a_non_voter_is_not_given_the_key(tmp_path: Path) -> None:
    nodes: dict[str, dict[str, Handler]] = {}
    founder, _ = founder_and_voter(tmp_path)
    make(founder, tmp_path / "aaaa", nodes)
    with pytest.raises(RequestInvalid, check=transcribed()):
        await Wire("cccc", nodes).call("aaaa", certificate_signer.CA_KEY, b"", timeout_s=None)
