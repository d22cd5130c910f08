"""Tests peer connections between processes, with TLS and uvloop: `kill -9`, SIGSTOP, and a peer that does not read."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import signal
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from node.errors import OutcomeUnknown
from node.peers import PeerRpc, TrafficClass
from tests.transcripts import transcribed
from tests.unit.peers.rig import End, identity_of, identity_to_json, mesh
from tests.waiting import until


class Remote:
    """A process that runs `mesh_process.py`."""

    def __init__(self, node_id: str, process: Process) -> None:
        self.node_id = node_id
        self.process = process
        self.events: list[dict[str, Any]] = []
        self.address = ""
        self._reading = asyncio.create_task(self._read())

    async def _read(self) -> None:
        assert self.process.stdout is not None
        while line := await self.process.stdout.readline():
            self.events.append(json.loads(line))

    def tell(self, **command: object) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(command).encode() + b"\n")

    async def event(
        self, matches: Callable[[dict[str, Any]], object], timeout_s: float = 10.0
    ) -> dict[str, Any]:
        """Wait for the first matching event, which may already have arrived."""
        await until(lambda: any(matches(each) for each in self.events), timeout_s=timeout_s)
        return next(each for each in self.events if matches(each))

    async def end(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            self.process.send_signal(signal.SIGCONT)
            self.process.kill()
        await self.process.wait()
        await self._reading


@contextlib.asynccontextmanager
async def remotes(*node_ids: str) -> AsyncIterator[list[Remote]]:
    made: list[Remote] = []
    try:
        for node_id in node_ids:
            process = await asyncio.create_subprocess_exec(
                sys.executable, "-m", "tests.process.membership.mesh_process", stdin=PIPE, stdout=PIPE
            )
            made.append(Remote(node_id, process))
        for each in made:
            each.tell(identity=identity_to_json(identity_of(each.node_id)))
        for each in made:
            listening = await each.event(lambda event: "listening" in event, 20.0)
            each.address = f"127.0.0.1:{listening['listening']}"
        yield made
    finally:
        for each in made:
            await each.end()


def link(one: Remote, other: Remote) -> None:
    """Make both processes connect to each other."""
    one.tell(peer=other.node_id, address=other.address)
    other.tell(peer=one.node_id, address=one.address)


async def test_frames_between_processes_arrive_all_and_in_order() -> None:
    async with remotes("a", "b", "c") as (a, b, c):
        link(a, b)
        link(b, c)
        for one, other in ((a, b), (b, a), (b, c), (c, b)):
            await one.event(lambda event, other=other: event.get("up") == other.node_id)
        a.tell(send="b", count=20_000, size=100)
        c.tell(send="b", count=300, size=500_000)
        await a.event(lambda event: "sent" in event)
        await c.event(lambda event: "sent" in event, 30.0)

        def all_there(event: dict[str, Any]) -> bool:
            return event.get("received") == {"a": 20_000, "c": 300}

        def has_received_all() -> bool:
            b.tell(status=1)
            return any(map(all_there, b.events))

        await until(has_received_all, every_s=0.05)
        status = await b.event(all_there)
        assert (status["ordered"], status["failed"]) == (True, 0)
        assert not any("down" in event for each in (a, b, c) for event in each.events)


async def test_a_killed_peer_is_down_immediately_and_reconnects_after_a_restart() -> None:
    async with remotes("a", "b") as (a, b):
        link(a, b)
        await a.event(lambda event: event.get("up") == "b")
        loop = asyncio.get_running_loop()
        killed_at = loop.time()
        b.process.kill()
        await a.event(lambda event: event.get("down") == "b")
        assert loop.time() - killed_at < 0.2  # pings alone would need 0.3 s
        async with remotes("b") as (again,):
            a.events.clear()
            a.tell(peer="b", address=again.address)
            await a.event(lambda event: event.get("up") == "b")
            await again.event(lambda event: event.get("up") == "a")


@pytest.mark.parametrize("stopped", ["a", "b"])
async def test_a_paused_peer_is_down_and_reconnects_when_it_resumes(
    stopped: str,
) -> None:
    async with remotes("a", "b") as both:
        by_id = {each.node_id: each for each in both}
        frozen, other = by_id[stopped], by_id["b" if stopped == "a" else "a"]
        link(*both)
        await other.event(lambda event: event.get("up") == stopped)
        await frozen.event(lambda event: event.get("up") == other.node_id)
        frozen.process.send_signal(signal.SIGSTOP)
        down = await other.event(lambda event: event.get("down") == stopped)
        assert re.sub(r"\b0\.\d+", "<seconds>", down["reason"]) == transcribed("<seconds>")
        other.events.clear()
        frozen.process.send_signal(signal.SIGCONT)
        await other.event(lambda event: event.get("up") == stopped)


async def test_a_peer_that_does_not_read_uses_bounded_memory_and_is_declared_down() -> None:
    async with remotes("a", "b") as (a, b):
        link(a, b)
        await a.event(lambda event: event.get("up") == "b")
        b.process.send_signal(signal.SIGSTOP)
        a.tell(flood="b")
        flood = await a.event(lambda event: "taken" in event)
        # The 4 MiB queue plus the buffers of both sockets.
        assert flood["taken"] * 100_000 < 24 << 20
        down = await a.event(lambda event: event.get("down") == "b")
        assert re.sub(r"\b0\.\d+", "<seconds>", down["reason"]) == transcribed("<seconds>")


async def test_a_call_to_a_killed_peer_has_an_unknown_outcome() -> None:
    async with remotes("b") as (b,):
        own = mesh("a", tls=True)
        End(own)
        calls = PeerRpc(own)
        own.set_address("b", b.address)
        try:
            calling = asyncio.create_task(calls.call("b", "engine.get", b"", timeout_s=None))
            await b.event(lambda event: event.get("serving") == "a")
            b.process.kill()
            with pytest.raises(OutcomeUnknown):
                await asyncio.wait_for(calling, 5)
            assert not own.is_up("b", TrafficClass.API)
        finally:
            await calls.close()
            await own.close()
