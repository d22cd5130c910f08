"""Tests cross-region connections: smaller messages, longer timeouts, and progress reports to Raft on long frames."""

from __future__ import annotations

import asyncio
import socket
import sys

import pytest

from node.peers import MeshTransport, TrafficClass
from node.peers.liveness import LivenessTracker, LivenessVerdict
from raft.messages import PARTIAL_FRAME_NOTICE
from tests.unit.peers.rig import mesh, quick
from tests.waiting import until

FRAME = bytes(range(256)) * 400


@pytest.mark.parametrize("known", ["never", "before the link", "after the link"])
async def test_raft_is_notified_of_each_piece_of_a_long_frame_only_across_regions(known):
    a, b = mesh("a", tls=True), mesh("b", tls=True)
    heard: list[bytes] = []
    sender, receiver = MeshTransport(a), MeshTransport(b)
    try:
        if known == "before the link":
            a.is_far = b.is_far = lambda peer: True
        await sender.start("a", lambda peer, frame: None, lambda peer: None)
        await receiver.start("b", lambda peer, frame: heard.append(frame), lambda peer: None)
        sender.set_members({"b": f"127.0.0.1:{await b.listen('127.0.0.1', 0)}"})
        await a.wait_up("b", TrafficClass.RAFT, timeout_s=5)
        if known == "after the link":
            a.use_cross_region_settings("b")
            b.use_cross_region_settings("a")
        sender.send("b", FRAME)
        await until(lambda: FRAME in heard)
        is_far = known != "never"
        assert heard == [PARTIAL_FRAME_NOTICE] * 3 * is_far + [FRAME]
        for end, peer in ((a, "b"), (b, "a")):
            link = end._link(peer, TrafficClass.RAFT)
            assert (link._liveness.silent_s_max == quick().far_silent_s) == is_far
            if sys.platform == "linux":
                repeats_soon = link._socket._transport.get_extra_info("socket").getsockopt(
                    socket.IPPROTO_TCP, 16
                )
                assert repeats_soon == is_far
    finally:
        await asyncio.gather(a.close(), b.close())


def test_a_connection_with_a_longer_timeout_is_dead_once_that_expires():
    liveness = LivenessTracker(now=0.0, interval_s=0.5)
    liveness.silent_s_max = 2.5
    verdicts = [liveness.tick(step / 2, handed_bytes=0, buffered_bytes=0) for step in range(1, 7)]
    assert verdicts == [LivenessVerdict.PING] * 5 + [LivenessVerdict.DEAD]
