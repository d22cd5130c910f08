"""Tests how `doctor --chaos` detects lost, duplicated and reordered work, and how it partitions the network."""

from __future__ import annotations

import asyncio
import os
import socket

import pytest

from cli.server.chaos.load import (
    RegisterOperation,
    RequestedExecution,
    check_executions,
    linearizability_violation,
    recovery_time_s,
    slowest_s,
)
from cli.server.chaos.network import ChaosNetwork
from tests.transcripts import Transcribed, transcribed


def test_each_kind_of_loss_is_named() -> None:
    starts = [
        RequestedExecution(0.0, 1.0, "fine", "completed"),
        RequestedExecution(0.0, 1.0, "doubt", "failed"),
        RequestedExecution(0.0, 1.0, "twice", "completed"),
        RequestedExecution(0.0, 1.0, "nothing", "completed"),
        RequestedExecution(0.0, 0.0, "gone", ""),
        RequestedExecution(0.0),  # never accepted, so it need not run
    ]
    found = check_executions(starts, ["fine:effect", "doubt:effect", "twice:effect", "twice:effect"])
    assert (found.accepted, found.completed, found.in_doubt) == (5, 3, 1)
    assert (found.lost, found.doubled, found.missing) == (("gone",), ("twice:effect",), ("nothing",))


@pytest.mark.parametrize(
    ("operations", "words"),
    [
        ([(0, 1, 5, True), (2, 3, 5, False), (4, 5, 6, True)], ""),
        ([(0, 9, 6, True), (1, 2, 5, False), (3, 4, 6, False)], ""),  # concurrent
        ([(0, 1, 5, True), (2, 3, 4, False)], transcribed("4", "5")),
        ([(0, 1, 5, True), (2, 3, 5, True)], transcribed("5")),
        ([(0, 1, 5, False), (2, 3, 5, True)], transcribed("5")),
        ([(0, 1, 7, True), (0, 1, 6, True), (2, 3, 6, False)], transcribed("6", "7")),
    ],
)
def test_responses_that_fit_no_serial_order_are_detected(
    operations: list[tuple[float, float, int, bool]], words: Transcribed | str
) -> None:
    found = linearizability_violation([RegisterOperation(*operation) for operation in operations])
    assert found == words


def test_an_outage_lasts_until_work_requested_during_it_completes() -> None:
    starts = [
        RequestedExecution(0.9, 1.5, "a", "completed"),
        RequestedExecution(1.1, 3.0, "b", "completed"),
        RequestedExecution(1.2, 2.5, "c", "completed"),
    ]
    assert recovery_time_s(starts, 1.0) == 1.5
    assert recovery_time_s(starts, 1.2) == pytest.approx(1.3)
    assert recovery_time_s(starts, 2.0) is None
    assert slowest_s(starts, 1.0, 2.0) == pytest.approx(1.9)


def free_port() -> int:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        port: int = taken.getsockname()[1]
    return port


async def test_a_partition_blocks_all_traffic_until_it_is_healed() -> None:
    """Both nodes are in this process. TCP connections are attributed to `a`, and UDP packets by their port."""
    ports = {"a": free_port(), "b": free_port()}
    network = ChaosNetwork([("a", ports["a"], os.getpid), ("b", ports["b"], lambda: None)])
    loop = asyncio.get_running_loop()

    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(100):
            writer.write(data)
        writer.close()

    server = await asyncio.start_server(echo, "127.0.0.1", ports["b"])
    await network.open()
    face = network.proxies["b"].host
    with (
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as a,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as b,
    ):
        for node, name in ((a, "a"), (b, "b")):
            node.setblocking(False)
            node.bind(("127.0.0.1", ports[name]))
        reader, writer = await asyncio.open_connection(face, ports["b"])
        writer.write(b"one")
        assert await reader.read(100) == b"one"
        await loop.sock_sendto(a, b"hello", (face, ports["b"]))
        data, sender = await loop.sock_recvfrom(b, 100)
        assert (data, sender) == (b"hello", (network.proxies["a"].host, ports["a"]))

        network.isolate("a")
        writer.write(b"two")
        await loop.sock_sendto(a, b"lost", (face, ports["b"]))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                await reader.read(100)
        network.heal()
        assert await reader.read(100) == b""  # closed, and the blocked data is lost
        await loop.sock_sendto(a, b"again", (face, ports["b"]))
        data, _ = await loop.sock_recvfrom(b, 100)
        assert data == b"again"
        writer.close()
        await writer.wait_closed()
    await network.close()
    server.close()
    await server.wait_closed()
