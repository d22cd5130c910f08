"""Tests the dial timeouts for slow nodes and for unreachable nodes."""

from __future__ import annotations

import asyncio
import socket
from contextlib import ExitStack

import pytest
import uvloop

from node.peers import TrafficClass
from tests.transcripts import transcribed
from tests.unit.peers.rig import ends, quick
from tests.waiting import until

TASK = TrafficClass.TASK


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_node_slower_than_the_first_dial_timeout_still_connects(run) -> None:
    async def work() -> None:
        async with ends("a", "b", tls=True, settings=quick(dial_timeout_s=0.2)) as (a, b):
            greet = b.mesh._acceptor._greet

            async def slowly(*arguments):
                await asyncio.sleep(0.5)
                return await greet(*arguments)

            b.mesh._acceptor._greet = slowly
            a.mesh.want("b", TASK)
            await until(lambda: a.heard)
            assert a.heard[0] == ("up", "b")

    run(work())


async def test_a_host_that_accepts_no_connection_is_redialled_with_the_short_timeout() -> None:
    """The short timeout restores the connection soon after a partition heals."""
    with ExitStack() as stack:
        full = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        stack.enter_context(socket.create_connection(full.getsockname()))
        async with ends("a", settings=quick(dial_timeout_s=0.1, dial_busy_timeout_s=60.0)) as (a,):
            a.mesh.set_address("b", f"127.0.0.1:{full.getsockname()[1]}")
            a.mesh.want("b", TASK)
            await until(lambda: a.status("b").dials >= 4)
            assert a.status("b").last_error == transcribed("0.1 s")


async def test_a_host_that_accepts_and_stays_silent_gets_the_longer_timeout() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        async with ends("a", settings=quick(dial_timeout_s=0.1, dial_busy_timeout_s=0.3)) as (a,):
            a.mesh.set_address("b", f"127.0.0.1:{silent.getsockname()[1]}")
            a.mesh.want("b", TASK)
            await until(lambda: a.status("b").dials >= 3)
            assert a.status("b").last_error == transcribed("0.3 s")


async def test_a_new_address_does_not_wait_for_the_long_dial_of_the_old_one() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        async with ends("a", "b", settings=quick(dial_timeout_s=0.3, dial_busy_timeout_s=600.0)) as (a, _):
            moved_to = a.mesh.address_of("b")
            a.mesh.set_address("b", f"127.0.0.1:{silent.getsockname()[1]}")
            a.mesh.want("b", TASK)
            await until(lambda: a.status("b").dials >= 2)
            a.mesh.set_address("b", moved_to)
            await until(lambda: a.heard)
            assert a.heard[0] == ("up", "b")
