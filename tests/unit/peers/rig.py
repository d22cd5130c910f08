"""Meshes on loopback in one process, with certificates of a cluster made for the test."""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from node.identity.authority import CertificateAuthority, make_key_and_csr
from node.identity.identity import NodeIdentity, bootstrap_cluster, load_ca_key
from node.identity.node_roles import NodeRole
from node.identity.tls_contexts import client_context, server_context
from node.peers import Mesh, PeerSettings, TrafficClass
from node.peers.settings import TrafficLimits

CLUSTER = "cluster"


def quick(**changes: object) -> PeerSettings:
    """Return settings with short intervals, for fast tests."""
    limits = TrafficLimits(frame_bytes_max=1 << 20, queue_bytes_max=4 << 20, ping_interval_s=0.1)
    settings: dict[str, object] = {
        "raft": limits,
        "task": limits,
        "api": limits,
        "redial_s": 0.01,
        "redial_max_s": 0.05,
        "yield_s": 0.0,
    }
    return PeerSettings(**{**settings, **changes})  # type: ignore[arg-type]


class End:
    """A mesh, with the frames and up/down events that it received for one connection class."""

    def __init__(self, mesh: Mesh, cls: TrafficClass = TrafficClass.TASK) -> None:
        self.mesh = mesh
        self.cls = cls
        self.heard: list[tuple[str, ...]] = []
        self.frames: list[tuple[str, bytes]] = []
        self.address = ""
        mesh.handle(cls, on_frames=self._frames, on_up=self._up, on_down=self._down)

    def _frames(self, peer: str, frames: list[bytes]) -> None:
        self.frames.extend((peer, frame) for frame in frames)

    def _up(self, peer: str) -> None:
        self.heard.append(("up", peer))

    def _down(self, peer: str, reason: str) -> None:
        self.heard.append(("down", peer, reason))

    def status(self, peer: str):
        (found,) = [each for each in self.mesh.links() if each.peer == peer and each.cls is self.cls]
        return found

    def received(self, peer: str) -> list[bytes]:
        return [frame for sender, frame in self.frames if sender == peer]


def mesh(
    node_id: str,
    *,
    tls: bool = False,
    cluster_id: str = CLUSTER,
    settings: PeerSettings | None = None,
    role: NodeRole = "voter",
    version: str = "1.0",
) -> Mesh:
    server, client = contexts(node_id, cluster_id, role) if tls else (None, None)
    return Mesh(
        node_id=node_id,
        cluster_id=cluster_id,
        version=version,
        server_tls=server,
        client_tls=client,
        settings=settings or quick(),
    )


@asynccontextmanager
async def ends(
    *node_ids: str,
    tls: bool = False,
    cls: TrafficClass = TrafficClass.TASK,
    settings: PeerSettings | None = None,
) -> AsyncIterator[list[End]]:
    """Yield listening meshes that know each other's addresses but have not requested any connections."""
    made = [End(mesh(node_id, tls=tls, settings=settings), cls) for node_id in node_ids]
    try:
        for end in made:
            end.address = f"127.0.0.1:{await end.mesh.listen('127.0.0.1', 0)}"
        for end in made:
            for other in made:
                end.mesh.set_address(other.mesh.node_id, other.address)
        yield made
    finally:
        for end in made:
            await end.mesh.close()


@cache
def _authority(cluster_id: str) -> tuple[NodeIdentity, CertificateAuthority]:
    with TemporaryDirectory() as directory:
        identity = bootstrap_cluster(Path(directory), node_id=f"founder-of-{cluster_id}")
        key = load_ca_key(Path(directory))
        assert key is not None
        return identity, CertificateAuthority.from_pem(identity.ca_cert, key)


@cache
def identity_of(node_id: str, cluster_id: str = CLUSTER, role: NodeRole = "voter") -> NodeIdentity:
    """Return a node identity that is certified by the cluster's CA."""
    founder, authority = _authority(cluster_id)
    key, csr = make_key_and_csr(node_id)
    return NodeIdentity(
        node_id=node_id,
        cluster_id=cluster_id,
        ca_cert=founder.ca_cert,
        node_cert=authority.sign(csr, node_id, role=role),
        node_key=key,
        gossip_keys=founder.gossip_keys,
    )


def identity_to_json(identity: NodeIdentity) -> dict[str, str]:
    """Serialize an identity, so that a test can pass it to another process."""
    return {
        "node_id": identity.node_id,
        "ca_cert": identity.ca_cert.decode(),
        "node_cert": identity.node_cert.decode(),
        "node_key": identity.node_key.decode(),
    }


def identity_from_json(made: dict[str, str]) -> NodeIdentity:
    return NodeIdentity(
        node_id=made["node_id"],
        cluster_id=CLUSTER,
        ca_cert=made["ca_cert"].encode(),
        node_cert=made["node_cert"].encode(),
        node_key=made["node_key"].encode(),
        gossip_keys=(bytes(32),),
    )


def contexts_of(identity: NodeIdentity) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Return the server and client TLS contexts."""
    return server_context(identity), client_context(identity)


@cache
def contexts(
    node_id: str, cluster_id: str = CLUSTER, role: NodeRole = "voter"
) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    return contexts_of(identity_of(node_id, cluster_id, role))
