"""Tests how gossip membership and peer connections affect each other, with real members on loopback."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from gossip import Address, NodeMeta
from node.cluster.membership.discovery import PeerDiscovery
from node.peers import TrafficClass
from node.peers.gossip_streams import MeshStreams
from node.peers.mesh import Mesh
from tests.unit.peers.rig import CLUSTER, mesh
from tests.waiting import until


@asynccontextmanager
async def member(
    directory: Path, node_id: str, role: str, seeds: tuple[str, ...] = ()
) -> AsyncIterator[tuple[Mesh, PeerDiscovery]]:
    links = mesh(node_id)
    streams = MeshStreams(links)
    port = await links.listen("127.0.0.1", 0)
    neighbours = PeerDiscovery(
        node_id=node_id,
        cluster_id=CLUSTER,
        gossip_keys=[bytes(32)],
        bind=Address("127.0.0.1", port),
        advertise_host=None,
        seeds=seeds,
        meta=NodeMeta(roles=(role,)),
        mesh=links,
        streams=streams,
        addresses_file=directory / f"{node_id}.json",
    )
    running = asyncio.create_task(neighbours.run())
    try:
        await neighbours.started
        yield links, neighbours
        await neighbours.leave(5.0)
    finally:
        running.cancel()
        await asyncio.wait([running])
        await links.close()


async def test_a_departed_worker_is_forgotten_and_a_departed_voter_is_remembered(tmp_path: Path) -> None:
    async with member(tmp_path, "a", "voter") as (links, neighbours):
        for node_id, role in (("b", "voter"), ("w", "worker")):
            async with member(tmp_path, node_id, role, (neighbours.address,)):
                await until(lambda other=node_id: links.address_of(other) is not None)
            await until(lambda other=node_id: neighbours.state_of(other) == "left")
        assert links.address_of("b") is not None
        assert links.address_of("w") is None
        assert {link.peer for link in links.links()} == {"b"}


async def test_gossip_probes_a_peer_whose_connection_closes(tmp_path: Path, monkeypatch) -> None:
    doubted: list[str] = []
    async with member(tmp_path, "a", "voter") as (links, neighbours):
        monkeypatch.setattr(neighbours._gossip, "probe_soon", doubted.append)
        async with member(tmp_path, "b", "voter", (neighbours.address,)) as (others, _):
            for each in (links, others):
                each.handle(TrafficClass.TASK, on_frames=lambda peer, frames: None)
            await until(lambda: links.is_up("b", TrafficClass.TASK))
        await until(lambda: "b" in doubted)
