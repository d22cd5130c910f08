"""Tests the parts of peer connections that need no socket: queueing, liveness, dial conflicts and messages."""

from __future__ import annotations

import contextlib
import random
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.peers import dial_conflicts, wire
from node.peers.hello import PeerHello, check_hello, protocol_of
from node.peers.liveness import LivenessTracker, LivenessVerdict
from node.peers.send_queue import FRAME_OVERHEAD_BYTES, SendQueue
from node.peers.settings import TrafficLimits


def outbox(*, frame: int = 1000, queue: int = 10_000, message: int = 100) -> SendQueue:
    return SendQueue(frame_bytes_max=frame, queue_bytes_max=queue, message_bytes_max=message)


def unpack(box: SendQueue, frame_bytes_max: int = 1000) -> tuple[list[bytes], int]:
    """Drain the queue, and return the frames as the peer would decode them, with the number of messages."""
    pieces, frames, messages = wire.FrameAssembler(frame_bytes_max), [], 0
    while (message := box.take()) is not None:
        box.written()
        messages += 1
        if message[0] == wire.FRAMES:
            frames += wire.decode_frames(bytes(message))
        elif (frame := pieces.add(bytes(message))) is not None:
            frames.append(frame)
    return frames, messages


@given(st.lists(st.integers(0, 400).map(lambda size: random.Random(size).randbytes(size)), max_size=30))
def test_frames_come_out_as_they_went_in_and_the_count_returns_to_zero(frames: list[bytes]) -> None:
    box = outbox(queue=100_000)
    assert all(box.put(frame) for frame in frames)
    assert box.queued_bytes == sum(map(len, frames)) + FRAME_OVERHEAD_BYTES * len(frames)
    assert unpack(box)[0] == frames
    assert (box.queued_bytes, box.written_frames) == (0, len(frames))


def test_small_frames_share_a_message_up_to_its_bound() -> None:
    box = outbox(message=100)
    for _ in range(25):
        box.put(bytes(10))
    assert unpack(box) == ([bytes(10)] * 25, 3)


def test_a_message_holds_a_bounded_number_of_empty_frames() -> None:
    box = outbox(queue=10_000_000)
    for _ in range(wire.BATCH_FRAMES_MAX + 1):
        box.put(b"")
    assert unpack(box)[1] == 2


@pytest.mark.parametrize(("size", "taken"), [(999, True), (1000, True), (1001, False)])
def test_a_frame_is_accepted_up_to_the_size_limit(size: int, taken: bool) -> None:
    assert outbox().put(bytes(size)) is taken


def test_a_queue_fills_to_its_limit_and_frees_space_after_a_write() -> None:
    box = outbox(queue=10_000, message=1000)
    taken = sum(box.put(bytes(936)) for _ in range(20))  # 1,000 bytes each with overhead
    assert taken == 10
    assert box.queued_bytes == box.peak_bytes == 10_000
    assert not box.has_space(0)
    box.take()
    assert not box.put(bytes(936))  # dequeued, but not yet written
    box.written()
    assert box.put(bytes(936))
    box.clear()
    assert (box.queued_bytes, box.take()) == (0, None)
    assert box.has_space(1000)


def test_the_frame_overhead_limits_the_number_of_tiny_frames() -> None:
    box = outbox(queue=6400)
    assert sum(box.put(b"") for _ in range(1000)) == 101


def test_limits_that_contradict_themselves_are_refused() -> None:
    with pytest.raises(ValueError):
        TrafficLimits(frame_bytes_max=2, queue_bytes_max=1, ping_interval_s=1)


# ---- liveness ---------------------------------------------------------------------------------------------------


def run_ticks(live: LivenessTracker, times: list[float], **bytes_: int) -> list[LivenessVerdict]:
    verdicts = []
    for now in times:
        verdict = live.tick(
            now, handed_bytes=bytes_.get("handed", 0), buffered_bytes=bytes_.get("clogged", 0)
        )
        if verdict is LivenessVerdict.PING:
            live.ping(now)
        verdicts.append(verdict)
    return verdicts


def steps(start: float, end: float, step: float = 0.25) -> list[float]:
    return [start + step * number for number in range(round((end - start) / step) + 1)]


def test_a_silent_peer_is_pinged_each_interval_and_dead_after_three() -> None:
    live = LivenessTracker(now=0.0, interval_s=1.0, phase=1.0)
    verdicts = run_ticks(live, steps(0.25, 3.25))
    ping_times = [
        0.25 + 0.25 * index for index, verdict in enumerate(verdicts) if verdict is LivenessVerdict.PING
    ]
    assert ping_times == [1.0, 2.0, 3.0]
    assert verdicts[-1] is LivenessVerdict.DEAD
    assert LivenessVerdict.DEAD not in verdicts[:-1]


def test_any_received_data_keeps_a_connection_alive() -> None:
    live = LivenessTracker(now=0.0, interval_s=1.0)
    for now in steps(0.25, 60.0):
        if now % 2.0 == 0:
            live.heard(now)
        assert run_ticks(live, [now]) != [LivenessVerdict.DEAD]


def test_a_congested_connection_is_alive_only_while_it_makes_progress() -> None:
    live = LivenessTracker(now=0.0, interval_s=1.0)
    for number, now in enumerate(steps(0.25, 20.0)):
        assert live.tick(now, handed_bytes=1000 + number, buffered_bytes=1000) is not LivenessVerdict.DEAD
    assert run_ticks(live, steps(20.25, 23.0), handed=1079, clogged=1000)[-1] is not LivenessVerdict.DEAD
    assert run_ticks(live, steps(23.25, 23.25), handed=1079, clogged=1000) == [LivenessVerdict.DEAD]


def test_bytes_accepted_by_the_kernel_do_not_prove_liveness() -> None:
    live = LivenessTracker(now=0.0, interval_s=1.0)
    verdicts = [live.tick(now, handed_bytes=int(now * 100), buffered_bytes=0) for now in steps(0.25, 3.25)]
    assert verdicts[-1] is LivenessVerdict.DEAD


def test_a_busy_connection_is_pinged_only_to_measure_round_trip_time() -> None:
    live = LivenessTracker(now=0.0, interval_s=1.0)
    ping_times = []
    for now in steps(0.25, 65.0):
        if now <= 60.0:
            live.heard(now - 0.1)
        if live.tick(now, handed_bytes=int(now * 100), buffered_bytes=0) is LivenessVerdict.PING:
            live.ping(now)
            ping_times.append(now)
    assert ping_times[:5] == [0.25, 30.25, 60.25, 61.25, 62.25]


def test_heartbeats_that_come_just_after_each_tick_need_no_pings() -> None:
    live = LivenessTracker(now=0.0, interval_s=1.0)
    live.ping(0.0)
    for second in range(1, 20):
        assert (
            live.tick(second + 0.01 * (second % 3), handed_bytes=second, buffered_bytes=0)
            is LivenessVerdict.FINE
        )
        live.heard(second + 0.02 * (second % 2))


def test_a_side_that_only_receives_still_pings_every_interval() -> None:
    """The peer needs a sign of life, because its own pings can be stuck in the kernel's buffers for a long time."""
    live = LivenessTracker(now=0.0, interval_s=1.0)
    ping_times = []
    for now in steps(0.25, 10.0):
        live.heard(now)
        if live.tick(now, handed_bytes=len(ping_times) * 10, buffered_bytes=0) is LivenessVerdict.PING:
            live.ping(now)
            ping_times.append(now)
    assert len(ping_times) >= 7
    assert max(later - sooner for sooner, later in pairwise(ping_times)) <= 1.5


def test_a_late_tick_pings_again_instead_of_declaring_the_peer_dead() -> None:
    live = LivenessTracker(now=0.0, interval_s=1.0)
    run_ticks(live, [0.25, 0.5])
    assert run_ticks(live, [30.0]) == [LivenessVerdict.PING]  # this process was stopped
    verdicts = run_ticks(live, steps(30.25, 32.25))
    assert verdicts[-1] is LivenessVerdict.DEAD
    assert LivenessVerdict.DEAD not in verdicts[:-1]


def test_round_trip_times_are_smoothed_and_only_the_newest_ping_counts() -> None:
    live = LivenessTracker(now=0.0, interval_s=1.0)
    first = live.ping(1.0)
    live.pong(1.1, first)
    assert live.rtt_s == pytest.approx(0.1)
    stale, newest = live.ping(2.0), live.ping(3.0)
    live.pong(3.01, stale)
    assert live.rtt_s == pytest.approx(0.1)
    live.pong(3.3, newest)
    live.pong(9.0, newest)
    assert live.rtt_s == pytest.approx(0.15)


# ---- Simultaneous dials ------------------------------------------------------------------------------------


def make_hello(node_id: str, to: str, **fields: str) -> PeerHello:
    return PeerHello(
        1, 1, "c", node_id, "1", "task", to, fields.get("instance", "i"), "new", fields.get("without", "")
    )


@pytest.mark.parametrize(("here", "there"), [("a", "b"), ("b", "a")])
def test_both_ends_choose_the_connection_of_the_smaller_id(here: str, there: str) -> None:
    """`here` receives a hello while its own connection is up. `there` receives a welcome while that
    connection is up.
    """
    keeps_own = dial_conflicts.existing_wins(
        node_id=here, outgoing=True, link="old", instance="i", hello=make_hello(there, here)
    )
    assert keeps_own == (here == "a")
    theirs_takes_new = dial_conflicts.newer_wins(node_id=there, peer=here, outgoing=False)
    assert theirs_takes_new == (not keeps_own)
    assert dial_conflicts.defers_response("a", "b")
    assert not dial_conflicts.defers_response("b", "a")


def test_a_peer_that_lost_its_connection_is_accepted_again() -> None:
    def stays(outgoing: bool = True, **fields: str) -> bool:
        return dial_conflicts.existing_wins(
            node_id="a", outgoing=outgoing, link="old", instance="i", hello=make_hello("b", "a", **fields)
        )

    assert stays()
    assert not stays(instance="restarted")
    assert not stays(without="old")
    assert stays(without="another")
    assert not stays(outgoing=False)


# ---- hello ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("theirs", "ours", "spoken"),
    [
        ((1, 1), (1, 1), 1),
        ((1, 3), (2, 5), 3),
        ((2, 5), (1, 3), 3),
        ((3, 4), (1, 2), None),
        ((1, 2), (3, 4), None),
    ],
)
def test_the_newest_common_protocol_is_spoken(
    theirs: tuple[int, int], ours: tuple[int, int], spoken: int | None
) -> None:
    hello = PeerHello(theirs[0], theirs[1], "c", "a", "1", "task", "b", "i", "l")
    assert protocol_of(hello, own_min=ours[0], own_max=ours[1]) == spoken


def test_a_dialler_with_our_own_id_is_a_copy() -> None:
    refusal = check_hello(
        make_hello("b", "b"),
        node_id="b",
        cluster_id="c",
        version="1",
        protocol_min=1,
        protocol_max=1,
        certified=None,
        tls=False,
    )
    assert refusal is not None
    assert refusal.code == "same_node"


# ---- wire -------------------------------------------------------------------------------------------------------


@given(st.binary(max_size=200))
def test_decoders_raise_only_garbage_for_arbitrary_bytes(body: bytes) -> None:
    for kind in (wire.FRAMES, wire.BYE):
        message = bytes((kind,)) + body
        with contextlib.suppress(wire.MalformedPeerMessage):
            wire.decode_frames(message)
        assert isinstance(wire.decode_bye(message), str)
    assert wire.encode_pong(b"\x07" + body)[0] == wire.PONG


@given(st.text(max_size=3000))
def test_a_close_reason_is_delivered_whole_or_truncated(reason: str) -> None:
    assert reason.startswith(wire.decode_bye(wire.encode_bye(reason)))
