"""Process faults: kills, pauses, and restarts."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Sequence

from lab.faults.field import Field
from lab.nodes import Node

IDLE_S = 10.0


async def kill_leader(field: Field) -> None:
    """Kill the leader with SIGKILL, and restart it later."""
    await kill_and_restart(field, [await field.leader()])


async def kill_random(field: Field) -> None:
    await kill_and_restart(field, [field.rng.choice(field.nodes.all)])


async def kill_worker(field: Field) -> None:
    """Kill a worker, or a voter if there are no workers."""
    await kill_and_restart(field, [field.rng.choice(field.nodes.workers or field.nodes.voters)])


async def kill_all(field: Field) -> None:
    """Kill all nodes at once."""
    await kill_and_restart(field, field.nodes.all)


async def kill_writing(field: Field) -> None:
    """Kill the leader or a random voter in the middle of a log or snapshot write."""
    node = field.rng.choice([await field.leader(), field.rng.choice(field.nodes.voters)])
    async with field.alone(node):
        field.note(f"kill -9 in a write: node {node.host}")
        node.signal(signal.SIGUSR1)
        await asyncio.to_thread(node.wait_end, IDLE_S)
        node.kill()  # in case it had nothing to write
        await field.hold()
        await field.restart(node)


async def kill_and_restart(field: Field, nodes: Sequence[Node], what: str = "kill -9") -> None:
    """Kill the nodes at once and restart them later. A "power loss" also discards their unsynced data."""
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
    """Pause the leader with SIGSTOP. When it resumes, it still believes that it is the leader."""
    await _paused(field, await field.leader())


async def pause_random(field: Field) -> None:
    await _paused(field, field.rng.choice(field.nodes.all))


async def _paused(field: Field, node: Node) -> None:
    async with field.alone(node):
        field.note(f"pause: node {node.host}")
        node.signal(signal.SIGSTOP)
        await field.hold()
        node.signal(signal.SIGCONT)


async def rolling_restart(field: Field) -> None:
    """Restart the nodes one at a time, as in an upgrade."""
    for node in field.nodes.all:
        async with field.alone(node):
            field.note(f"restart: node {node.host}")
            await asyncio.to_thread(node.stop)
            await field.restart(node)
