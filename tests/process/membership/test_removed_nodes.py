"""Tests that a removed node cannot reconnect, even while the members restart."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from node.identity.identity import load_identity
from node.identity.tls_contexts import client_context, server_context
from node.peers.mesh import Mesh
from node.peers.settings import PeerSettings, TrafficClass
from tests.support.nodes.cluster_load import restart
from tests.support.nodes.cluster_process import Cluster, running_cluster

pytestmark = pytest.mark.timeout(300)


@asynccontextmanager
async def removed_node(directory: Path, cluster: Cluster) -> AsyncIterator[list[str]]:
    """Connect repeatedly to all members with the removed node's certificate. Yield the names of those that
    accept it.
    """
    identity = load_identity(directory)
    assert identity is not None
    mesh = Mesh(
        node_id=identity.node_id,
        cluster_id=identity.cluster_id,
        version="1.0",
        server_tls=server_context(identity),
        client_tls=client_context(identity),
        settings=PeerSettings(redial_s=0.001, redial_max_s=0.002),
    )
    let_in: list[str] = []
    for cls in (TrafficClass.TASK, TrafficClass.API):
        mesh.handle(
            cls, on_frames=lambda peer, frames: None, on_up=lambda peer: let_in.append(cluster.name_of(peer))
        )
    try:
        for name, node in cluster.nodes.items():
            mesh.set_address(cluster.ids[name], cluster.cluster_address(node))
            for cls in (TrafficClass.TASK, TrafficClass.API):
                mesh.want(cluster.ids[name], cls)
        yield let_in
    finally:
        await mesh.close()


async def test_a_removed_node_cannot_connect_while_the_others_restart(tmp_path: Path) -> None:
    """One member already knew of the removal, and the other was offline."""
    with running_cluster(tmp_path, voters=1, workers=2, options=("--slots", "1")) as cluster:
        gone = cluster.nodes.pop("w1")
        gone.kill()
        cluster.nodes["w0"].kill()
        cluster.leader().request("DELETE", f"/v1/cluster/members/{cluster.ids['w1']}?force=1")
        async with removed_node(gone.data_dir, cluster) as let_in:
            cluster.nodes["v0"].kill()
            for name in cluster.nodes:
                await asyncio.to_thread(restart, cluster, name)
            await asyncio.to_thread(cluster.wait_formed, voters=1, up=2)
            assert let_in == []
