"""Tests the transport adapters for Raft and gossip over real meshes."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from gossip import Address, Gossip, GossipSettings, Keyring
from gossip.errors import StreamFailed
from gossip.stream import Streams
from node.peers import Mesh, MeshStreams, MeshTransport, TrafficClass
from node.peers.gossip_streams import GOSSIP_PATH
from raft.transport import Transport
from tests.transcripts import transcribed
from tests.unit.peers.rig import mesh
from tests.waiting import until


class RaftEndpoint:
    """One node's Raft transport, with the frames and disconnects that it received."""

    def __init__(self, own: Mesh) -> None:
        self.mesh = own
        self.transport: Transport = MeshTransport(own)
        self.frames: list[tuple[str, bytes]] = []
        self.lost: list[str] = []
        self.address = ""

    async def start(self) -> None:
        self.address = f"127.0.0.1:{await self.mesh.listen('127.0.0.1', 0)}"
        await self.transport.start(
            self.mesh.node_id, lambda peer, frame: self.frames.append((peer, frame)), self.lost.append
        )


@contextlib.asynccontextmanager
async def raft_endpoints(*names: str, tls: bool = False) -> AsyncIterator[list[RaftEndpoint]]:
    made = [RaftEndpoint(mesh(name, tls=tls)) for name in names]
    try:
        for each in made:
            await each.start()
        yield made
    finally:
        for each in made:
            await each.transport.close()
            await each.mesh.close()


@pytest.mark.parametrize("tls", [False, True])
async def test_members_connect_and_their_frames_arrive_in_order(tls: bool) -> None:
    async with raft_endpoints("a", "b", "c", tls=tls) as made:
        addresses = {each.mesh.node_id: each.address for each in made}
        for each in made:
            each.transport.set_members(addresses)
        await until(lambda: all(len(each.mesh.peers_up(TrafficClass.RAFT)) == 2 for each in made))
        for number in range(100):
            made[0].transport.send("b", bytes([number]))
            made[0].transport.send("c", bytes([number]))
        await until(lambda: len(made[1].frames) == len(made[2].frames) == 100)
        assert made[1].frames == made[2].frames == [("a", bytes([number])) for number in range(100)]


async def test_a_learner_answers_a_leader_that_it_does_not_know() -> None:
    async with raft_endpoints("a", "b") as (leader, learner):
        leader.transport.set_members({"a": leader.address, "b": learner.address})
        await until(lambda: leader.mesh.is_up("b", TrafficClass.RAFT))
        leader.transport.send("b", b"append")
        await until(lambda: learner.frames == [("a", b"append")])
        learner.transport.send("a", b"reply")
        await until(lambda: leader.frames == [("b", b"reply")])


async def test_a_disconnect_is_reported_and_later_frames_are_dropped() -> None:
    async with raft_endpoints("a", "b") as (a, b):
        a.transport.set_members({"b": b.address})
        await until(lambda: a.mesh.is_up("b", TrafficClass.RAFT))
        await b.mesh.close()
        await until(lambda: a.lost == ["b"])
        a.transport.send("b", b"x")
        a.transport.send("nobody", b"x")


async def test_the_connection_to_a_former_member_is_no_longer_wanted() -> None:
    async with raft_endpoints("a", "b") as (a, b):
        a.transport.set_members({"b": b.address})
        await until(lambda: a.mesh.is_up("b", TrafficClass.RAFT))
        a.transport.set_members({})
        (status,) = a.mesh.links()
        assert (status.up, status.wanted) == (True, False)


async def test_the_address_in_the_mesh_overrides_the_one_in_the_log() -> None:
    async with raft_endpoints("a", "b") as (a, b):
        a.mesh.set_address("b", b.address)
        a.transport.set_members({"b": "127.0.0.1:1"})
        await until(lambda: a.mesh.is_up("b", TrafficClass.RAFT))


async def test_a_closed_transport_delivers_nothing_more() -> None:
    async with raft_endpoints("a", "b") as (a, b):
        a.transport.set_members({"b": b.address})
        await until(lambda: a.mesh.is_up("b", TrafficClass.RAFT) and b.mesh.is_up("a", TrafficClass.RAFT))
        await a.transport.close()
        b.transport.send("a", b"late")
        await until(lambda: a.mesh.links()[0].received_frames == 1)
        await b.mesh.close()
        await until(lambda: not a.mesh.is_up("b", TrafficClass.RAFT), timeout_s=5)
        assert (a.frames, a.lost) == ([], [])


async def test_starting_a_transport_with_another_node_id_is_rejected() -> None:
    with pytest.raises(ValueError, check=transcribed()):
        await MeshTransport(mesh("a")).start("b", lambda peer, frame: None, lambda peer: None)


@pytest.mark.parametrize("tls", [False, True])
async def test_gossip_joins_over_the_cluster_port(tls: bool, tmp_path: Path) -> None:
    async with contextlib.AsyncExitStack() as stack:
        gossips: list[Gossip] = []
        for name in ("a", "b", "c"):
            own = mesh(name, tls=tls)
            stack.push_async_callback(own.close)
            streams: Streams = MeshStreams(own)
            gossip = Gossip(
                node_id=name,
                keyring=Keyring([b"k" * 32]),
                cluster_id="c",
                bind=Address("127.0.0.1", 0),
                seeds=[str(gossips[0].address)] if gossips else [],
                settings=GossipSettings(),
                streams=streams,
            )
            gossips.append(await stack.enter_async_context(gossip))
            assert gossip.address.port == own.port
        await until(lambda: all(len(each.live_members()) == 3 for each in gossips))


async def test_gossip_joins_a_mesh_that_listens_and_leaves_it_listening() -> None:
    own = mesh("a")
    streams = MeshStreams(own)
    port = await own.listen("127.0.0.1", 0)
    try:
        with pytest.raises(OSError, check=transcribed("1")):
            await streams.serve("127.0.0.1", 1, lambda request: None)
        assert await streams.serve("127.0.0.1", port, lambda request: request) == port
        assert await streams.ask(Address("127.0.0.1", port), b"hello") == b"hello"
        await streams.close()
        assert own.port == port
        with pytest.raises(StreamFailed, match="403"):
            await streams.ask(Address("127.0.0.1", port), b"hello")
    finally:
        await own.close()


async def test_gossip_retries_when_a_restarted_host_resets_a_keep_alive_connection() -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"hello")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi")
        await reader.read(1)
        linger = struct.pack("ii", 1, 0)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        writer.transport.abort()

    own = mesh("a")
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        address, streams = Address(*server.sockets[0].getsockname()), MeshStreams(own)
        try:
            assert [await streams.ask(address, b"hello") for _ in range(2)] == [b"hi", b"hi"]
        finally:
            await own.close()


@pytest.mark.parametrize("change", ["removed", "ca_replaced"])
async def test_gossip_ignores_a_request_whose_sender_lost_trust_during_the_body(change: str) -> None:
    own, other, heard = mesh("a", tls=True), mesh("b", tls=True), []
    try:
        port = await MeshStreams(other).serve("127.0.0.1", 0, lambda body: heard.append(body) or b"keys")
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=own.client._tls)
        checked = []
        other.renew_links(lambda certificate: checked.append(certificate) or True)
        writer.write(f"POST {GOSSIP_PATH} HTTP/1.1\r\nHost: b\r\nContent-Length: 2\r\n\r\na".encode())
        await until(lambda: checked)
        if change == "removed":
            other.refuse("a")
        else:
            other.renew_links(lambda certificate: False)
        writer.write(b"b")
        assert b"200 OK" not in await reader.read(100)
        assert heard == []
        writer.close()
    finally:
        await own.close()
        await other.close()


async def test_a_foreign_cluster_at_an_old_address_matters_only_before_a_member_is_reached() -> None:
    own, other, stranger = mesh("a", tls=True), mesh("b", tls=True), mesh("x", tls=True, cluster_id="other")
    streams, peer_streams, strange = MeshStreams(own), MeshStreams(other), MeshStreams(stranger)
    try:
        ours, theirs = [
            Address("127.0.0.1", await each.serve("127.0.0.1", 0, lambda request: request))
            for each in (peer_streams, strange)
        ]
        with pytest.raises(StreamFailed):
            await streams.ask(theirs, b"ab")
        assert streams.foreign() == [str(theirs)]
        await streams.ask(ours, b"ab")
        assert streams.foreign() == []
        with pytest.raises(StreamFailed):
            await peer_streams.ask(theirs, b"ab")
        assert peer_streams.foreign() == [], "it was asked by a member"
    finally:
        for each in (own, other, stranger):
            await each.close()


async def test_gossip_answers_members_only_and_a_dead_address_is_a_failed_stream(
    caplog: pytest.LogCaptureFixture,
) -> None:
    own, other, stranger = mesh("a", tls=True), mesh("b", tls=True), mesh("x", tls=True, cluster_id="other")
    streams, peer_streams, strange = MeshStreams(own), MeshStreams(other), MeshStreams(stranger)
    port = await streams.serve(
        "127.0.0.1", 0, lambda request: None if request == b"not ours" else request * 2
    )
    try:
        address = Address("127.0.0.1", port)
        assert await peer_streams.ask(address, b"ab") == b"abab"
        with pytest.raises(StreamFailed):
            await peer_streams.ask(address, b"not ours")
        for _ in range(2):
            with pytest.raises(StreamFailed, check=transcribed()):
                await strange.ask(address, b"ab")
        [told] = [record for record in caplog.records if record.levelname == "ERROR"]
        assert told.getMessage() == transcribed("127.0.0.1", port)
        assert "empty --data-dir" in vars(told)["what_to_do"]
        own.refuse("b")
        with pytest.raises(StreamFailed):
            await peer_streams.ask(address, b"ab")
        with pytest.raises(StreamFailed):
            await peer_streams.ask(Address("127.0.0.1", 1), b"ab")
    finally:
        for each in (own, other, stranger):
            await each.close()
