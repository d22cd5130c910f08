"""Tests that a connection through the egress proxy behaves like a direct one, and ends with its attempt."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import struct
from collections.abc import AsyncIterator

import pytest

from node.worker.connections import relay
from tests.support.rigs.egress_proxy_rig import (
    EgressProxyRig,
    Streams,
    on_a_nodes_loop,
    permit,
    running_egress_proxy,
)
from tests.waiting import until

MIB = 1024 * 1024


@contextlib.asynccontextmanager
async def connected() -> AsyncIterator[tuple[EgressProxyRig, Streams, Streams]]:
    """Yield the rig, the step's end of a connection, and the server's end."""
    async with running_egress_proxy(permit('Host::"bank.test:PORT"')) as rig:
        rig.visit("pay")
        yield rig, await rig.connect("bank.test"), await rig.arrived.get()


def reset(writer: asyncio.StreamWriter) -> None:
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()


async def fill(writer: asyncio.StreamWriter) -> int:
    """Write until the socket applies backpressure, and return the number of bytes written."""
    written = 0
    while not writer.transport.get_write_buffer_size():
        assert written < 100 * MIB, "somebody keeps it all"
        writer.write(bytes(MIB))
        written += MIB
        for _ in range(200):
            await asyncio.sleep(0)
    return written


@on_a_nodes_loop
async def test_a_server_may_speak_first() -> None:
    async with connected() as (_, (step_reads, _), (_, server)):
        server.write(b"220 ready\r\n")
        assert await step_reads.readline() == b"220 ready\r\n"


@pytest.mark.parametrize("first", [0, 1])
@on_a_nodes_loop
async def test_a_half_closed_connection_still_carries_data_the_other_way(first: int) -> None:
    async with connected() as (rig, *ends):
        (one_reads, one), (other_reads, other) = ends[first], ends[1 - first]
        data = os.urandom(3 * MIB)
        one.write(data)
        one.write_eof()
        assert await other_reads.read() == data
        other.write(data[::-1])
        other.close()
        assert await one_reads.read() == data[::-1]
        await until(lambda: not rig.passage.open_connections)


@pytest.mark.parametrize("first", [0, 1])
@on_a_nodes_loop
async def test_a_slow_reader_applies_backpressure_to_the_sender(first: int) -> None:
    async with connected() as (_, *ends):
        (_, one), (other_reads, _) = ends[first], ends[1 - first]
        written = await fill(one)
        one.write_eof()
        assert len(await other_reads.read()) == written


@on_a_nodes_loop
async def test_a_download_that_the_server_breaks_off_does_not_look_whole() -> None:
    async with connected() as (rig, (step_reads, _), (_, server)):
        server.write(b"half")
        assert await step_reads.readexactly(4) == b"half"
        reset(server)
        with pytest.raises(ConnectionResetError):
            await step_reads.read()
        await until(lambda: not rig.passage.open_connections)


@on_a_nodes_loop
async def test_a_step_that_closes_without_reading_loses_nothing_that_it_sent() -> None:
    async with connected() as (_, (_, step), (server_reads, _)):
        step.write(b"first")
        assert await server_reads.readexactly(5) == b"first"
        os.write(step.get_extra_info("socket").fileno(), b"last")
        reset(step)
        assert await server_reads.read() == b"last"


@on_a_nodes_loop
async def test_data_in_flight_when_the_attempt_ends_is_delivered_before_eof(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    looked, look = asyncio.Event(), relay.ConnectionRelay._check_drained
    monkeypatch.setattr(relay.ConnectionRelay, "_check_drained", lambda self: (look(self), looked.set()))
    async with connected() as (rig, (step_reads, step), (server_reads, server)):
        written = await fill(step)
        rig.end(rig.visits[0])
        server.write(b"too late")
        assert await step_reads.read() == b""
        await looked.wait()  # the server is slow
        assert len(await server_reads.read()) == written


@on_a_nodes_loop
async def test_a_stalled_server_cannot_keep_a_connection_open_after_the_attempt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(relay, "linger_s", 0.01)
    async with connected() as (rig, (_, step), _):
        await fill(step)
        rig.end(rig.visits[0])
        await until(lambda: not rig.passage.open_connections)


@on_a_nodes_loop
async def test_an_aborted_download_is_not_read_further(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(relay, "linger_s", 1000.0)
    async with connected() as (rig, (_, step), (_, server)):
        await fill(server)
        reset(step)
        server.write(bytes(4 * MIB))
        await until(lambda: not rig.passage.open_connections)


async def send_last_to_a_slow_server(rig: EgressProxyRig, step: Streams, server: Streams) -> int:
    """Close the step's end while the relay still buffers its data, and return the number of bytes sent.

    The server has sent EOF and is not reading.
    """
    [open_one] = rig.passage._open
    inner, outer = open_one._inner, open_one._outer
    server[1].write_eof()
    server[1].transport.pause_reading()
    assert await step[0].read() == b""
    sent = 0
    while not outer.transport.get_write_buffer_size():
        step[1].write(bytes(16 * 1024))
        sent += 16 * 1024
        await until(lambda sent=sent: open_one._sent_bytes >= sent, every_s=0)
    step[1].close()
    await until(lambda: inner.transport is None)
    return sent


@on_a_nodes_loop
async def test_there_is_no_linger_timeout_while_the_attempt_runs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(relay, "linger_s", 0.0)
    async with connected() as (rig, step, server):
        sent = await send_last_to_a_slow_server(rig, step, server)
        server[1].transport.resume_reading()
        assert len(await server[0].read()) == sent


@on_a_nodes_loop
async def test_an_upload_that_is_cut_off_after_its_attempt_does_not_look_whole(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(relay, "linger_s", 0.0)
    async with connected() as (rig, step, server):
        await send_last_to_a_slow_server(rig, step, server)
        rig.end(rig.visits[0])
        await until(lambda: not rig.passage.open_connections)
        server[1].transport.resume_reading()
        with pytest.raises(ConnectionResetError):
            await server[0].read()
