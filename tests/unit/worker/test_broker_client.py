"""Tests how a runner batches the secret requests of async steps."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from node.supervision.framing import FrameSplitter
from node.worker.messages import FromRunner, FromWorn, ToResponse, ToStop
from node.worker.runtime.attempts import RunnerOutbox
from node.worker.runtime.broker_client import BrokerRequestFailed, SecretWaitInterrupted


@pytest.fixture
def sockets() -> Iterator[tuple[socket.socket, socket.socket]]:
    """Provide the runner's end and the node's end. Each `recv` returns the data of one system call."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, theirs:
        theirs.setblocking(False)
        yield ours, theirs


def received(node: socket.socket) -> list[Any]:
    bodies = FrameSplitter(4096).feed(node.recv(4096))
    return [msgspec.msgpack.decode(body, type=FromRunner) for body in bodies]


async def test_the_requests_of_one_iteration_are_sent_together_and_answered_separately(sockets):
    client = RunnerOutbox(sockets[0]).broker_client
    found, refused, abandoned, stopped = (client.await_secret(each, "step", "KEY") for each in (1, 2, 3, 4))
    await asyncio.sleep(0)
    numbers = {each.ticket: each.number for each in received(sockets[1])}
    assert list(numbers) == [1, 2, 3, 4]

    abandoned.cancel()
    client.on_response(ToResponse(numbers[3], "unused"))
    client.on_response(ToResponse(numbers[2], "not allowed", "step_refused"))
    client.interrupt_secret_waits(ToStop(4, "cancelled", "the execution was cancelled"))
    client.on_response(ToResponse(numbers[4], "too late"))
    client.on_response(ToResponse(numbers[1], "value"))
    client.wake_loops()

    assert await found == "value"
    with pytest.raises(BrokerRequestFailed, match="not allowed"):
        await refused
    with pytest.raises(SecretWaitInterrupted):
        await stopped


async def test_a_later_message_does_not_overtake_a_request(sockets):
    outbox = RunnerOutbox(sockets[0])
    outbox.broker_client.await_secret(1, "step", "KEY")
    outbox.send(FromWorn())
    assert [type(each).__name__ for each in received(sockets[1])] == ["FromBrokerRequest", "FromWorn"]
    await asyncio.sleep(0)
    with pytest.raises(BlockingIOError):
        received(sockets[1])
