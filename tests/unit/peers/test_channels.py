"""Channels share a peer connection, but not its handlers, its send queue or its fate."""

from __future__ import annotations

import asyncio
import random

import pytest

from node.errors import OutcomeUnknown
from node.peers import PeerRpc, TrafficClass, wire
from node.peers.send_queue import SendQueue
from node.telemetry.logs import logged_partition
from tests.unit.peers.rig import End, ends
from tests.waiting import until

ONE, TWO = wire.channel_prefix(1), wire.channel_prefix(2)
TASK = TrafficClass.TASK


def messages(queue: SendQueue) -> list[list[bytes]]:
    """Empty the queue, and return the frames that each message completes."""
    assembler, found = wire.FrameAssembler(1 << 20), []
    while (message := queue.take()) is not None:
        queue.written()
        if message[0] == wire.FRAMES:
            found.append(wire.decode_frames(bytes(message)))
        else:
            found.append([frame] if (frame := assembler.add(bytes(message))) else [])
    return found


def small_queue() -> SendQueue:
    return SendQueue(frame_bytes_max=5000, queue_bytes_max=10_000, message_bytes_max=100)


@pytest.mark.parametrize("size", [90, 4000])
def test_a_flood_neither_blocks_nor_delays_another_channel(size: int) -> None:
    queue = small_queue()
    while queue.put(b"x" * size, ONE) or queue.put(b"x", ONE):
        pass
    assert not queue.has_space(1, ONE)
    assert queue.has_space(4000, TWO)
    assert queue.put(b"heartbeat", TWO)
    assert queue.put(b"y" * 4000, TWO)
    first, second, *_ = messages(queue)
    assert b"heartbeat" in first + second


def test_many_floods_are_bounded_and_leave_space_for_heartbeats() -> None:
    queue = small_queue()
    for number in range(1, 33):
        while queue.put(b"x" * 100, wire.channel_prefix(number)):
            pass
        assert not queue.has_space(100, wire.channel_prefix(number))
    assert queue.queued_bytes <= 30_000
    assert queue.put(b"heartbeat")


def test_the_small_frames_of_all_channels_share_one_message() -> None:
    queue = small_queue()
    for prefix in (b"", ONE, TWO):
        queue.put(prefix + b"beat", prefix)
    assert messages(queue) == [[b"beat", ONE + b"beat", TWO + b"beat"]]


@pytest.mark.parametrize("seed", range(20))
def test_each_channel_keeps_its_order_when_large_frames_are_split(seed: int) -> None:
    rng, queue, sent = random.Random(seed), small_queue(), []
    for number in range(60):
        prefix = rng.choice([b"", ONE, TWO])
        frame = prefix + bytes([number]) * rng.choice([1, 30, 95, 96, 350])
        if queue.put(frame, prefix):
            sent.append(frame)
    received = [frame for message in messages(queue) for frame in message]
    assert wire.split_by_channel(received) == wire.split_by_channel(sent)
    assert (queue.queued_bytes, queue.written_frames) == (0, len(sent))


async def test_a_frame_reaches_only_its_own_channel() -> None:
    async with ends("a", "b") as (a, b):
        sender, receiver = End(a.mesh.open_channel(1)), End(b.mesh.open_channel(1))
        unknown = End(a.mesh.open_channel(2))
        await a.mesh.wait_up("b", TASK, timeout_s=5)
        for end, frame in ((unknown, b"dropped"), (sender, b"one"), (a, b"main")):
            assert end.mesh.send("b", TASK, frame)
        await until(lambda: b.frames and receiver.frames)
        assert (b.received("a"), receiver.received("a")) == ([b"main"], [b"one"])


async def test_closing_a_channel_fails_its_calls_and_leaves_the_connection_up() -> None:
    async with ends("a", "b", cls=TrafficClass.API) as (a, b):
        logged_partition.set("eu")
        closing = b.mesh.open_channel(1)
        logged_partition.set("")
        caller, server = PeerRpc(a.mesh.open_channel(1)), PeerRpc(closing)
        partitions = []

        async def hang(sender: str, payload: bytes) -> bytes:
            partitions.append(logged_partition.get())
            return await asyncio.Future()

        server.serve("hang", hang)
        call = asyncio.create_task(caller.call("b", "hang", b"", timeout_s=None))
        await until(lambda: partitions)
        await server.close()
        closing.close_channel()
        with pytest.raises(OutcomeUnknown):
            await asyncio.wait_for(call, 5)
        assert partitions == ["eu"]
        assert a.heard == [("up", "b")]


async def test_a_connection_is_wanted_until_its_last_channel_closes() -> None:
    async with ends("a", "b") as (a, _):
        first, second = a.mesh.open_channel(1), a.mesh.open_channel(2)
        first.want("b", TASK)
        second.want("b", TASK)
        first.close_channel()
        assert a.status("b").wanted
        second.close_channel()
        assert not a.status("b").wanted
