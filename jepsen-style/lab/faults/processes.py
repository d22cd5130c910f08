"""Nodes that are killed, stopped and started."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Sequence

from lab.faults.field import Field
from lab.nodes import Node

IDLE_S = 10.0


async def kill_leader(field: Field) -> None:
    """kill -9, and a start some time later."""
    await kill_and_restart(field, [await field.leader()])


async def kill_random(field: Field) -> None:
    """Any node."""
    await kill_and_restart(field, [field.rng.choice(field.nodes.all)])


async def kill_worker(field: Field) -> None:
    """One that only runs tasks, where there is one."""
    await kill_and_restart(field, [field.rng.choice(field.nodes.workers or field.nodes.voters)])


async def kill_all(field: Field) -> None:
    """Everybody at the same moment."""
    await kill_and_restart(field, field.nodes.all)


async def kill_writing(field: Field) -> None:
    """The leader, or any voter, dies in the middle of a write to its log or of a snapshot."""
    node = field.rng.choice([await field.leader(), field.rng.choice(field.nodes.voters)])
    async with field.alone(node):
        field.note(f"kill -9 in a write: node {node.host}")
        node.signal(signal.SIGUSR1)
        await asyncio.to_thread(node.wait_end, IDLE_S)
        node.kill()  # a follower that nobody writes to
        await field.hold()
        await field.restart(node)


async def kill_and_restart(field: Field, nodes: Sequence[Node], what: str = "kill -9") -> None:
    """All of them at once. Power losses have disks that forget."""
    async with contextlib.AsyncExitStack() as alone:
        for node in nodes:
            await alone.enter_async_context(field.alone(node))
        field.note(f"{what}: {[node.host for node in nodes]}")
        for node in nodes:
            node.signal(signal.SIGKILL)
        for node in nodes:
            node.kill()
        if what == "power loss":
            await asyncio.gather(*(asyncio.to_thread(field.disks[node.host].lose_power) for node in nodes))
        await field.hold()
        for node in nodes:
            node.launch()
        for node in nodes:
            await asyncio.to_thread(node.wait_ready)


async def pause_leader(field: Field) -> None:
    """SIGSTOP: it wakes up and believes that it leads."""
    await _paused(field, await field.leader())


async def pause_random(field: Field) -> None:
    """Any node."""
    await _paused(field, field.rng.choice(field.nodes.all))


async def _paused(field: Field, node: Node) -> None:
    async with field.alone(node):
        field.note(f"pause: node {node.host}")
        node.signal(signal.SIGSTOP)
        await field.hold()
        node.signal(signal.SIGCONT)


async def rolling_restart(field: Field) -> None:
    """One after the other, as for an upgrade."""
    for node in field.nodes.all:
        async with field.alone(node):
            field.note(f"restart: node {node.host}")
            await asyncio.to_thread(node.stop)
            await field.restart(node)
