"""Tests how meshes on loopback establish, deduplicate, reject and restore peer connections."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
import socket
import ssl
import struct

import aiohttp
import msgspec
import pytest
import uvloop
from aiohttp import web

from node.errors import Unavailable
from node.peers import Mesh, TrafficClass, wire
from node.peers.connection import DialledSocket
from node.peers.hello import PeerHello, decode_refusal
from node.peers.settings import PeerSettings
from tests.transcripts import transcribed
from tests.unit.peers.rig import CLUSTER, End, contexts, ends, mesh, quick
from tests.waiting import until

TASK = TrafficClass.TASK


@pytest.fixture(params=[False, True], ids=["plain", "tls"])
def tls(request: pytest.FixtureRequest) -> bool:
    return bool(request.param)


# ---- frames -----------------------------------------------------------------------------------------------------


async def exchange(*, tls: bool) -> None:
    async with ends("a", "b", tls=tls) as (a, b):
        a.mesh.want("b", TASK)
        await until(lambda: a.heard and b.heard)
        frames = [str(number).encode() for number in range(3000)]
        for frame in frames:
            assert a.mesh.send("b", TASK, frame)
            assert b.mesh.send("a", TASK, frame)
        await until(lambda: len(a.frames) == len(b.frames) == 3000)
        assert b.received("a") == frames
        assert a.received("b") == frames
        assert a.heard == [("up", "b")]
        assert b.heard == [("up", "a")]


async def refused_dial(end: End, peer: str) -> str:
    """Wait until the port of the peer refuses a connection. Return the error without Python's part of it."""
    await until(lambda: "Connect call failed" in end.status(peer).last_error)
    return end.status(peer).last_error.partition("Connect call failed")[0]


async def test_frames_arrive_in_order_both_ways(tls: bool) -> None:
    await exchange(tls=tls)


@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_frames_arrive_in_order_both_ways_under_uvloop(tls: bool) -> None:
    uvloop.run(exchange(tls=tls))


async def test_frames_of_one_loop_iteration_share_a_message() -> None:
    async with ends("a", "b") as (a, b):
        a.mesh.want("b", TASK)
        batches: list[int] = []
        b.mesh._table.handlers[TASK].on_frames = lambda peer, frames: batches.append(len(frames))
        await until(lambda: a.heard)
        for _ in range(100):
            a.mesh.send("b", TASK, b"x")
        await until(lambda: sum(batches) == 100)
        assert batches == [100]


@pytest.mark.parametrize("size", [0, 1, 256 * 1024 - 1, 256 * 1024, 256 * 1024 + 1, 600_000, 1 << 20])
async def test_frames_of_any_size_up_to_the_bound_arrive_whole_and_in_order(size: int) -> None:
    async with ends("a", "b") as (a, b):
        a.mesh.want("b", TASK)
        await until(lambda: a.heard)
        frames = [b"before", random.Random(size).randbytes(size), b"after"]
        for frame in frames:
            assert a.mesh.send("b", TASK, frame)
        await until(lambda: len(b.frames) == 3)
        assert b.received("a") == frames


async def test_an_oversized_frame_is_rejected_and_the_connection_stays_up() -> None:
    async with ends("a", "b") as (a, b):
        a.mesh.want("b", TASK)
        await until(lambda: a.heard)
        assert not a.mesh.send("b", TASK, bytes((1 << 20) + 1))
        assert a.mesh.send("b", TASK, b"next")
        await until(lambda: b.frames)
        assert a.status("b").dropped_frames == 1


async def test_each_class_has_its_own_connection() -> None:
    async with ends("a", "b") as (a, b):
        raft_a, raft_b = End(a.mesh, TrafficClass.RAFT), End(b.mesh, TrafficClass.RAFT)
        a.mesh.want("b", TASK)
        a.mesh.want("b", TrafficClass.RAFT)
        await until(lambda: a.heard and raft_a.heard)
        a.mesh.send("b", TrafficClass.RAFT, b"vote")
        a.mesh.send("b", TASK, b"work")
        await until(lambda: b.frames and raft_b.frames)
        assert (b.frames, raft_b.frames) == ([("a", b"work")], [("a", b"vote")])
        assert a.mesh.peers_up(TASK) == a.mesh.peers_up(TrafficClass.RAFT) == ["b"]
        assert a.mesh.peers_up(TrafficClass.API) == []


async def test_nothing_is_queued_without_a_connection() -> None:
    async with ends("a", "b") as (a, _):
        assert not a.mesh.send("b", TASK, b"x")
        assert not a.mesh.is_up("b", TASK)


async def test_a_full_queue_refuses_and_memory_stays_bounded() -> None:
    async with ends("a", "b") as (a, b):
        a.mesh.want("b", TASK)
        await until(lambda: a.heard)
        frame = bytes(100_000)
        # no await, so the queue cannot drain
        taken = sum(a.mesh.send("b", TASK, frame) for _ in range(1000))
        status = a.status("b")
        assert taken == (4 << 20) // (100_000 + 64)
        assert status.queued_bytes == taken * (100_000 + 64)
        assert status.dropped_frames == 1000 - taken
        await until(lambda: len(b.frames) == taken)
        assert a.status("b").queued_bytes == 0
        assert a.mesh.send("b", TASK, frame)


async def test_a_handler_exception_is_logged_and_the_connection_stays_up(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with ends("a", "b") as (a, b):
        heard: list[bytes] = []

        def fail(peer: str, frames: list[bytes]) -> None:
            heard.extend(frames)
            raise ValueError("a fault of ours")

        b.mesh._table.handlers[TASK].on_frames = fail
        a.mesh.want("b", TASK)
        await until(lambda: a.heard)
        for number in (1, 2):
            a.mesh.send("b", TASK, b"x")
            await until(lambda number=number: len(heard) == number)
        assert b.mesh.stats().handler_errors == 2
        assert "a fault of ours" in caplog.text
        assert b.mesh.is_up("a", TASK)


# ---- Establishing connections ------------------------------------------------------------------------------


async def test_no_connection_is_dialled_or_accepted_before_its_handler_is_registered() -> None:
    async with ends("a", "b") as (a, b):
        a.mesh.want("b", TrafficClass.RAFT)
        await asyncio.sleep(0)
        assert a.mesh.stats().dials == 0
        raft_a = End(a.mesh, TrafficClass.RAFT)
        await until(lambda: a.mesh.stats().dials_failed)
        assert raft_a.status("b").last_error == transcribed("b", b.address, "raft")
        End(b.mesh, TrafficClass.RAFT)
        await until(lambda: raft_a.heard == [("up", "b")], timeout_s=5)
        with pytest.raises(RuntimeError):
            a.mesh.handle(TASK, on_frames=lambda peer, frames: None)


@pytest.mark.parametrize("dialler", ["a", "b"])
async def test_a_pair_connects_if_only_one_side_can_dial(dialler: str, tls: bool) -> None:
    async with ends("a", "b", tls=tls) as both:
        a, b = both
        for end in both:
            other = "b" if end is a else "a"
            end.mesh.want(other, TASK)
            if end.mesh.node_id != dialler:
                end.mesh.set_address(other, "127.0.0.1:1")
        await until(lambda: a.heard and b.heard)
        assert a.status("b").outgoing == (dialler == "a")


async def test_simultaneous_dials_leave_the_connection_of_the_smaller_id(tls: bool) -> None:
    for _ in range(10):
        async with ends("a", "b", tls=tls) as (a, b):
            a.mesh.want("b", TASK)
            b.mesh.want("a", TASK)
            await until(lambda a=a, b=b: a.mesh.is_up("b", TASK) and b.mesh.is_up("a", TASK))
            await until(
                lambda a=a, b=b: a.mesh._pairs["b", TASK].dialler is b.mesh._pairs["a", TASK].dialler is None
            )
            assert (a.mesh._pairs["b", TASK].link.name, a.heard, b.heard) == (
                b.mesh._pairs["a", TASK].link.name,
                [("up", "b")],
                [("up", "a")],
            )


async def test_many_simultaneous_dials_leave_one_connection_per_pair() -> None:
    names = [f"n{number}" for number in range(8)]
    async with ends(*names) as made:
        for end in made:
            for name in names:
                end.mesh.want(name, TASK)
        await until(lambda: all(len(end.mesh.peers_up(TASK)) == 7 for end in made))
        await until(lambda: all(pair.dialler is None for end in made for pair in end.mesh._pairs.values()))
        links = {
            (end.mesh.node_id, peer): pair.link.name
            for end in made
            for (peer, _), pair in end.mesh._pairs.items()
        }
        assert all(links[here, there] == links[there, here] for here, there in links)
        assert all(len(end.heard) == 7 for end in made)  # no connection flapped


async def test_a_node_does_not_connect_to_itself() -> None:
    async with ends("a") as (a,):
        a.mesh.set_address("a", a.address)
        a.mesh.want("a", TASK)
        assert a.mesh.links() == []


async def test_wait_up_dials_without_making_the_connection_persistent() -> None:
    async with ends("a", "b") as (a, b):
        await a.mesh.wait_up("b", TASK, timeout_s=5)
        assert a.mesh.is_up("b", TASK)
        assert not a.status("b").wanted
        b.mesh.set_address("z", "127.0.0.1:1")
        with pytest.raises(Unavailable, check=transcribed("task", "z", "127.0.0.1:1")):
            await b.mesh.wait_up("z", TASK, timeout_s=0.1)


async def test_an_idle_unwanted_connection_is_closed_by_its_dialler() -> None:
    async with ends("a", "b", settings=quick(idle_s=0.3)) as (a, b):
        b.mesh.want("a", TASK)
        await until(lambda: b.heard)
        b.mesh.want("a", TASK, False)
        await until(lambda: len(b.heard) == 2)
        assert b.heard[1] == ("down", "a", transcribed())
        await until(lambda: len(a.heard) == 2)
        assert a.heard[1] == ("down", "b", transcribed())


# ---- Broken connections ------------------------------------------------------------------------------------


async def test_a_broken_connection_is_reported_immediately_and_redialled(tls: bool) -> None:
    async with ends("a", "b", tls=tls) as (a, b):
        a.mesh.want("b", TASK)
        await until(lambda: a.heard and b.heard)
        b.mesh._pairs["a", TASK].link._socket.abort()
        await until(lambda: len(a.heard) == 3)
        assert [each[0] for each in a.heard] == ["up", "down", "up"]
        await until(lambda: len(b.heard) == 3)
        a.mesh.send("b", TASK, b"again")
        await until(lambda: b.frames == [("a", b"again")])


async def test_a_node_that_closes_says_so() -> None:
    async with ends("a", "b") as (a, b):
        a.mesh.want("b", TASK)
        await until(lambda: a.heard)
        await b.mesh.close()
        await until(lambda: len(a.heard) == 2)
        assert a.heard[1] == ("down", "b", transcribed())
        assert await refused_dial(a, "b") == transcribed(b.address)


@pytest.mark.parametrize("restarted", ["a", "b"])
async def test_a_restarted_peer_reconnects_while_the_old_connection_seems_up(restarted: str) -> None:
    """A restarted host drops its connections silently. The test simulates that with an unresponsive old process."""
    async with ends("a", "b", settings=quick(raft=quick().raft)) as both:
        by_name = {end.mesh.node_id: end for end in both}
        old, other = by_name[restarted], by_name["b" if restarted == "a" else "a"]
        other.mesh.want(restarted, TASK)
        await until(lambda: old.heard and other.heard)
        new = End(mesh(restarted))
        try:
            new.mesh.set_address(other.mesh.node_id, other.address)
            new.mesh.want(other.mesh.node_id, TASK)
            await until(lambda: new.heard)
            assert other.heard[:3] == [
                ("up", restarted),
                ("down", restarted, transcribed()),
                ("up", restarted),
            ]
            new.mesh.send(other.mesh.node_id, TASK, b"I am new")
            await until(lambda: other.frames == [(restarted, b"I am new")])
        finally:
            await new.mesh.close()


async def test_a_half_open_connection_does_not_block_a_reconnect() -> None:
    """`a` dialled and considers the connection up. `b`, which has the larger ID, lost it without `a` noticing."""
    async with ends("a", "b", settings=quick(task=quick().task)) as (a, b):
        a.mesh.want("b", TASK)
        await until(lambda: a.heard and b.heard)
        zombie = b.mesh._pairs["a", TASK].link
        zombie.close = lambda reason: None  # type: ignore[method-assign]  # stays open
        zombie._socket.abort = lambda: None  # type: ignore[method-assign]
        b.mesh._table.down(zombie, "lost")
        b.mesh.want("a", TASK)
        await until(lambda: len(b.heard) == 3)
        assert a.heard[1] == ("down", "b", transcribed())
        del zombie.close, zombie._socket.abort


async def test_an_unresponsive_peer_is_considered_down() -> None:
    """The connection stays open but is not read, as if a cable had been cut."""
    async with ends("a", "b") as (a, b):
        a.mesh.want("b", TASK)
        await until(lambda: a.heard and b.heard)
        deaf = b.mesh._pairs["a", TASK].link
        deaf._on_message = lambda message: None  # type: ignore[method-assign]
        deaf.tick = lambda now: None  # type: ignore[method-assign]
        await until(lambda: len(a.heard) >= 2, timeout_s=5)
        assert a.heard[1][:2] == ("down", "b")
        assert a.heard[1][2] == transcribed("0")


async def test_an_idle_connection_stays_up_and_measures_its_round_trip_time() -> None:
    async with ends("a", "b") as (a, b):
        a.mesh.want("b", TASK)
        await until(lambda: a.heard and a.status("b").rtt_s and b.status("a").rtt_s)
        await asyncio.sleep(0.7)  # more than twice the liveness timeout
        assert (a.heard, b.heard) == ([("up", "b")], [("up", "a")])
        assert 0 < a.status("b").rtt_s < 0.1


async def test_a_peer_whose_address_changes_is_dialled_there() -> None:
    async with ends("a", "b") as (a, b):
        a.mesh.set_address("b", "127.0.0.1:1")
        a.mesh.want("b", TASK)
        await until(lambda: a.mesh.stats().dials_failed > 3)
        a.mesh.set_address("b", b.address)
        await until(lambda: a.heard == [("up", "b")])
        a.mesh.set_address("b", "127.0.0.1:1")  # a working connection is not dropped
        await asyncio.sleep(0.5)
        assert a.heard == [("up", "b")]
        moved = End(mesh("b"))
        try:
            a.mesh.set_address("b", f"127.0.0.1:{await moved.mesh.listen('127.0.0.1', 0)}")
            await b.mesh.close()
            await until(lambda: moved.heard == [("up", "a")])
        finally:
            await moved.mesh.close()


async def test_a_forgotten_peer_is_dialled_no_more() -> None:
    async with ends("a", "b") as (a, b):
        a.mesh.want("b", TASK)
        await until(lambda: a.heard)
        a.mesh.forget("b")
        await b.mesh.close()
        await until(lambda: len(a.heard) == 2)
        assert a.mesh.links() == []


async def test_redials_back_off_with_jitter_up_to_the_ceiling() -> None:
    node = mesh("a", settings=quick(redial_s=0.05, redial_max_s=1.0))
    for failures, ceiling_s in [(1, 0.05), (2, 0.1), (5, 0.8), (6, 1.0), (1000, 1.0)]:
        delays = [node._dialler._backoff_s(failures) for _ in range(300)]
        assert 0.9 * ceiling_s < max(delays) <= ceiling_s
        assert min(delays) < 0.1 * ceiling_s
    await node.close()


async def test_both_sides_agree_after_repeated_disconnects() -> None:
    """Connections are cut at random on either side.

    Afterwards, both ends of each pair have the same connection, and the handlers saw alternating up and down events.
    """
    rng = random.Random(20)
    async with ends("a", "b", "c") as made:
        for end in made:
            for other in made:
                end.mesh.want(other.mesh.node_id, TASK)
        for _ in range(60):
            end = rng.choice(made)
            links = [pair.link for pair in end.mesh._pairs.values() if pair.link]
            if links:
                link = rng.choice(links)
                link._socket.abort() if rng.random() < 0.5 else end.mesh._table.down(link, "cut")
            await asyncio.sleep(rng.random() * 0.01)
        by_id = {end.mesh.node_id: end for end in made}

        def names(end: End) -> dict[str, str]:
            return {pair.peer: pair.link.name for pair in end.mesh._pairs.values() if pair.link}

        def alike() -> bool:
            return all(
                len(names(end)) == 2
                and all(names(by_id[peer]).get(end.mesh.node_id) == name for peer, name in names(end).items())
                for end in made
            )

        await until(alike)
        for end in made:
            for peer in by_id:
                heard = [each[0] for each in end.heard if each[1] == peer]
                assert heard == ["up" if number % 2 == 0 else "down" for number in range(len(heard))]


async def test_a_background_task_error_is_raised_by_wait_failed() -> None:
    async def fail() -> None:
        raise ZeroDivisionError

    async with ends("a") as (a,):
        a.mesh._tasks.spawn(fail(), "a fault")
        with pytest.raises(ZeroDivisionError):
            await asyncio.wait_for(a.mesh.wait_failed(), 5)


# ---- Rejections --------------------------------------------------------------------------------------------


async def last_error(a: End, b: End) -> str:
    """Make `a` dial `b`, and return the error that `a` reports."""
    a.mesh.set_address("b", b.address)
    a.mesh.want("b", TASK)
    await until(lambda: a.mesh.stats().dials_failed >= 1)
    assert not a.heard
    return a.status("b").last_error


@contextlib.asynccontextmanager
async def strangers(a: Mesh, b: Mesh):
    made = End(a), End(b)
    try:
        for end in made:
            end.address = f"127.0.0.1:{await end.mesh.listen('127.0.0.1', 0)}"
        yield made
    finally:
        for end in made:
            await end.mesh.close()


async def test_another_node_at_the_address_is_named(tls: bool) -> None:
    async with strangers(mesh("a", tls=tls), mesh("c", tls=tls)) as (a, c):
        assert await last_error(a, c) == transcribed("c", c.address, "b")


async def test_a_node_of_another_cluster_is_refused() -> None:
    async with strangers(mesh("a"), mesh("b", cluster_id="other")) as (a, b):
        assert await last_error(a, b) == transcribed("b", b.address, "other", CLUSTER)
        assert b.mesh.stats().hellos_refused == 1


async def test_with_tls_another_cluster_is_known_by_its_certificate() -> None:
    async with strangers(mesh("a", tls=True), mesh("b", tls=True, cluster_id="other")) as (a, b):
        assert await last_error(a, b) == transcribed(b.address)


async def silent_connection_is_closed() -> None:
    made = mesh("a", tls=True, settings=PeerSettings(handshake_timeout_s=0.1))
    port = await made.listen("127.0.0.1", 0)
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        async with asyncio.timeout(5):
            with contextlib.suppress(ConnectionResetError):
                assert await reader.read() == b""
        writer.close()
    finally:
        await made.close()


async def test_a_connection_that_says_nothing_is_closed() -> None:
    await silent_connection_is_closed()


def test_a_connection_that_says_nothing_is_closed_under_uvloop() -> None:
    uvloop.run(silent_connection_is_closed())


@pytest.mark.parametrize("theirs", [(3, 4), (0, 0)], ids=["we are older", "they are older"])
async def test_an_incompatible_protocol_is_rejected_and_the_older_side_is_named(
    theirs: tuple[int, int],
) -> None:
    settings = quick(protocol_min=theirs[0], protocol_max=theirs[1])
    async with strangers(
        mesh("a", settings=quick(protocol_min=1, protocol_max=2)), mesh("b", settings=settings)
    ) as (
        a,
        b,
    ):
        assert await last_error(a, b) == transcribed(b.address, f"{theirs[0]}..{theirs[1]}", "1..2")


async def test_a_node_from_before_the_last_release_is_refused_in_both_directions(caplog) -> None:
    async with strangers(mesh("new"), mesh("old", version="0.22.0")) as (new, old):
        for dialler, other in ((old, new), (new, old)):
            dialler.mesh.set_address(other.mesh.node_id, other.address)
            dialler.mesh.want(other.mesh.node_id, TASK)
            error = await until(lambda: dialler.status(other.mesh.node_id).last_error)  # noqa: B023
            assert (
                "node old runs version 0.22.0, and a rolling upgrade works only from 0.23.0: stop all"
                in error
            )
        assert not new.heard
    assert {record.peer for record in caplog.records if record.event == "links.refused_by"} == {"new", "old"}


async def test_overlapping_protocol_ranges_connect() -> None:
    newer = mesh("b", settings=quick(protocol_min=1, protocol_max=3), version="0.23.0")
    async with strangers(mesh("a"), newer) as (a, b):
        a.mesh.set_address("b", b.address)
        a.mesh.want("b", TASK)
        await until(lambda: a.heard and b.heard)


async def test_a_clone_of_this_node_is_detected() -> None:
    async with strangers(mesh("a"), mesh("a")) as (a, copy):
        a.mesh.set_address("b", copy.address)
        a.mesh.want("b", TASK)
        await until(lambda: a.mesh.stats().dials_failed)
        assert a.status("b").last_error == transcribed(copy.address, "b")


async def test_a_dialler_with_the_certificate_of_another_node_is_rejected() -> None:
    server, client = contexts("m")  # m's certificate, a's name
    liar = Mesh(
        node_id="a", cluster_id=CLUSTER, version="1.0", server_tls=server, client_tls=client, settings=quick()
    )
    async with strangers(liar, mesh("b", tls=True)) as (a, b):
        assert await last_error(a, b) == (transcribed("b", b.address, "m"))


async def test_a_server_whose_id_differs_from_its_certificate_is_rejected() -> None:
    server, client = contexts("m")
    liar = Mesh(
        node_id="b", cluster_id=CLUSTER, version="1.0", server_tls=server, client_tls=client, settings=quick()
    )
    async with strangers(mesh("a", tls=True), liar) as (a, b):
        assert await last_error(a, b) == transcribed("m", b.address, "b")
        assert b.heard == []


async def test_a_caller_without_a_certificate_is_rejected() -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    async with ends("b", tls=True) as (b,), aiohttp.ClientSession() as session:
        with pytest.raises(aiohttp.WSServerHandshakeError) as caught:
            await session.ws_connect(f"https://{b.address}/cluster/link", ssl=context)
        assert caught.value.status == 403


async def test_a_removed_node_is_disconnected_and_cannot_reconnect(tls: bool) -> None:
    async with ends("a", "b", tls=tls) as (a, b):
        a.mesh.want("b", TASK)
        b.mesh.want("a", TASK)
        await until(lambda: a.heard and b.heard)
        b.mesh.refuse("a")
        assert b.heard[1:] == [("down", "a", transcribed())]
        await until(lambda: b.address in a.status("b").last_error)
        assert a.status("b").last_error == (transcribed(b.address))
        assert not b.mesh.is_up("a", TASK)
        assert a.mesh.is_refused_by("b")


async def test_connections_are_renewed_without_a_gap_and_untrusted_ones_are_closed() -> None:
    async with ends("a", "b", tls=True, settings=quick(renewal_s=0.3)) as (a, b):
        a.mesh.want("b", TrafficClass.TASK)
        await until(lambda: a.mesh.is_up("b", a.cls) and b.mesh.is_up("a", b.cls))
        first = a.mesh._pairs["b", a.cls].link
        a.mesh.renew_links(lambda certificate: True)
        await until(lambda: a.mesh._pairs["b", a.cls].link is not first and len(a.heard) >= 3, timeout_s=5)
        assert a.heard[:3] == [("up", "b"), a.heard[1], ("up", "b")]
        assert b.received("a") == []
        assert a.mesh.send("b", a.cls, b"by the new one")
        await until(lambda: b.received("a"))
        before = len(b.heard)
        b.mesh.renew_links(lambda certificate: False)  # the dialler has no trusted certificate
        assert (await until(lambda: b.heard[before:]))[0] == ("down", "a", transcribed())


async def test_a_disconnect_before_the_handshake_logs_no_error(
    caplog: pytest.LogCaptureFixture,
) -> None:
    upgrade = (
        b"GET /cluster/link HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
        b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    )
    async with ends("a") as (a,):
        host, _, port = a.address.rpartition(":")
        for _ in range(20):
            with socket.create_connection((host, int(port))) as caller:
                caller.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                caller.sendall(upgrade)
            await asyncio.sleep(0.002)
    assert [record for record in caplog.records if record.levelno >= logging.ERROR] == []


# ---- Invalid input from the network ------------------------------------------------------------------------


@contextlib.asynccontextmanager
async def raw(address: str):
    """Open a raw websocket to the cluster port."""
    async with (
        aiohttp.ClientSession(ws_response_class=DialledSocket) as session,
        session.ws_connect(f"http://{address}/cluster/link") as websocket,
    ):
        yield websocket


def hello(**changes: object) -> bytes:
    message = PeerHello(1, 1, CLUSTER, "x", "1", "task", "b", "instance", "link")
    return wire.encode_struct(wire.HELLO, msgspec.structs.replace(message, **changes))


@pytest.mark.parametrize(
    "first",
    [
        b"",
        b"\x00",
        b"\x01",
        b"\x01\xc1",
        b"\x01" + msgspec.msgpack.encode({"a": 1}),
        wire.encode_struct(wire.FRAMES, PeerHello(1, 1, CLUSTER, "x", "1", "task", "b", "i", "l")),
        hello(node_id=""),
        hello(node_id="x" * 65),
        hello(link=""),
        hello(version="v" * 300),
        b"\x01" + b"\x92" * 5000,
    ],
)
async def test_garbage_instead_of_a_hello_is_closed_and_counted(first: bytes) -> None:
    async with ends("b") as (b,), raw(b.address) as websocket:
        await websocket.send_bytes(first)
        assert (await websocket.receive()).type in (aiohttp.WSMsgType.CLOSE, aiohttp.WSMsgType.CLOSED)
        assert b.mesh.stats().hellos_malformed == 1
        assert b.mesh.links() == []


async def test_silence_instead_of_a_hello_is_closed() -> None:
    async with ends("b", settings=quick(hello_timeout_s=0.05)) as (b,), raw(b.address) as websocket:
        assert (await websocket.receive()).type in (aiohttp.WSMsgType.CLOSE, aiohttp.WSMsgType.CLOSED)
        assert b.mesh.stats().hellos_malformed == 1


async def test_an_unknown_class_is_refused() -> None:
    async with ends("b") as (b,), raw(b.address) as websocket:
        await websocket.send_bytes(hello(cls="payload"))
        answer = (await websocket.receive()).data
        assert answer[0] == wire.REFUSAL
        assert decode_refusal(answer[1:]).text == transcribed()


async def test_unknown_kinds_of_messages_are_counted_and_ignored() -> None:
    async with ends("b") as (b,), raw(b.address) as websocket:
        await websocket.send_bytes(hello())
        for message in (b"\x63from the future", b"", wire.encode_pong(wire.encode_ping(9)), b"\x08"):
            await websocket.send_bytes(message)
        await websocket.send_str("text")
        await websocket.send_bytes(wire.encode_frames([b"after"]))
        await until(lambda: b.frames == [("x", b"after")])
        assert b.status("x").unknown_messages == 2


@pytest.mark.parametrize(
    "message",
    [
        b"\x04\xc1",
        b"\x04\x93\xc4",
        b"\x04" + msgspec.msgpack.encode(["text"]),
        b"\x04" + b"\x91" * 3000,
        b"\x04",
    ],
)
async def test_malformed_frames_close_the_connection(message: bytes) -> None:
    async with ends("b") as (b,), raw(b.address) as websocket:
        await websocket.send_bytes(hello())
        await until(lambda: b.heard)
        await websocket.send_bytes(message)
        await until(lambda: len(b.heard) == 2)
        assert b.heard[1][2] == transcribed()
        assert b.frames == []


async def test_pieces_over_the_frame_limit_close_the_connection() -> None:
    async with ends("b") as (b,), raw(b.address) as websocket:
        await websocket.send_bytes(hello())
        for _ in range(5):
            await websocket.send_bytes(bytes((wire.PIECE,)) + bytes(256 * 1024))
        await until(lambda: len(b.heard) == 2)
        assert b.heard[1][2] == transcribed("1048576")


async def test_a_message_over_the_websocket_limit_closes_the_connection() -> None:
    async with ends("b") as (b,), raw(b.address) as websocket:
        await websocket.send_bytes(hello())
        await websocket.send_bytes(bytes((wire.PIECE,)) + bytes(1 << 20))
        await until(lambda: len(b.heard) == 2)


async def test_dialling_a_non_cluster_port_is_reported() -> None:
    app = web.Application()
    runner = web.AppRunner(app)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    try:
        async with ends("a") as (a,):
            a.mesh.set_address("b", f"127.0.0.1:{site.port}")
            a.mesh.want("b", TASK)
            await until(lambda: a.mesh.stats().dials_failed)
            assert a.status("b").last_error == transcribed("127.0.0.1", site.port, "404")
            a.mesh.set_address("b", "not an address")
            await until(lambda: "not an address" in a.status("b").last_error)
    finally:
        await runner.cleanup()


# ---- the port ---------------------------------------------------------------------------------------------------


async def test_added_routes_are_served_and_know_their_caller(tls: bool) -> None:
    async def who(request: web.Request) -> web.Response:
        return web.Response(text=str(b.caller_id(request)))

    b = mesh("b", tls=tls)
    b.add_route("POST", "/cluster/who", who)
    async with strangers(mesh("a", tls=tls), b) as (a, end):
        answer = await a.mesh.client.post(end.address, "/cluster/who", b"", answer_bytes_max=10)
        assert answer == (b"a" if tls else b"None")
        with pytest.raises(Unavailable, check=transcribed("0")):
            await a.mesh.client.post(end.address, "/cluster/who", b"", answer_bytes_max=0)
        with pytest.raises(Unavailable, match="404"):
            await a.mesh.client.post(end.address, "/cluster/nothing", b"", answer_bytes_max=10)
        b.refuse("a")
        if tls:
            with pytest.raises(Unavailable, match="403"):
                await a.mesh.client.post(end.address, "/cluster/who", b"", answer_bytes_max=10)


@pytest.mark.parametrize(("method", "path"), [("POST", "/cluster/who"), ("GET", "/cluster/link")])
async def test_a_keep_alive_connection_is_untrusted_once_its_ca_is_replaced(method, path, caplog) -> None:
    caplog.set_level(logging.INFO)

    async def who(request: web.Request) -> web.Response:
        return web.Response(text=str(b.caller_id(request)))

    b = mesh("b", tls=True)
    b.add_route("POST", "/cluster/who", who)
    async with strangers(mesh("a", tls=True), b) as (a, end):
        host, port = end.address.split(":")
        reader, writer = await asyncio.open_connection(host, port, ssl=a.mesh.client._tls)
        writer.write(b"POST /cluster/who HTTP/1.1\r\nHost: b\r\n\r\n")
        await reader.readuntil(b"\r\n\r\na")
        b.renew_links(lambda certificate: False)
        writer.write(f"{method} {path} HTTP/1.1\r\nHost: b\r\n\r\n".encode())
        assert await reader.read(100) == b""
        writer.close()
    assert [line.peer for line in caplog.records if getattr(line, "event", "") == "links.untrusted"] == ["a"]


async def test_connections_survive_a_restart_of_the_listener() -> None:
    async with ends("a", "b", "c") as (a, b, c):
        a.mesh.want("b", TASK)
        await until(lambda: a.heard)
        await b.mesh.stop_listening()
        c.mesh.want("b", TASK)
        assert await refused_dial(c, "b") == transcribed(b.address)
        a.mesh.send("b", TASK, b"still here")
        await until(lambda: b.frames)
        c.mesh.set_address("b", f"127.0.0.1:{await b.mesh.listen('127.0.0.1', 0)}")
        await until(lambda: c.heard == [("up", "b")])
        assert a.heard == [("up", "b")]


async def test_a_port_in_use_is_an_oserror_and_another_can_be_bound() -> None:
    async with ends("a") as (a,):
        other = mesh("b")
        with pytest.raises(OSError, match="address"):
            await other.listen("127.0.0.1", int(a.address.rpartition(":")[2]))
        assert await other.listen("127.0.0.1", 0)
        await other.close()


def test_a_mesh_with_one_context_only_is_refused() -> None:
    server, _ = contexts("a")
    with pytest.raises(ValueError, check=transcribed()):
        Mesh(node_id="a", cluster_id="", version="", server_tls=server, client_tls=None)
