"""Tests a node that goes silent for a drill: its peer connections, its gossip, and the messages that control it."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import msgspec
import pytest

from gossip import Address, Gossip, GossipSettings, Keyring, State
from node.errors import Unavailable
from node.features.regions.drills.participant import DrillParticipant
from node.features.regions.drills.protocol import DrillMessage, DrillResponse, IsolationLease
from node.features.regions.drills.simulated_partition import SimulatedPartition
from node.peers import TrafficClass
from tests.transcripts import transcribed
from tests.unit.peers.rig import ends, mesh
from tests.waiting import until


def silent(left_s: float = 60.0, *, number: int = 1, term: int = 1) -> DrillMessage:
    return DrillMessage(number, "eu", term, "be_silent", left_s, 4.0, ("a",))


def test_silence_ends_for_good_when_drill_messages_stop():
    quiet = IsolationLease()
    quiet.receive(silent(), 0.0)
    quiet.receive(silent(57), 3.0)
    quiet.check_expiry(6.9)
    assert quiet.is_silent
    quiet.receive(silent(53), 7.0)
    assert (quiet.is_silent, quiet.why_not) == (False, "no_word")
    quiet.receive(silent(number=2), 8.0)
    assert quiet.is_silent


def test_silence_ends_by_the_local_clock_whatever_later_messages_say():
    quiet = IsolationLease()
    for now in range(10):
        quiet.receive(silent(10), float(now))
    assert (quiet.is_silent, quiet.expires_at) == (True, 10.0)
    quiet.check_expiry(10.0)
    assert (quiet.is_silent, quiet.why_not) == (False, "time")


def test_a_stale_message_does_not_silence_a_node():
    quiet = IsolationLease()
    quiet.receive(DrillMessage(2, "eu", 1, "speak"), 0.0)
    quiet.receive(silent(number=2), 0.1)
    quiet.receive(silent(number=1), 0.2)
    assert not quiet.is_silent


async def test_connections_to_other_regions_time_out_and_those_inside_the_region_stay():
    async with ends("a", "b", "far") as (a, b, far):
        for end, peer in ((a, "b"), (a, "far"), (far, "a")):
            end.mesh.want(peer, TrafficClass.TASK)
        await until(
            lambda: len(a.mesh.peers_up(TrafficClass.TASK)) == 2 and far.mesh.is_up("a", TrafficClass.TASK)
        )
        await asyncio.sleep(0.05)  # Both sides have dialled; one connection remains.
        far.heard.clear()
        a.mesh.send("far", TrafficClass.TASK, b"queued")
        a.mesh.restrict_to({"a", "b"}, "is silent for a drill of eu")
        assert far.mesh.send("a", TrafficClass.TASK, b"unheard")
        assert not a.mesh.send("far", TrafficClass.TASK, b"unsaid")
        assert a.mesh.send("b", TrafficClass.TASK, b"inside")
        await until(lambda: "is silent for a drill of eu" in far.status("a").last_error)
        assert [heard[2] for heard in far.heard] == [transcribed()]
        with pytest.raises(Unavailable, check=transcribed("eu")):
            await a.mesh.wait_up("far", TrafficClass.TASK, timeout_s=0.05)
        assert (a.frames, far.frames, b.frames) == ([], [], [("a", b"inside")])
        a.mesh.restrict_to(None)
        await until(lambda: far.mesh.send("a", TrafficClass.TASK, b"again") and a.frames)


async def test_a_connection_that_the_peer_still_holds_is_reestablished():
    async with ends("a", "far") as (a, far):
        a.mesh.want("far", TrafficClass.TASK)
        await until(lambda: a.heard and far.heard)
        a.mesh.restrict_to({"a"}, "is silent")
        a.mesh.restrict_to(None)
        await until(lambda: len(far.heard) == 3)
        assert [heard[0] for heard in far.heard] == ["up", "down", "up"], "frames may have been lost between"


async def test_a_dial_to_a_silent_node_completes_when_the_silence_ends():
    async with ends("a", "far", tls=True) as (a, far):
        a.mesh.restrict_to({"a"}, "is silent")
        far.mesh.want("a", TrafficClass.TASK)
        await asyncio.sleep(0.3)
        assert (far.status("a").dials, far.heard) == (1, [])
        a.mesh.restrict_to(None)
        await until(lambda: far.heard)
        assert far.status("a").dials == 1


async def test_gossip_declares_a_silent_member_dead_and_restores_it_immediately():
    settings = GossipSettings(
        probe_period_s=0.05, probe_timeout_s=0.02, gossip_period_s=0.01, rejoin_period_s=600.0
    )
    common = {"keyring": Keyring([b"k" * 32]), "cluster_id": "c", "bind": Address("127.0.0.1", 0)}
    async with (
        Gossip(node_id="a", settings=settings, **common) as a,
        Gossip(node_id="far", settings=settings, seeds=[str(a.address)], **common) as far,
    ):

        def both_are(state: State) -> bool:
            return {getattr(row, "state", None) for row in (a.get("far"), far.get("a"))} == {state}

        await until(lambda: both_are(State.ALIVE))
        a.keep_among({"a"})
        await until(lambda: both_are(State.DEAD), timeout_s=20)
        a.keep_among(None)
        await until(lambda: both_are(State.ALIVE))


async def test_a_silent_node_accepts_only_valid_messages_from_voters():
    meshes = [mesh("a", tls=True), mesh("leader", tls=True), mesh("worker", tls=True, role="worker")]
    discovery = SimpleNamespace(restrict_to=lambda ids: None, get=lambda id: None)
    a, leader, worker = (SimulatedPartition(each, discovery) for each in meshes)
    listener = DrillParticipant(a, "eu", lambda: 5)
    a.serve(listener.handle_message)
    try:
        port = await meshes[0].listen("127.0.0.1", 0)
        for each in meshes[1:]:
            each.set_address("a", f"127.0.0.1:{port}")
        encode = msgspec.msgpack.encode
        with pytest.raises(Unavailable, match="returned status 403"):
            await worker.send("a", encode(silent(term=5)))
        elsewhere = DrillMessage(1, "us", 5, "be_silent", 10, 4)
        for word in (b"\xc1", *map(encode, (silent(1e9, term=5), silent(term=4), elsewhere))):
            with pytest.raises(Unavailable, match="returned status 400"):
                await leader.send("a", word)
        assert not a.reason
        assert msgspec.msgpack.decode(
            await leader.send("a", encode(silent(term=5))), type=DrillResponse
        ).is_silent
        assert a.reason == transcribed("eu")
        await leader.send("a", encode(DrillMessage(1, "eu", 5, "speak")))
        assert not a.reason
    finally:
        listener.close()
        for each in meshes:
            await each.close()
